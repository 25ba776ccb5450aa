//! Request coalescing for calls to external servers: concurrent requests with the same key wait for one call. Calls run
//! as background tasks, so a call continues if the client that started it disconnects.

use crate::tasks::Tasks;
use std::{
    collections::HashMap,
    future::Future,
    hash::Hash,
    sync::{Arc, Mutex, PoisonError},
};
use tokio::sync::watch;

/// The channel that delivers a call's result. It is closed without a result if the task is aborted.
type CallResult<T> = watch::Receiver<Option<T>>;

pub struct SharedCalls<K, T> {
    tasks: Box<dyn Tasks>,
    /// The calls in progress, by key. The lock is held only briefly, never for the duration of a call.
    running: Arc<Mutex<HashMap<K, CallResult<T>>>>,
}

/// A handle to a shared call, which may already have finished.
pub struct Call<T>(CallResult<T>);

impl<T: Clone> Call<T> {
    /// Waits for the call's result. Returns `None` if the node is stopping.
    pub async fn result(mut self) -> Option<T> {
        let result = self.0.wait_for(Option::is_some).await;
        result.ok().and_then(|result| result.clone())
    }
}

impl<K: Copy + Eq + Hash + Send + 'static, T: Clone + Send + Sync + 'static> SharedCalls<K, T> {
    pub fn new(tasks: &Arc<impl Tasks + ?Sized>) -> Self {
        SharedCalls {
            tasks: Box::new(Arc::clone(tasks)),
            running: Arc::default(),
        }
    }

    pub(crate) fn tasks(&self) -> &dyn Tasks {
        &*self.tasks
    }

    /// Joins the running call with this key, or starts the future that `begin` returns. Returns `None` if no call is
    /// running and `begin` returns `None`.
    pub fn join<F>(&self, name: &'static str, key: K, begin: impl FnOnce() -> Option<F>) -> Option<Call<T>>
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
            // The call is removed before its result is sent, so that a client which retries after an error starts a new
            // call.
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
    use crate::tasks::OwnedTasks;
    use std::{
        future::{Ready, ready},
        pin::pin,
        sync::atomic::{AtomicUsize, Ordering::Relaxed},
        task::{Context, Wake, Waker},
    };
    use tokio::sync::Semaphore;

    /// A waker that retries the call at the very moment when the result arrives, as a request on another thread could.
    struct Retry {
        calls: SharedCalls<(), ()>,
        started: AtomicUsize,
    }

    impl Wake for Retry {
        fn wake(self: Arc<Self>) {
            self.calls.join("test", (), || {
                self.started.fetch_add(1, Relaxed);
                None::<Ready<()>>
            });
        }
    }

    #[tokio::test]
    async fn a_request_after_the_result_starts_a_new_call() {
        let tasks = Arc::new(OwnedTasks::default());
        let retry = Arc::new(Retry {
            calls: SharedCalls::new(&tasks),
            started: AtomicUsize::new(0),
        });
        let join = || retry.calls.join("test", (), || Some(ready(()))).expect("a call");
        let mut first = pin!(join().result());
        let waker = Waker::from(Arc::clone(&retry));
        assert!(first.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        join().result().await;
        assert_eq!(retry.started.load(Relaxed), 1);
    }

    #[tokio::test]
    async fn requests_with_the_same_key_share_a_call() {
        let tasks = Arc::new(OwnedTasks::default());
        let calls = SharedCalls::new(&tasks);
        let (started, gate) = (Arc::new(AtomicUsize::new(0)), Arc::new(Semaphore::new(0)));
        let join = |key: &'static str| {
            let (started, gate) = (Arc::clone(&started), Arc::clone(&gate));
            let begin = || {
                Some(async move {
                    let number = started.fetch_add(1, Relaxed);
                    gate.acquire().await.expect("open").forget();
                    number
                })
            };
            calls.join("test", key, begin).expect("a call")
        };
        let both = (join("a"), join("a"));
        gate.add_permits(1);
        assert_eq!((both.0.result().await, both.1.result().await), (Some(0), Some(0)));
        gate.add_permits(1);
        assert_eq!(join("a").result().await, Some(1));
        assert!(calls.join("test", "b", || None::<Ready<usize>>).is_none());
    }
}
