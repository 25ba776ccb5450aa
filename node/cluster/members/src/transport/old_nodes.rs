//! Refuses nodes that run a release before 0.6.0, in both directions.
//!
//! No call names the release of its sender, so a node is recognized by the feature level in its reports, and is
//! accepted until its first report. Members are asked for one every second, and an edge gets no entry before it.

use std::{collections::BTreeMap, time::Duration};
use tokio::{sync::watch, time::Instant};
use tonic::Status;
use troop_telemetry::incident::{self, IncidentKind::ReleaseTooOld};

/// The highest feature level that release 0.6.0 knows. Every earlier release knows fewer.
const OLDEST_PEER_LEVEL: u32 = 9;
/// How long a node is refused after its last report. The refusal must end by itself, because a node that has been
/// upgraded may have another address, and only its own calls can tell that.
const REFUSED_FOR: Duration = Duration::from_secs(5);

/// The ids of the nodes whose last report came from an old release, each with the time of that report.
#[derive(Default)]
pub(crate) struct OldNodes(watch::Sender<BTreeMap<u64, Instant>>);

impl OldNodes {
    /// Records that a node has reported `feature_level` as the highest that it knows.
    pub(crate) fn record(&self, node_id: u64, feature_level: u32) {
        if feature_level >= OLDEST_PEER_LEVEL {
            if self.0.send_if_modified(|old| old.remove(&node_id).is_some()) {
                incident::resolve(ReleaseTooOld, node_id);
            }
            return;
        }
        self.0.send_modify(|old| {
            if old.insert(node_id, Instant::now()).is_none() {
                tracing::error!(
                    node_id,
                    "another node is refused, because it runs a release before 0.6.0: upgrade it through 0.6.0"
                );
            }
        });
        incident::report(ReleaseTooOld, node_id, || format!("node {node_id}"));
    }

    /// Fails if this node must neither call the other node nor accept its calls.
    pub(crate) fn check(&self, node_id: u64) -> Result<(), Status> {
        let reported_at = self.0.borrow().get(&node_id).copied();
        if reported_at.is_some_and(|at| at.elapsed() < REFUSED_FOR) {
            return Err(Status::failed_precondition(refusal(&format!("node {node_id}"))));
        }
        Ok(())
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<BTreeMap<u64, Instant>> {
        self.0.subscribe()
    }
}

/// Refuses a joining node, which names its highest feature level in its request.
pub(crate) fn check_joining(feature_level: u32) -> Result<(), String> {
    if feature_level < OLDEST_PEER_LEVEL {
        return Err(refusal("the joining node"));
    }
    Ok(())
}

fn refusal(node: &str) -> String {
    format!("{node} is refused, because it runs a release before 0.6.0: upgrade it through 0.6.0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_node_is_refused_until_it_reports_a_later_release_or_stays_silent() {
        let nodes = OldNodes::default();
        for (level, is_accepted) in [(0, false), (9, true), (8, false), (10, true), (8, false)] {
            nodes.record(2, level);
            assert_eq!(nodes.check(2).is_ok(), is_accepted, "{level}");
            assert!(nodes.check(3).is_ok());
        }
        tokio::time::sleep(REFUSED_FOR).await;
        assert!(nodes.check(2).is_ok());
    }
}
