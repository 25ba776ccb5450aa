//! Nodes that went silent or restarted after a guarded change. What their clients got is unknown, so it cannot pass.

use std::collections::{BTreeMap, BTreeSet};
use troop_api_types::{cluster::NodeId, traffic::TrafficReport};
use troop_writer::guards::StoredGuard;
use uuid::Uuid;

/// A shorter silence is a stall of a busy machine, after which the node still has its counts.
pub(super) const STALL_MAX_MS: u64 = 10_000;

/// Every member keeps this, because the change may stop the leader.
#[derive(Default)]
pub(super) struct Silences {
    /// As of the last round, so from before the guards that are new in this one.
    running: Option<BTreeSet<NodeId>>,
    by_guard: BTreeMap<Uuid, Silence>,
}

#[derive(Default)]
struct Silence {
    /// The nodes that ran before the change. All count if that is unknown.
    expected: Option<BTreeSet<NodeId>>,
    /// Since when, in the time of the guard.
    silent: BTreeMap<NodeId, u64>,
    lost: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Presence {
    Complete,
    /// The node may yet respond.
    Stalled(String),
    Lost(String),
}

impl Silences {
    /// `running` must be taken before the guards are read.
    pub(super) fn begin_round(&mut self, pending: &[StoredGuard], running: Option<BTreeSet<NodeId>>) {
        self.by_guard
            .retain(|id, _| pending.iter().any(|guard| guard.row.id == *id));
        let before = std::mem::replace(&mut self.running, running);
        for guard in pending.iter().filter(|guard| guard.row.is_comparing) {
            self.by_guard.entry(guard.row.id).or_insert_with(|| Silence {
                expected: before.clone(),
                ..Silence::default()
            });
        }
    }

    pub(super) fn presence(&mut self, guard: &StoredGuard, report: &TrafficReport) -> Presence {
        let silence = self.by_guard.entry(guard.row.id).or_default();
        silence.presence(report, guard.row.at_ms / 1_000, guard.row.elapsed_ms)
    }
}

impl Silence {
    fn presence(&mut self, report: &TrafficReport, changed_at_s: u64, elapsed_ms: u64) -> Presence {
        let expected = self.expected.as_ref();
        let counts = |id: NodeId| expected.is_none_or(|ids| ids.contains(&id));
        for node in report.nodes.iter().filter(|node| counts(node.id)) {
            self.silent.remove(&node.id);
            if node.since > changed_at_s {
                self.lost = Some(format!("node {} restarted after the change", node.id));
            }
        }
        for node in report.missing.iter().filter(|node| counts(node.id)) {
            self.silent.entry(node.id).or_insert(elapsed_ms);
        }
        if self.lost.is_none()
            && let Some((id, since_ms)) = self.silent.iter().min_by_key(|(_, since_ms)| **since_ms)
        {
            let text = format!("node {id} went silent after the change");
            if elapsed_ms.saturating_sub(*since_ms) < STALL_MAX_MS {
                return Presence::Stalled(text);
            }
            self.lost = Some(text);
        }
        self.lost.clone().map_or(Presence::Complete, Presence::Lost)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_node_that_did_not_run_before_the_change_does_not_count() {
        let report = json!({"nodes": [{"id": 1, "since": 5}, {"id": 2, "since": 9}], "missing": [{"id": 3}]});
        let report: TrafficReport = serde_json::from_value(report).unwrap();
        let mut silence = Silence {
            expected: Some(BTreeSet::from([1])),
            ..Silence::default()
        };
        assert_eq!(silence.presence(&report, 5, 0), Presence::Complete);
    }
}
