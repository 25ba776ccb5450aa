//! Decides when a node calls a cluster member even though it has no counter changes to send. Edge nodes receive no
//! calls, so they poll the members in turn to learn the other nodes' counts. With three members, polling takes about as
//! many calls as heartbeats would, plus one call per round while calls fail.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// Each member is called at least this often, to know whether it is reachable.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// The interval between two polls by an edge node. It results in a poll every third 100 ms round, even if a timer fires
/// late.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The minimum gap between two polls, which allows at most one poll per round.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);

#[derive(Default)]
pub struct CallSchedule {
    last_calls: BTreeMap<u64, Call>,
    /// The start time of the latest call whose reply included the counter changes of other nodes.
    polled_at: Option<Instant>,
}

struct Call {
    at: Instant,
    is_open: bool,
    /// Whether this member's replies include the counter changes of other nodes.
    has_changes: bool,
}

impl CallSchedule {
    pub fn retain(&mut self, members: &[u64]) {
        self.last_calls.retain(|node, _| members.contains(node));
    }

    pub fn is_due(&self, node: u64, now: Instant) -> bool {
        let age = |at: Instant| now.saturating_duration_since(at);
        let calls = &self.last_calls;
        if calls.get(&node).is_none_or(|call| age(call.at) >= SILENCE_MAX) {
            return true;
        }
        let polled = || calls.iter().filter(|(_, call)| call.has_changes);
        let next = polled()
            .filter(|(_, call)| !call.is_open)
            .min_by_key(|(_, call)| call.at);
        next.is_some_and(|(next, _)| *next == node)
            && self.polled_at.is_none_or(|at| age(at) >= POLL_INTERVAL)
            && polled().all(|(_, call)| age(call.at) >= POLL_INTERVAL_MIN)
    }

    pub fn called(&mut self, node: u64, at: Instant) {
        let has_changes = self.last_calls.get(&node).is_none_or(|call| call.has_changes);
        self.last_calls.insert(
            node,
            Call {
                at,
                is_open: true,
                has_changes,
            },
        );
    }

    /// Records a member's reply. `has_changes` says whether the reply is of the kind that carries other nodes' counter
    /// changes, even if it had none.
    pub fn replied(&mut self, node: u64, has_changes: bool) {
        if let Some(call) = self.last_calls.get_mut(&node) {
            (call.is_open, call.has_changes) = (false, has_changes);
            self.polled_at = self.polled_at.max(has_changes.then_some(call.at));
        }
    }

    pub fn failed(&mut self, node: u64) {
        if let Some(call) = self.last_calls.get_mut(&node) {
            call.is_open = false;
        }
    }
}
