//! The status of all members and edges, and waiting until they serve a revision.

use crate::{
    membership::edges::{EdgeReports, EdgeStatus, EdgeTracker},
    records::member_records::{self, MemberRecordsError},
    state::{
        cluster::{CALL_TIMEOUT, Cluster, REPORT_TIMEOUT, within},
        edge_leases::by_id,
        own_report::Reporter,
        probes::{self, REPEAT_FOR},
    },
};
use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use std::time::Duration;
use thiserror::Error;
use tokio::time::Instant;
use troop_api_types::cluster::ClosedListener;
use troop_proto::peer as wire;
use troop_raft_store::{MemberInfo, MembershipError};
use troop_store::{Revision, Store, read};

const RETRY_PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub struct MemberStatus {
    pub member: MemberInfo,
    pub name: String,
    /// The member's own report. It is `None` when the member does not respond.
    pub report: Option<wire::NodeReport>,
}

/// The cluster as one node sees it.
#[derive(Clone, Debug)]
pub struct ClusterStatus {
    pub members: Vec<MemberStatus>,
    pub edges: Vec<EdgeStatus>,
}

#[derive(Debug, Error)]
pub enum MemberChangeError {
    #[error("there is no node {0}")]
    Unknown(u64),
    /// The change would cost the cluster its quorum, or is not valid.
    #[error("{0}")]
    Refused(String),
    #[error("this node is not the leader")]
    NotLeader(Option<u64>),
    #[error("{0}")]
    Unavailable(String),
    /// The change may have happened or may still happen. The caller should check the member list.
    #[error("the change is not confirmed: {0}")]
    Unconfirmed(String),
}

impl MemberChangeError {
    /// Whether another attempt, perhaps at another leader, may succeed.
    pub(crate) fn may_be_repeated(&self) -> bool {
        matches!(
            self,
            MemberChangeError::NotLeader(_)
                | MemberChangeError::Unavailable(_)
                | MemberChangeError::Unconfirmed(_)
        )
    }
}

/// Which nodes must serve a revision before a wait for it ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitScope {
    /// Every member and edge that responds.
    All,
    /// More than half of the voters.
    Majority,
}

/// The result of waiting for a revision: which nodes serve it and which do not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServedBy {
    /// Whether all required nodes serve the revision.
    pub complete: bool,
    /// The nodes that serve the revision.
    pub by: Vec<u64>,
    /// The nodes that respond but do not serve the revision yet, or that were not waited for.
    pub behind: Vec<u64>,
    /// Members that do not respond.
    pub unreachable: Vec<u64>,
    /// The listeners that are closed on nodes in `by`, each with the id of its node.
    pub closed_listeners: Vec<(u64, ClosedListener)>,
}

impl ServedBy {
    pub(crate) fn add(&mut self, node: u64, closed_listeners: Vec<ClosedListener>) {
        self.by.push(node);
        let closed = closed_listeners.into_iter().map(|listener| (node, listener));
        self.closed_listeners.extend(closed);
    }
}

/// The result of waiting for one member to serve a revision.
enum Progress {
    /// The member serves the revision, except on these closed listeners.
    Serves(Vec<ClosedListener>),
    Behind,
    Unreachable,
}

/// Calls the members of the cluster to get their status and the revisions that they serve.
#[derive(Clone, Copy)]
pub struct Members<'a>(pub &'a Cluster);

impl Members<'_> {
    /// All members and edges, with the reports of those that respond.
    pub async fn status(self) -> Result<ClusterStatus, MemberRecordsError> {
        let names = self.0.admitted()?;
        let name_of = |id| {
            let found = names.iter().find(|node| node.id == id);
            found.map_or_else(|| format!("node-{id}"), |node| node.row.name.clone())
        };
        let ask = |member: MemberInfo| {
            let name = name_of(member.id);
            async move {
                let report = self.report_of(&member).await.ok();
                MemberStatus { member, name, report }
            }
        };
        let members = join_all(self.0.store.members().into_iter().map(ask));
        let (members, edges) = tokio::join!(members, EdgeTracker(self.0).edges(false));
        edges.map(|edges| ClusterStatus { members, edges })
    }

    /// Like [`Self::status`], but asks unresponsive members again for a while. Use it before a change that needs all
    /// members.
    pub async fn status_for_change(self) -> Result<ClusterStatus, MemberRecordsError> {
        let has_silent = |status: &ClusterStatus| status.members.iter().any(|member| member.report.is_none());
        probes::repeat(
            REPEAT_FOR,
            || self.status(),
            |status| !status.as_ref().is_ok_and(has_silent),
        )
        .await
    }

    pub(crate) async fn report_of(self, member: &MemberInfo) -> Result<wire::NodeReport, tonic::Status> {
        if member.id == self.0.node_id() {
            return Ok(Reporter(self.0).report());
        }
        self.report_at(member.id, &member.address, self.0.report_timeout(member.id))
            .await
    }

    /// Asks another member for its report, which also says whether its release is refused.
    pub(crate) async fn report_at(
        self,
        id: u64,
        address: &str,
        limit: Duration,
    ) -> Result<wire::NodeReport, tonic::Status> {
        let old_nodes = &self.0.connector.old_nodes;
        // A refused member is still asked, so that its upgrade is noticed and it is not removed as dead meanwhile.
        let mut client = match old_nodes.check(id) {
            Ok(()) => self.0.client(id, address),
            Err(_) => self.0.edge_client(id, address),
        };
        let report = within(limit, client.report(wire::Empty {})).await?;
        old_nodes.record(id, report.feature_level);
        Ok(report)
    }

    /// Whether a member would count towards a majority now.
    pub(crate) async fn takes_part(self, member: &MemberInfo) -> bool {
        let limit = self.0.report_timeout(member.id);
        self.0.store.takes_part(member.id, limit).await
    }

    /// Waits until every member and edge that responds, or more than half of the voters, serve `revision`, or
    /// until the time limit.
    pub async fn served_by(self, revision: Revision, scope: WaitScope, limit: Duration) -> ServedBy {
        let edges = async {
            match scope {
                WaitScope::All => EdgeTracker(self.0).edges_serving(revision.get(), limit).await,
                WaitScope::Majority => Ok(EdgeReports::default()),
            }
        };
        let (mut out, edges) = tokio::join!(self.members_serving(revision, scope, limit), edges);
        let Ok(mut edges) = edges else {
            // The edges could not be listed, so some of them may not serve the revision.
            out.complete = false;
            return out;
        };
        out.complete &= edges.moving.is_empty();
        out.behind.extend(edges.moving);
        edges.live.retain(|edge| !edge.is_stopping);
        for edge in by_id(edges.live).into_values() {
            if edge.served_revision >= revision.get() {
                out.add(
                    edge.node_id,
                    crate::state::reports::closed_listeners(&edge.observation),
                );
            } else {
                out.complete = false;
                out.behind.push(edge.node_id);
            }
        }
        if out.complete && scope == WaitScope::All {
            // Nodes that this wait skipped as unreachable do not count as connected again until they serve this
            // revision.
            self.0.last_contacts.record_completed(revision.get());
        }
        out
    }

    /// Waits until every member that responds, or more than half of the voters, serve `revision`, or until
    /// the time limit.
    pub(crate) async fn members_serving(
        self,
        revision: Revision,
        scope: WaitScope,
        limit: Duration,
    ) -> ServedBy {
        let mut members = self.0.store.members();
        if scope == WaitScope::Majority {
            members.retain(|member| member.voter);
        }
        let enough = match scope {
            WaitScope::All => members.len(),
            WaitScope::Majority => members.len() / 2 + 1,
        };
        let mut pending: Vec<u64> = members.iter().map(|member| member.id).collect();
        let wait = |member: MemberInfo| async move {
            (member.id, self.wait_for_one(&member, revision, limit).await)
        };
        let mut replies: FuturesUnordered<_> = members.into_iter().map(wait).collect();
        let mut out = ServedBy::default();
        while out.by.len() < enough
            && let Some((id, served)) = replies.next().await
        {
            pending.retain(|other| *other != id);
            match served {
                Progress::Serves(closed_listeners) => out.add(id, closed_listeners),
                Progress::Behind => out.behind.push(id),
                Progress::Unreachable => out.unreachable.push(id),
            }
        }
        out.complete = match scope {
            WaitScope::All => out.behind.is_empty(),
            WaitScope::Majority => out.by.len() >= enough,
        };
        out.behind.extend(pending);
        out
    }

    async fn wait_for_one(self, member: &MemberInfo, revision: Revision, limit: Duration) -> Progress {
        if member.id == self.0.node_id() {
            return if self.0.serves(revision, limit).await {
                Progress::Serves(self.0.closed_listeners())
            } else {
                Progress::Behind
            };
        }
        let until = Instant::now() + limit;
        let request = wire::WaitServedRequest {
            revision: revision.get(),
            timeout_ms: limit.as_millis() as u64,
        };
        let mut client = self.0.client(member.id, &member.address);
        // The extra time lets the member's reply arrive after its own wait has timed out.
        match within(
            limit + self.0.report_timeout(member.id),
            client.wait_served(request),
        )
        .await
        {
            Ok(report) if report.served_revision >= revision.get() => {
                Progress::Serves(crate::state::reports::closed_listeners(&report.observation))
            }
            Ok(_) => Progress::Behind,
            // A connected member that does not reply may only be paused. It counts as live until its connection closes.
            Err(status) if status.code() == tonic::Code::DeadlineExceeded => Progress::Behind,
            Err(_) if Instant::now() >= until => Progress::Behind,
            Err(_) => Progress::Unreachable,
        }
    }

    /// Whether a member serves the last revision applied on this node.
    pub(crate) async fn serves_everything(self, member: &MemberInfo) -> bool {
        let revision = *self.0.store.applied().borrow();
        let progress = self.wait_for_one(member, revision, REPORT_TIMEOUT).await;
        matches!(progress, Progress::Serves(_))
    }

    pub(crate) async fn was_removed(self, id: u64) -> bool {
        // A failure is ignored. The tombstone may then be missing from the local state, and the caller keeps its "there
        // is no such node" error.
        let _ = self.0.store.linearize(CALL_TIMEOUT).await;
        read(&*self.0.store, |view| member_records::is_removed(view, id)).unwrap_or(false)
    }

    /// Tells a node that it was removed. If a running node misses this notice, it learns of its removal when another
    /// node refuses its calls.
    pub(crate) async fn notify_removed(self, id: u64, address: &str) {
        let mut client = self.0.client(id, address);
        let notice = wire::LeaveNotice {
            reason: crate::transport::require_member::REMOVED.into(),
        };
        if within(self.0.report_timeout(id), client.leave(notice))
            .await
            .is_err()
        {
            tracing::info!(node_id = id, "cannot notify the removed node");
        }
    }

    /// Removes the node from Raft's membership.
    pub(crate) async fn remove_member(self, id: u64) -> Result<(), MemberChangeError> {
        let until = Instant::now() + CALL_TIMEOUT;
        loop {
            match self.0.store.remove_member(id).await {
                Ok(()) => return Ok(()),
                Err(MembershipError::NotLeader { leader }) => {
                    return Err(MemberChangeError::NotLeader(leader));
                }
                // Another membership change is in progress.
                Err(MembershipError::Refused(reason)) if Instant::now() >= until => {
                    return Err(MemberChangeError::Unconfirmed(reason));
                }
                Err(MembershipError::Refused(_)) => tokio::time::sleep(RETRY_PAUSE).await,
                Err(error) => return Err(MemberChangeError::Unconfirmed(error.to_string())),
            }
        }
    }
}

#[cfg(test)]
mod tests;
