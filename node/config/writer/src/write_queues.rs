//! Writes of one entity wait for each other on this node, in the order of their arrival. Of several that are proposed
//! at once, all but one would be refused. The leader does the same between nodes.
//!
//! The guards keep writes correct, so one that has waited too long goes on without its turn.

use std::{
    collections::HashMap,
    pin::pin,
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{sync::OwnedMutexGuard, time::timeout};
use uuid::Uuid;

/// Times that a write waits again because others ahead of it were made: a minute in all, by default.
const WAITS_MAX: usize = 12;

/// There is a queue for as long as a request is in it.
#[derive(Default)]
pub struct WriteQueues(Mutex<HashMap<Uuid, Weak<Queue>>>);

#[derive(Default)]
struct Queue {
    turn: Arc<tokio::sync::Mutex<()>>,
    /// The number of writes that had an outcome.
    done: AtomicU64,
}

/// The next write goes on when this is dropped.
pub struct Turn<'a> {
    queues: &'a WriteQueues,
    entity: Uuid,
    queue: Arc<Queue>,
    held: Option<OwnedMutexGuard<()>>,
    /// Others were ahead, so what was prepared before is outdated.
    pub has_waited: bool,
}

impl WriteQueues {
    /// Waits for the writes ahead, as long as one of them is made in each `patience`. Without a quorum none is.
    pub async fn enter(&self, entity: Uuid, patience: Duration) -> Turn<'_> {
        let queue = self.queue_of(entity);
        let held = Arc::clone(&queue.turn).try_lock_owned().ok();
        let mut turn = Turn {
            queues: self,
            entity,
            queue,
            has_waited: held.is_none(),
            held,
        };
        let mut next = pin!(Arc::clone(&turn.queue.turn).lock_owned());
        for _ in 0..WAITS_MAX {
            if turn.held.is_some() {
                break;
            }
            let done = turn.queue.done.load(Ordering::Relaxed);
            turn.held = timeout(patience, &mut next).await.ok();
            if turn.queue.done.load(Ordering::Relaxed) == done {
                break;
            }
        }
        turn
    }

    fn queue_of(&self, entity: Uuid) -> Arc<Queue> {
        let mut queues = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        queues.get(&entity).and_then(Weak::upgrade).unwrap_or_else(|| {
            let queue = Arc::default();
            queues.insert(entity, Arc::downgrade(&queue));
            queue
        })
    }
}

impl Turn<'_> {
    /// Ends the turn of a write that was made, or found that there is nothing to do.
    pub fn finish(self) {
        self.queue.done.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut queues = self.queues.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Given up under the lock, so that of two that leave at once the later one sees that it is the last.
        let queue = Arc::downgrade(&std::mem::take(&mut self.queue));
        if queue.strong_count() == 0 {
            queues.remove(&self.entity);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn only_writes_of_one_entity_wait_for_each_other_and_leave_nothing_behind() {
        let queues = WriteQueues::default();
        let (one, other) = (Uuid::from_u128(1), Uuid::from_u128(2));
        let first = queues.enter(one, LONG).await;
        assert!(!first.has_waited && !queues.enter(other, LONG).await.has_waited);
        let impatient = queues.enter(one, Duration::from_millis(1)).await;
        assert!(impatient.has_waited && impatient.held.is_none());
        let finishing = async {
            tokio::task::yield_now().await;
            first.finish();
        };
        let (second, ()) = tokio::join!(queues.enter(one, LONG), finishing);
        assert!(second.has_waited && second.held.is_some());
        drop((impatient, second));
        assert!(queues.0.lock().unwrap().is_empty());
    }
}
