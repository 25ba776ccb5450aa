//! Work whose time grows with the size of a request body, such as validating it. A large body is left to another
//! thread, so that the other requests of the worker go on.

use crate::stop::Stop;
use bytes::Bytes;
use http::{HeaderValue, header::RETRY_AFTER};
use std::time::Duration;
use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout};
use troop_plugin_api::{PluginError, Reply};

/// Up to here, the work takes about as long as handing it to another thread and back.
const INLINE_MAX_BYTES: usize = 16 * 1024;

/// For the whole node. A parsed body takes many times its size in memory.
const THREADS_MAX: usize = 4;

/// Includes the wait for a thread.
const TIMEOUT: Duration = Duration::from_secs(10);

static THREADS: Semaphore = Semaphore::const_new(THREADS_MAX);

/// Ends the request with a 503 if the work is not done in time.
pub async fn process<T: Send + 'static>(
    body: Bytes,
    work: impl FnOnce(&[u8]) -> T + Send + 'static,
) -> Result<T, Stop> {
    if body.len() <= INLINE_MAX_BYTES {
        return Ok(work(&body));
    }
    let running = async {
        let thread = THREADS.acquire().await;
        // Work that nobody waits for any more keeps its place until it ends.
        spawn_blocking(move || {
            let _thread = thread;
            work(&body)
        })
        .await
    };
    match timeout(TIMEOUT, running).await {
        Ok(result) => {
            Ok(result.map_err(|error| PluginError::caused_by("the body cannot be processed", error))?)
        }
        Err(_) => {
            let reply = Reply::error(503, "The request body could not be checked in time");
            Err(reply
                .with_header(RETRY_AFTER, HeaderValue::from_static("1"))
                .into())
        }
    }
}
