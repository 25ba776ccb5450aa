//! Work whose time grows with the size of a request body, such as validating it. A large body is left to another
//! thread, so that the other requests of the worker go on.

use crate::unreadable::Unreadable;
use bytes::Bytes;
use std::time::Duration;
use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout};
use troop_plugin_api::PluginError;

/// Up to here, the work takes about as long as handing it to another thread and back.
const INLINE_MAX_BYTES: usize = 16 * 1024;

/// For the whole node. A parsed body takes many times its size in memory.
const THREADS_MAX: usize = 4;

/// Includes the wait for a thread.
const TIMEOUT: Duration = Duration::from_secs(10);

static THREADS: Semaphore = Semaphore::const_new(THREADS_MAX);

pub async fn process<T: Send + 'static>(
    body: Bytes,
    work: impl FnOnce(&[u8]) -> T + Send + 'static,
) -> Result<T, Unreadable> {
    if body.len() <= INLINE_MAX_BYTES {
        return Ok(work(&body));
    }
    on_thread(move || work(&body)).await
}

/// For work that may take long whatever the size of the body.
pub async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Unreadable> {
    let running = async {
        let thread = THREADS.acquire().await;
        // Work that nobody waits for any more keeps its place until it ends.
        spawn_blocking(move || {
            let _thread = thread;
            work()
        })
        .await
    };
    let result = timeout(TIMEOUT, running)
        .await
        .map_err(|_| Unreadable::TimedOut)?;
    result.map_err(|error| Unreadable::Failed(PluginError::caused_by("the body cannot be processed", error)))
}
