//! Removes members and edges that have not responded for `dead_node_timeout`, if that is set, and long-gone edges when
//! new nodes need room. Only a leader with a quorum counts the time, so it restarts with each leader. A removed edge
//! may return (see [`crate::edge::absent_edges`]), and a removed member keeps serving.
//!
//! A dead voter is removed only if a waiting learner replaces it, or together with others so that an odd number of
//! voters remains. So the last three voters stay, and fault tolerance never drops.

use crate::{
    edge::absent_edges::EdgeList,
    membership::{
        edges::EdgeTracker,
        members::{MemberChangeError, Members},
        removal::NodeRemoval,
        voters::{VoterChange, Voters},
    },
    records::member_records::MEMBER_RECORDS_MAX,
    state::{callers::CALLERS, cluster::Cluster},
};
use futures_util::future::join_all;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    time::Duration,
};
use tokio::time::Instant;
use troop_health::Exclusion;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// After this many consecutive failed checks (one hour), an edge may be removed to make room for new nodes. An edge
/// that merely restarts is back sooner.
const GONE_CHECKS: u64 = 60 * 60;
/// Above this number of nodes, failed checks are counted even without `dead_node_timeout`, so that edges reach
/// `GONE_CHECKS` before the node list is full.
const COUNTED_FROM: usize = MEMBER_RECORDS_MAX / 8 * 7;
/// Above this number of nodes, each check removes one edge that is gone. The remaining 64 places are for nodes that
/// join in the meantime.
const FULL_FROM: usize = MEMBER_RECORDS_MAX - 64;

pub(crate) struct DeadNodes {
    /// The number of consecutive failed checks after which a node is dead, or `None` without a timeout. Checks are
    /// counted instead of time, because time also passes while this process is paused.
    checks: Option<u64>,
    failed: BTreeMap<u64, u64>,
    checked: Option<Instant>,
}

impl DeadNodes {
    /// With a timeout of zero, no members are removed, and edges only to make room for new nodes.
    pub(crate) fn new(timeout: Duration) -> Self {
        let checks = timeout.as_millis().div_ceil(CHECK_INTERVAL.as_millis());
        DeadNodes {
            checks: u64::try_from(checks).ok().filter(|checks| *checks > 0),
            failed: BTreeMap::new(),
            checked: None,
        }
    }

    /// Forgets all failed checks. It is called while this node is not the leader.
    pub(crate) fn reset(&mut self) {
        self.failed.clear();
    }

    /// Checks all nodes and removes the dead ones. The leader calls this often; it runs at most once per
    /// `CHECK_INTERVAL`.
    pub(crate) async fn check(&mut self, cluster: &Cluster) {
        if self.checked.is_some_and(|last| last.elapsed() < CHECK_INTERVAL) {
            return;
        }
        self.checked = Some(Instant::now());
        let Ok(nodes) = cluster.admitted().map(|nodes| nodes.len()) else {
            return self.reset();
        };
        let is_counted = self.checks.is_some() || nodes > COUNTED_FROM;
        if !is_counted || !cluster.store.status().quorum {
            return self.reset();
        }
        let members = cluster.store.members();
        let responses = members
            .iter()
            .map(|member| async move { (member.id, Members(cluster).report_of(member).await.is_ok()) });
        let (members_respond, edges) = tokio::join!(join_all(responses), EdgeTracker(cluster).edges(false));
        let Ok(edges) = edges else { return self.reset() };
        // An unreachable member may have edges connected to it that no other member knows about.
        let knows_all_edges = members_respond.iter().all(|(_, responds)| *responds);
        if self.checks.is_none() && !knows_all_edges {
            return;
        }
        // Ask the other members too, because only the link from this node to the silent member may have failed.
        let heard = if knows_all_edges {
            BTreeSet::new()
        } else {
            heard_by_any_member(cluster).await
        };
        let members_run = members_respond
            .into_iter()
            .map(|(id, responds)| (id, responds || heard.contains(&id)));
        let edges_respond = edges.iter().map(|edge| (edge.id, edge.report.is_some()));
        self.count(members_run.chain(edges_respond));
        if nodes > FULL_FROM
            && knows_all_edges
            && let Some(id) = self.longest_gone(edges.iter().map(|edge| edge.id))
        {
            self.make_room(cluster, id).await;
        }
        let Some(checks) = self.checks else { return };
        let dead = self.failed.iter().filter(|(_, failed)| **failed >= checks);
        let has_vote = |id: &u64| members.iter().any(|member| member.id == *id && member.voter);
        let (voters, others): (Vec<u64>, Vec<u64>) = dead.map(|(id, _)| *id).partition(has_vote);
        let is_edge = |id: &u64| members.iter().all(|member| member.id != *id);
        let (edges, learners): (BTreeSet<u64>, BTreeSet<u64>) = others.into_iter().partition(is_edge);
        if !edges.is_empty() {
            report(&edges, EdgeList(cluster).set_absent(&edges).await);
        }
        for id in learners {
            let removing = NodeRemoval(cluster).remove_because(id, Some(Exclusion::Absence));
            report(&BTreeSet::from([id]), removing.await);
        }
        // Try to remove one voter first, since a learner may replace it, and then more at once.
        for count in 1..=voters.len() {
            let change = VoterChange {
                demote: voters.iter().take(count).copied().collect(),
                remove: true,
                ..VoterChange::default()
            };
            let ids = change.demote.clone();
            let changing = Voters(cluster).change_voters_because(change, Some(Exclusion::Absence));
            match changing.await {
                // Too few voters, or an even number, would remain. Try removing one more.
                Err(MemberChangeError::Refused(_)) => {}
                changed => return report(&ids, changed),
            }
        }
    }

    /// Returns the edge that has been unresponsive for longest, if it has failed at least `GONE_CHECKS` checks. Ties go
    /// to the edge that joined first.
    fn longest_gone(&self, edges: impl Iterator<Item = u64>) -> Option<u64> {
        let failed = edges.filter_map(|id| Some((*self.failed.get(&id)?, Reverse(id))));
        let longest = failed.filter(|(failed, _)| *failed >= GONE_CHECKS).max();
        longest.map(|(_, Reverse(id))| id)
    }

    async fn make_room(&mut self, cluster: &Cluster, node_id: u64) {
        match EdgeList(cluster).set_absent(&BTreeSet::from([node_id])).await {
            Ok(()) => {
                self.failed.remove(&node_id);
                tracing::warn!(
                    node_id,
                    nodes_max = MEMBER_RECORDS_MAX,
                    "removed the edge that has not responded for longest, to make room for new nodes"
                );
            }
            Err(error) => tracing::info!(node_id, %error, "cannot remove an edge that is gone; retrying"),
        }
    }

    fn count(&mut self, responses: impl Iterator<Item = (u64, bool)>) {
        let failed = responses.filter(|(_, responds)| !responds);
        self.failed = failed
            .map(|(id, _)| (id, self.failed.get(&id).copied().unwrap_or_default() + 1))
            .collect();
    }
}

/// Returns the nodes that any member has recently heard from.
async fn heard_by_any_member(cluster: &Cluster) -> BTreeSet<u64> {
    let replies = cluster.channel().ask_all(CALLERS, ()).await.into_iter();
    let lists = replies.filter_map(|reply| serde_json::from_slice::<Vec<u64>>(&reply.payload?).ok());
    lists.flatten().collect()
}

fn report(node_ids: &BTreeSet<u64>, removed: Result<(), impl Display>) {
    match removed {
        Ok(()) => tracing::warn!(
            ?node_ids,
            "removed nodes that did not respond for dead_node_timeout"
        ),
        Err(error) => tracing::info!(?node_ids, %error, "cannot remove dead nodes; retrying"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_in_a_row_count() {
        let mut dead = DeadNodes::new(Duration::from_millis(2_500));
        assert_eq!(dead.checks, Some(3));
        for responds in [false, false, true, false] {
            dead.count([(1, true), (2, responds)].into_iter());
        }
        assert_eq!(dead.failed, BTreeMap::from([(2, 1)]));
        dead.count([(1, true)].into_iter());
        assert!(dead.failed.is_empty(), "a removed node is forgotten");
        assert_eq!(DeadNodes::new(Duration::ZERO).checks, None);
    }

    #[test]
    fn the_edge_that_is_gone_for_longest_makes_room_and_a_member_never() {
        let mut dead = DeadNodes::new(Duration::ZERO);
        let (member, edges) = (1, [2, 3, 4, 5, 6]);
        dead.failed = BTreeMap::from([
            (member, 3 * GONE_CHECKS),
            (2, GONE_CHECKS),
            (3, 2 * GONE_CHECKS),
            (4, 2 * GONE_CHECKS),
            (5, GONE_CHECKS - 1),
        ]);
        assert_eq!(dead.longest_gone(edges.into_iter()), Some(3));
        // One of these edges was unresponsive only briefly, and the other responds.
        assert_eq!(dead.longest_gone([5, 6].into_iter()), None);
    }
}
