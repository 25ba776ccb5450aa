//! The deadline by which all guards must have ended in a healthy cluster.

use serde_json::Value;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::Instant;

/// How long a guard may take to end.
pub(super) const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How much longer one phase of a roll-out waits if requests have become rare. Each stage is a phase, and so is the
/// monitoring after the commit.
const PHASE_OVERTIME: Duration = Duration::from_secs(300);

pub(super) struct Deadline {
    start: Instant,
    /// The phases seen so far. A phase is identified by the roll-out's revision, the number of stages that have started,
    /// and whether the roll-out is committed.
    phases: BTreeSet<(Option<u64>, usize, bool)>,
    /// The last time that a roll-out was seen to enter a new phase.
    phase_start: Instant,
    has_only_rollouts: bool,
}

impl Deadline {
    pub(super) fn new(start: Instant) -> Self {
        Deadline {
            start,
            phases: BTreeSet::new(),
            phase_start: start,
            has_only_rollouts: false,
        }
    }

    /// Updates the deadline from the guards that the Admin API lists as pending at `now`.
    pub(super) fn observe(&mut self, pending: &[Value], now: Instant) {
        self.has_only_rollouts = pending.iter().all(|guard| guard["rollout"].is_object());
        for guard in pending.iter().filter(|guard| guard["rollout"].is_object()) {
            let stages = guard["rollout"]["stages"].as_array().map_or(0, Vec::len);
            let is_committed = guard["rollout"]["committed_revision"].is_u64();
            if self
                .phases
                .insert((guard["revision"].as_u64(), stages, is_committed))
            {
                self.phase_start = now;
            }
        }
    }

    pub(super) fn at(&self) -> Instant {
        match self.has_only_rollouts {
            true => self.phase_start + SETTLE_TIMEOUT + PHASE_OVERTIME,
            false => self.start + SETTLE_TIMEOUT,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_new_phase_of_a_roll_out_moves_the_deadline() {
        let rollout = |stages: usize, committed: Option<u64>| {
            let progress = json!({"stages": vec![json!({}); stages], "committed_revision": committed});
            json!({"revision": 7, "rollout": progress})
        };
        let start = Instant::now();
        let mut deadline = Deadline::new(start);
        for (second, pending, expected) in [
            (0, vec![rollout(1, None), json!({"revision": 5})], 60),
            (1, vec![rollout(1, None)], 360),
            (10, vec![rollout(2, None)], 370),
            (100, vec![rollout(2, None)], 370),
            (130, vec![rollout(2, Some(9))], 490),
            // A node that lags behind lists an earlier phase.
            (200, vec![rollout(2, None)], 490),
            (480, vec![rollout(2, Some(9))], 490),
        ] {
            deadline.observe(&pending, start + Duration::from_secs(second));
            assert_eq!((deadline.at() - start).as_secs(), expected, "at second {second}");
        }
    }
}
