//! Logs changes of the leader, periods without a leader, and a nearly full disk.

use crate::state::{aligned_timer, cluster::Cluster};
use std::time::Duration;
use tokio::time::Instant;
use troop_raft_store::DiskSpace;

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How long the cluster must be without a leader before that is logged. An election takes less than a second. The value
/// lies between two checks, so that the check at two seconds logs the outage despite jitter.
const OUTAGE_AFTER: Duration = Duration::from_millis(1_900);
/// How often the free disk space is checked. A disk takes minutes to fill up.
const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How often the log repeats that the disk is nearly full.
const DISK_WARNING_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// Logs leader changes and low disk space until Raft stops or this node leaves the cluster.
pub(crate) async fn run(cluster: &Cluster) {
    let mut leadership = Leadership::default();
    let mut disk_check_due = Instant::now();
    loop {
        aligned_timer::wait(CHECK_INTERVAL).await;
        let status = cluster.store.status();
        if status.stopped.is_some() || cluster.has_departed() {
            return;
        }
        let now = Instant::now();
        let leader = status.leader.filter(|_| status.quorum);
        // A node that is joining has neither members nor a leader yet.
        let is_joining = leader.is_none() && cluster.store.members().is_empty();
        // An edge hears nothing of the leader while it loads a snapshot.
        let is_loading = cluster.is_edge() && cluster.store.is_loading_snapshot();
        if !is_joining && !is_loading {
            match leadership.next_event(leader, now) {
                Some(LeadershipEvent::Leader(node_id)) => {
                    tracing::info!(node_id, term = status.term, "the cluster has a leader");
                }
                Some(LeadershipEvent::Outage) if cluster.is_edge() => tracing::warn!(
                    "no leader with a quorum: the configuration cannot be changed, and the proxy serves the last one. If all members are lost for good, stop one edge and save its state with `troop snapshot salvage`"
                ),
                Some(LeadershipEvent::Outage) => tracing::warn!(
                    "no leader with a quorum: the configuration cannot be changed, and the proxy serves the last one"
                ),
                None => {}
            }
        }
        if now >= disk_check_due {
            disk_check_due = now + check_disk(cluster);
        }
    }
}

/// Logs a warning if the disk is nearly full, and returns the time until the next check.
fn check_disk(cluster: &Cluster) -> Duration {
    let Some(disk) = cluster.store.disk_space().filter(DiskSpace::is_short) else {
        return DISK_CHECK_INTERVAL;
    };
    tracing::warn!(
        free_mib = disk.free_bytes >> 20,
        disk_reserve_mib = disk.reserve_bytes >> 20,
        "the disk is nearly full: free some space. Below disk_reserve a leader accepts only deletes and blocks"
    );
    DISK_WARNING_INTERVAL
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeadershipEvent {
    Leader(u64),
    Outage,
}

#[derive(Default)]
struct Leadership {
    last_logged: Option<LeadershipEvent>,
    missing_since: Option<Instant>,
}

impl Leadership {
    /// Returns the leadership event to log, or `None` if nothing has changed since the last logged event.
    fn next_event(&mut self, leader: Option<u64>, now: Instant) -> Option<LeadershipEvent> {
        let next_event = if let Some(leader) = leader {
            self.missing_since = None;
            LeadershipEvent::Leader(leader)
        } else {
            let since = *self.missing_since.get_or_insert(now);
            if now.duration_since(since) < OUTAGE_AFTER {
                return None;
            }
            LeadershipEvent::Outage
        };
        (self.last_logged.replace(next_event) != Some(next_event)).then_some(next_event)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_leader_and_each_outage_is_told_once_and_elections_are_no_outages() {
        let start = Instant::now();
        let mut leadership = Leadership::default();
        for (ms, leader, last_logged) in [
            (0, None, None),
            (500, Some(1), Some(LeadershipEvent::Leader(1))),
            (600, Some(1), None),
            (700, None, None),
            (1_200, Some(1), None),
            (1_300, None, None),
            (2_800, Some(2), Some(LeadershipEvent::Leader(2))),
            (2_900, None, None),
            (4_900, None, Some(LeadershipEvent::Outage)),
            (9_000, None, None),
            (9_100, Some(2), Some(LeadershipEvent::Leader(2))),
        ] {
            let now = start + Duration::from_millis(ms);
            assert_eq!(leadership.next_event(leader, now), last_logged, "after {ms} ms");
        }
    }
}
