//! Enforces a service's `max_concurrent_requests` and `max_waiting_requests` across all workers of the node.
//!
//! While no request is waiting, a request costs two atomic operations. Waiting requests are admitted in FIFO order.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::sync::Notify;
use troop_runtime::running_timeout;

#[derive(Clone, Debug)]
pub struct ConcurrencyLimit {
    running_max: u32,
    waiting_max: u32,
    counts: Arc<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    running: AtomicU32,
    waiting: AtomicU32,
    freed: Notify,
}

/// A permit for one running request. Dropping it frees the slot.
pub struct ConcurrencyPermit(Arc<Counts>);

struct Waiting<'a>(&'a Counts);

impl ConcurrencyLimit {
    pub fn new(running_max: u32, waiting_max: u32) -> Self {
        ConcurrencyLimit {
            running_max,
            waiting_max,
            counts: Arc::default(),
        }
    }

    /// Takes over the counts of the service's previous limit, so that requests which began before the service was
    /// changed still count.
    pub fn continue_from(&mut self, earlier: &ConcurrencyLimit) {
        self.counts = Arc::clone(&earlier.counts);
    }

    /// Waits for a permit. Returns `None` if too many requests are already waiting, or if none becomes free within
    /// `wait_max`.
    pub async fn take(&self, wait_max: Duration) -> Option<ConcurrencyPermit> {
        let counts = &*self.counts;
        if counts.waiting.load(SeqCst) == 0
            && let Some(turn) = self.try_take()
        {
            return Some(turn);
        }
        let mut freed = pin!(counts.freed.notified());
        let ahead = increment_below(&counts.waiting, self.waiting_max)?;
        let waiting = Waiting(counts);
        let taking = async {
            let mut is_next = ahead == 0;
            loop {
                freed.as_mut().enable();
                if is_next && let Some(turn) = self.try_take() {
                    return turn;
                }
                freed.as_mut().await;
                freed.set(counts.freed.notified());
                is_next = true;
            }
        };
        let turn = running_timeout(wait_max, taking).await.ok();
        drop(waiting);
        // Wake the next waiter if a slot is free, because several permits may have been released while no waiter was
        // listening.
        if counts.running.load(SeqCst) < self.running_max {
            counts.wake_next();
        }
        turn
    }

    fn try_take(&self) -> Option<ConcurrencyPermit> {
        increment_below(&self.counts.running, self.running_max)
            .map(|_| ConcurrencyPermit(Arc::clone(&self.counts)))
    }
}

/// Increments `count` if it is below `max`, and returns the previous value. Returns `None` if it is at the limit.
fn increment_below(count: &AtomicU32, max: u32) -> Option<u32> {
    count
        .try_update(SeqCst, SeqCst, |now| (now < max).then(|| now + 1))
        .ok()
}

impl Counts {
    fn wake_next(&self) {
        if self.waiting.load(SeqCst) > 0 {
            self.freed.notify_one();
        }
    }
}

impl Drop for ConcurrencyPermit {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, SeqCst);
        self.0.wake_next();
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[tokio::test]
    async fn waiting_requests_get_their_turns_in_order_also_if_one_leaves() {
        let limit = ConcurrencyLimit::new(1, 3);
        let running = limit.take(HOUR).await;
        let [leaving, second, mut third] = [(); 3].map(|()| {
            let mut taking = Box::pin(limit.take(HOUR));
            assert!((&mut taking).now_or_never().is_none());
            taking
        });
        assert!(limit.take(HOUR).await.is_none(), "the queue is full");
        drop((running, leaving));
        assert!((&mut third).now_or_never().is_none());
        assert!(
            limit.take(Duration::ZERO).await.is_none(),
            "a new one does not pass them"
        );
        assert!(second.await.is_some());
        assert!(third.await.is_some());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn threads_neither_exceed_the_limit_nor_miss_their_turn() {
        let (limit, inside) = (ConcurrencyLimit::new(2, 8), Arc::new(AtomicU32::new(0)));
        let tasks = [(); 8].map(|()| {
            let (limit, inside) = (limit.clone(), Arc::clone(&inside));
            tokio::spawn(async move {
                for _ in 0..2_000 {
                    let _turn = limit.take(Duration::from_secs(120)).await.unwrap();
                    assert!(inside.fetch_add(1, SeqCst) < 2);
                    tokio::task::yield_now().await;
                    inside.fetch_sub(1, SeqCst);
                }
            })
        });
        for task in tasks {
            task.await.unwrap();
        }
    }
}
