//! Calls to a provider that several requests wait for together. They run as background tasks, so a call goes on
//! when the client that caused it closes its connection.

use super::secret_cache::SecretHash;
use std::{
    collections::HashMap,
    future::Future,
    sync::{Arc, Mutex, PoisonError},
};
use tokio::sync::watch;
use troop_plugin_api::BackgroundTasks;

/// The result of a call. It is closed without one if the task was aborted.
type CallResult<T> = watch::Receiver<Option<T>>;

pub struct SharedCalls<T> {
    tasks: Arc<dyn BackgroundTasks>,
    /// Never locked while a call runs.
    running: Arc<Mutex<HashMap<SecretHash, CallResult<T>>>>,
}

/// A call that may have ended already.
pub struct Call<T>(CallResult<T>);

impl<T: Clone> Call<T> {
    /// `None` if the node stops.
    pub async fn result(mut self) -> Option<T> {
        let result = self.0.wait_for(Option::is_some).await;
        result.ok().and_then(|result| result.clone())
    }
}

impl<T: Clone + Send + Sync + 'static> SharedCalls<T> {
    pub fn new(tasks: &Arc<dyn BackgroundTasks>) -> Self {
        SharedCalls {
            tasks: Arc::clone(tasks),
            running: Arc::default(),
        }
    }

    /// Joins the running call with this key, or starts what `begin` returns. `None` if that is nothing.
    pub fn join<F>(
        &self,
        name: &'static str,
        key: SecretHash,
        begin: impl FnOnce() -> Option<F>,
    ) -> Option<Call<T>>
    where
        F: Future<Output = T> + Send + 'static,
    {
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(result) = running.get(&key).filter(|result| result.has_changed().is_ok()) {
            return Some(Call(result.clone()));
        }
        let call = begin()?;
        let (sender, receiver) = watch::channel(None);
        running.insert(key, receiver.clone());
        drop(running);
        let running = Arc::clone(&self.running);
        let work = async move {
            let result = call.await;
            // First, so that a client which tries again after an error does not get the same one.
            running
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .remove(&key);
            sender.send_replace(Some(result));
        };
        self.tasks.spawn(name, Box::pin(work));
        Some(Call(receiver))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secret_cache::SecretCache;
    use std::{
        future::{Ready, ready},
        pin::pin,
        sync::atomic::{AtomicUsize, Ordering::Relaxed},
        task::{Context, Wake, Waker},
    };
    use tokio::sync::Semaphore;
    use troop_plugins_testing::TestTasks;

    /// Tries again at the moment when it is told of a result, as a request on another thread can.
    struct Retry {
        calls: SharedCalls<()>,
        key: SecretHash,
        started: AtomicUsize,
    }

    impl Wake for Retry {
        fn wake(self: Arc<Self>) {
            self.calls.join("test", self.key, || {
                self.started.fetch_add(1, Relaxed);
                None::<Ready<()>>
            });
        }
    }

    #[tokio::test]
    async fn a_request_after_the_result_starts_a_new_call() {
        let tasks: Arc<dyn BackgroundTasks> = Arc::new(TestTasks::default());
        let retry = Arc::new(Retry {
            calls: SharedCalls::new(&tasks),
            key: SecretCache::<()>::new(1).hash("x", &["a"]),
            started: AtomicUsize::new(0),
        });
        let join = || {
            retry
                .calls
                .join("test", retry.key, || Some(ready(())))
                .expect("a call")
        };
        let mut first = pin!(join().result());
        let waker = Waker::from(Arc::clone(&retry));
        assert!(first.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        join().result().await;
        assert_eq!(retry.started.load(Relaxed), 1);
    }

    #[tokio::test]
    async fn requests_with_the_same_key_share_a_call() {
        let tasks: Arc<dyn BackgroundTasks> = Arc::new(TestTasks::default());
        let calls = SharedCalls::new(&tasks);
        let (started, gate) = (Arc::new(AtomicUsize::new(0)), Arc::new(Semaphore::new(0)));
        let hashes = SecretCache::<()>::new(1);
        let join = |secret: &str| {
            let (started, gate) = (Arc::clone(&started), Arc::clone(&gate));
            let begin = || {
                Some(async move {
                    let number = started.fetch_add(1, Relaxed);
                    gate.acquire().await.expect("open").forget();
                    number
                })
            };
            calls
                .join("test", hashes.hash("x", &[secret]), begin)
                .expect("a call")
        };
        let both = (join("a"), join("a"));
        gate.add_permits(1);
        assert_eq!((both.0.result().await, both.1.result().await), (Some(0), Some(0)));
        gate.add_permits(1);
        assert_eq!(join("a").result().await, Some(1));
        assert!(
            calls
                .join("test", hashes.hash("x", &["b"]), || None::<Ready<usize>>)
                .is_none()
        );
    }
}
