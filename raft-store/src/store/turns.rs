//! Lets the nodes that change one row at the same time take turns. Otherwise the leader would always win: it learns of
//! each change first, so what the others send is outdated when it arrives.
//!
//! A writer that was refused because the row had changed gets a place in its queue, and the leader holds back later
//! writers. This only delays proposals: the guards decide, as without it.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};
use troop_store::{FailedCondition, Guard, Key, Op, Outcome, Txn};

/// How long a refused writer has to try again: some round trips. It may never do so.
const TURN: Duration = Duration::from_millis(500);
/// Longest a proposal is held back: less than its sender waits for a reply. It keeps its place if it is refused then.
const HOLD_MAX: Duration = Duration::from_secs(1);
/// Rows with a queue, and writers in one. Further ones are not ordered.
const QUEUES_MAX: usize = 1_024;
const WRITERS_MAX: usize = 256;
/// The row that a change is about is among its first ops; a large change is not searched.
const OPS_SEARCHED: usize = 8;

#[derive(Default)]
pub(super) struct Turns {
    queues: Mutex<BTreeMap<Key, Queue>>,
    moved: Notify,
}

struct Queue {
    writers: VecDeque<u128>,
    /// When the turn of the first one ends.
    until: Instant,
}

/// A change of a row that must be as its writer has read it.
pub(super) struct Update {
    key: Key,
    /// The position of that guard.
    guard: usize,
    /// The same for all attempts of one part of one process.
    writer: u128,
}

impl Update {
    pub(super) fn of(txn: &Txn) -> Option<Update> {
        txn.ops.iter().take(OPS_SEARCHED).find_map(|op| {
            let (Op::Put { key: written, .. } | Op::Delete { key: written }) = op else {
                return None;
            };
            let protects = |guard: &Guard| matches!(guard, Guard::RevisionIs { key, .. } if key == written);
            Some(Update {
                guard: txn.guards.iter().position(protects)?,
                key: written.clone(),
                writer: txn.request.client,
            })
        })
    }
}

impl Turns {
    /// Waits until the update may be proposed. Returns at once if nobody was refused at its row.
    pub(super) async fn wait(&self, update: &Update) {
        let limit = Instant::now() + HOLD_MAX;
        loop {
            let moved = self.moved.notified();
            let now = Instant::now();
            let Some(until) = self.held_until(update, now).filter(|_| now < limit) else {
                return;
            };
            // In either case the queue is looked at again.
            let _ = timeout_at(until.min(limit), moved).await;
        }
    }

    /// A writer that was too late keeps its place or gets one. Any other outcome ends its turn.
    pub(super) fn record(&self, update: &Update, outcome: &Outcome, now: Instant) {
        let is_outdated = matches!(
            outcome,
            Outcome::Refused { refusal: FailedCondition::Guard(at), .. } if *at as usize == update.guard
        );
        let mut queues = self.queues();
        if is_outdated {
            queues.retain(|_, queue| queue.end_unused_turns(now));
            if queues.len() < QUEUES_MAX || queues.contains_key(&update.key) {
                let queue = queues.entry(update.key.clone()).or_insert_with(|| Queue {
                    writers: VecDeque::new(),
                    until: now,
                });
                queue.enter(update.writer, now);
            }
        } else if let Some(queue) = queues.get_mut(&update.key) {
            if queue.writers.front() == Some(&update.writer) {
                queue.until = now + TURN;
            }
            queue.writers.retain(|writer| *writer != update.writer);
            self.moved.notify_waiters();
        }
    }

    /// When the present turn ends, if it is that of another writer.
    fn held_until(&self, update: &Update, now: Instant) -> Option<Instant> {
        let mut queues = self.queues();
        let queue = queues.get_mut(&update.key)?;
        if !queue.end_unused_turns(now) {
            queues.remove(&update.key);
            return None;
        }
        (!queue.enter(update.writer, now)).then_some(queue.until)
    }

    fn queues(&self) -> MutexGuard<'_, BTreeMap<Key, Queue>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Queue {
    /// Returns whether writers are left.
    fn end_unused_turns(&mut self, now: Instant) -> bool {
        while self.until <= now && self.writers.pop_front().is_some() {
            self.until += TURN;
        }
        !self.writers.is_empty()
    }

    /// Returns whether it is the turn of this writer, which then begins anew.
    fn enter(&mut self, writer: u128, now: Instant) -> bool {
        if self.writers.len() < WRITERS_MAX && !self.writers.contains(&writer) {
            self.writers.push_back(writer);
        }
        let is_first = self.writers.front() == Some(&writer);
        if is_first {
            self.until = now + TURN;
        }
        is_first
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use troop_store::Revision;

    const APPLIED: Outcome = Outcome::Applied(Revision::ZERO);

    fn update(row: &[u8], writer: u128) -> Update {
        Update {
            key: Key::record("services", row),
            guard: 0,
            writer,
        }
    }

    fn refused(guard: u32) -> Outcome {
        Outcome::Refused {
            revision: Revision::ZERO,
            refusal: FailedCondition::Guard(guard),
        }
    }

    #[test]
    fn a_refused_writer_comes_before_later_ones_and_those_in_order() {
        let (turns, now) = (Turns::default(), Instant::now());
        let is_held = |writer| turns.held_until(&update(b"a", writer), now).is_some();
        assert!(!is_held(1));
        turns.record(&update(b"a", 2), &refused(0), now);
        assert_eq!([3, 1, 2].map(is_held), [true, true, false]);
        assert_eq!(turns.held_until(&update(b"b", 1), now), None, "another row");
        turns.record(&update(b"a", 2), &APPLIED, now);
        assert_eq!([2, 1, 3].map(is_held), [true, true, false]);
        // What it had sent is outdated by now.
        turns.record(&update(b"a", 3), &refused(0), now);
        assert_eq!([2, 1, 3].map(is_held), [true, true, false]);
    }

    #[test]
    fn a_writer_that_does_not_come_back_holds_up_others_for_one_turn() {
        let (turns, now) = (Turns::default(), Instant::now());
        turns.record(&update(b"a", 2), &refused(0), now);
        assert_eq!(turns.held_until(&update(b"a", 1), now), Some(now + TURN));
        assert_eq!(turns.held_until(&update(b"a", 1), now + TURN), None);
        assert_eq!(turns.held_until(&update(b"a", 3), now + 3 * TURN), None);
        assert!(turns.queues().is_empty());
    }

    #[test]
    fn a_refusal_by_another_guard_gives_no_place() {
        let (turns, now) = (Turns::default(), Instant::now());
        turns.record(&update(b"a", 2), &refused(1), now);
        assert_eq!(turns.held_until(&update(b"a", 1), now), None);
    }
}
