//! When a node calls a member although it has nothing to send. Nobody calls an edge, so it polls the members in turn.
//! With three members that takes about as many calls as the heartbeats would; while calls fail, one more in each round.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// Each member is called at least this often, to know whether it is reachable.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// Every third round of 100 ms, also if a timer is late.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// One poll in a round.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);

#[derive(Default)]
pub struct CallSchedule {
    last_calls: BTreeMap<u64, Call>,
    /// The start of the latest call whose reply had the changes of other nodes.
    polled_at: Option<Instant>,
}

struct Call {
    at: Instant,
    is_open: bool,
    /// Whether the member's replies have the changes of other nodes.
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

    /// `has_changes`: whether the reply would have the changes of other nodes, if there were any.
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
