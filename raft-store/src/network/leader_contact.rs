//! When the last message of the leader arrived, and what leaders have called committed.
//!
//! Raft's own "current leader" is the last one that a majority elected: a follower whose leader died, or that
//! is cut off, would keep reporting it.

use crate::types::LogId;
use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

/// No message arrived yet.
const NEVER: u64 = u64::MAX;

#[derive(Debug)]
pub(crate) struct LeaderContact {
    since: Instant,
    last_ms: AtomicU64,
    is_given_up: AtomicBool,
    /// It may be beyond the end of the log of this node.
    committed: Mutex<Option<LogId>>,
}

impl LeaderContact {
    pub(crate) fn new() -> Self {
        LeaderContact {
            since: Instant::now(),
            last_ms: AtomicU64::new(NEVER),
            is_given_up: AtomicBool::new(true),
            committed: Mutex::default(),
        }
    }

    pub(crate) fn record(&self) {
        self.last_ms.store(self.now_ms(), Ordering::Relaxed);
        self.is_given_up.store(false, Ordering::Relaxed);
    }

    pub(crate) fn record_committed(&self, committed: Option<LogId>) {
        let mut known = self.committed.lock().unwrap_or_else(PoisonError::into_inner);
        *known = committed.max(*known);
    }

    pub(crate) fn committed(&self) -> Option<LogId> {
        *self.committed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends the lease of the leader, until its next message.
    pub(crate) fn give_up(&self) {
        self.is_given_up.store(true, Ordering::Relaxed);
    }

    /// Whether the lease was given up, or there never was one.
    pub(crate) fn is_given_up(&self) -> bool {
        self.is_given_up.load(Ordering::Relaxed)
    }

    /// Whether a message of the leader arrived within the last `span`.
    pub(crate) fn within(&self, span: Duration) -> bool {
        self.silence().is_some_and(|silence| silence < span)
    }

    /// The time since the last message of the leader; none if no message arrived yet.
    pub(crate) fn silence(&self) -> Option<Duration> {
        let last = self.last_ms.load(Ordering::Relaxed);
        (last != NEVER).then(|| Duration::from_millis(self.now_ms().saturating_sub(last)))
    }

    fn now_ms(&self) -> u64 {
        self.since.elapsed().as_millis() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_any_message_there_is_no_leader_contact() {
        let leader_contact = LeaderContact::new();
        assert!(!leader_contact.within(Duration::from_secs(3600)));
        leader_contact.record();
        assert!(leader_contact.within(Duration::from_secs(3600)));
        assert!(!leader_contact.within(Duration::ZERO));
    }
}
