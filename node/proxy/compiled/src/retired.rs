//! Drops replaced configurations and handlers on a thread that serves no requests.
//!
//! Dropping a large configuration takes seconds, and whoever holds the last reference pays for it. So each replaced value is kept
//! here until no worker has it any more. The list is no longer than the number of values that requests still use.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{sync::Notify, task::spawn_blocking, time::sleep};

/// How often the values are checked while there are any. Workers let go of an old configuration at about the same rate.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct Retired {
    /// The values by their addresses, so that a value that is retired twice does not keep itself alive.
    values: Mutex<HashMap<usize, Box<dyn Counted>>>,
    added: Notify,
}

trait Counted: Send {
    fn is_unused(&self) -> bool;
}

impl<T: ?Sized + Send + Sync> Counted for Arc<T> {
    fn is_unused(&self) -> bool {
        Arc::strong_count(self) == 1
    }
}

impl Retired {
    pub(crate) fn keep<T: ?Sized + Send + Sync + 'static>(&self, value: Arc<T>) {
        self.values().insert(Arc::as_ptr(&value).addr(), Box::new(value));
        self.added.notify_one();
    }

    /// Drops each value once nothing else refers to it. This never returns.
    pub(crate) async fn drop_unused(&self) {
        loop {
            if self.values().is_empty() {
                self.added.notified().await;
            }
            sleep(CHECK_INTERVAL).await;
            let unused = Vec::from_iter(self.values().extract_if(|_, value| value.is_unused()));
            if !unused.is_empty() {
                // The panic hook has already reported a handler that panics when it is dropped.
                let _ = spawn_blocking(move || drop(unused)).await;
            }
        }
    }

    fn values(&self) -> MutexGuard<'_, HashMap<usize, Box<dyn Counted>>> {
        self.values.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
