//! Status of all members, waiting until they serve a revision, and removal of a member.

use crate::{
    records::{
        member_records::{self, MemberRecordsError, Tombstone},
        voter_intent::{Intent, VoterChange},
    },
    state::{
        cluster::{CALL_TIMEOUT, Cluster, Departure, within},
        probes::{self, REPEAT_FOR},
    },
};
use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use std::{collections::BTreeSet, time::Duration};
use thiserror::Error;
use tokio::time::Instant;
use troop_api_types::cluster::ClosedListener;
use troop_health::Exclusion;
use troop_proto::peer::{self as wire, register_reply::Result as Reply};
use troop_raft_store::{MemberInfo, MembershipError};
use troop_stdx::clock::now_ms;
use troop_store::{Guard, Op, ProposeError, Revision, Store, read};

/// A dead member must not block the status. One that is far away gets its round trips on top.
const REPORT_TIMEOUT: Duration = Duration::from_millis(500);
/// Longest a removal may take: a transfer of leadership, an election, five log entries.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub struct MemberStatus {
    pub member: MemberInfo,
    pub name: String,
    /// Its own report; none when it does not respond.
    pub report: Option<wire::NodeReport>,
}

/// The cluster as one node sees it.
#[derive(Clone, Debug)]
pub struct ClusterStatus {
    pub members: Vec<MemberStatus>,
    pub edges: Vec<EdgeStatus>,
}

/// An edge as the cluster knows it.
#[derive(Clone, Debug)]
pub struct EdgeStatus {
    pub id: u64,
    pub name: String,
    /// Its own report; none when it is not connected.
    pub report: Option<wire::EdgeReport>,
}

#[derive(Debug, Error)]
pub enum MemberChangeError {
    #[error("there is no node {0}")]
    Unknown(u64),
    /// The cluster would lose its quorum, or the change makes no sense.
    #[error("{0}")]
    Refused(String),
    #[error("this node is not the leader")]
    NotLeader(Option<u64>),
    #[error("{0}")]
    Unavailable(String),
    /// The change may have happened or may happen later. Check the members.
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

/// The members that a wait is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitScope {
    /// Every member and edge that responds.
    All,
    /// More than half of the voters.
    Majority,
}

/// Which members serve a revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServedBy {
    /// Whether all required members serve it.
    pub complete: bool,
    /// Members that serve it.
    pub by: Vec<u64>,
    /// Members that respond but do not serve it yet, or that were not waited for.
    pub behind: Vec<u64>,
    /// Members that do not respond.
    pub unreachable: Vec<u64>,
    /// The listeners that nodes in `by` do not serve, with the id of the node.
    pub closed_listeners: Vec<(u64, ClosedListener)>,
}

impl ServedBy {
    pub(crate) fn add(&mut self, node: u64, closed_listeners: Vec<ClosedListener>) {
        self.by.push(node);
        let closed = closed_listeners.into_iter().map(|listener| (node, listener));
        self.closed_listeners.extend(closed);
    }
}

/// What a wait for one member has found.
enum Progress {
    /// It serves the revision, except for these listeners.
    Serves(Vec<ClosedListener>),
    Behind,
    Unreachable,
}

impl Cluster {
    /// All members and edges, with the reports of those that respond.
    pub async fn status(&self) -> Result<ClusterStatus, MemberRecordsError> {
        let names = self.admitted()?;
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
        let members = join_all(self.store.members().into_iter().map(ask));
        let (members, edges) = tokio::join!(members, self.edges(false));
        edges.map(|edges| ClusterStatus { members, edges })
    }

    /// The same for a change that needs all members: silent ones are asked again.
    pub async fn status_for_change(&self) -> Result<ClusterStatus, MemberRecordsError> {
        let has_silent = |status: &ClusterStatus| status.members.iter().any(|member| member.report.is_none());
        probes::repeat(
            REPEAT_FOR,
            || self.status(),
            |status| !status.as_ref().is_ok_and(has_silent),
        )
        .await
    }

    pub(crate) async fn report_of(&self, member: &MemberInfo) -> Result<wire::NodeReport, tonic::Status> {
        if member.id == self.node_id() {
            return Ok(self.report());
        }
        let mut client = self.client(member.id, &member.address);
        within(self.report_timeout(member.id), client.report(wire::Empty {})).await
    }

    /// Whether a member would count towards a majority now.
    pub(crate) async fn takes_part(&self, member: &MemberInfo) -> bool {
        self.store
            .takes_part(member.id, self.report_timeout(member.id))
            .await
    }

    /// How long a node may take to answer a call that needs no work.
    pub(crate) fn report_timeout(&self, id: u64) -> Duration {
        self.store.reply_timeout(id, REPORT_TIMEOUT)
    }

    /// Waits until this node's data plane serves `revision`. Returns false at the time limit.
    pub async fn serves(&self, revision: Revision, limit: Duration) -> bool {
        let Some(mut served) = self.served().cloned() else {
            return false;
        };
        matches!(
            tokio::time::timeout(limit, served.wait_for(|now| *now >= revision)).await,
            Ok(Ok(_))
        )
    }

    /// Waits until every member that responds, or more than half of the voters, serve `revision`, or until
    /// the time limit.
    pub(crate) async fn members_serving(
        &self,
        revision: Revision,
        scope: WaitScope,
        limit: Duration,
    ) -> ServedBy {
        let mut members = self.store.members();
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

    async fn wait_for_one(&self, member: &MemberInfo, revision: Revision, limit: Duration) -> Progress {
        if member.id == self.node_id() {
            return if self.serves(revision, limit).await {
                Progress::Serves(self.closed_listeners())
            } else {
                Progress::Behind
            };
        }
        let until = Instant::now() + limit;
        let request = wire::WaitServedRequest {
            revision: revision.get(),
            timeout_ms: limit.as_millis() as u64,
        };
        let mut client = self.client(member.id, &member.address);
        // The margin lets the member report how far it got.
        match within(
            limit + self.report_timeout(member.id),
            client.wait_served(request),
        )
        .await
        {
            Ok(report) if report.served_revision >= revision.get() => {
                Progress::Serves(crate::state::reports::closed_listeners(&report.observation))
            }
            Ok(_) => Progress::Behind,
            // A connected member that does not reply may be paused. It counts as live until its connection is
            // closed.
            Err(status) if status.code() == tonic::Code::DeadlineExceeded => Progress::Behind,
            Err(_) if Instant::now() >= until => Progress::Behind,
            Err(_) => Progress::Unreachable,
        }
    }

    /// Whether a member serves the last revision applied on this node.
    pub(crate) async fn serves_everything(&self, member: &MemberInfo) -> bool {
        let revision = *self.store.applied().borrow();
        let progress = self.wait_for_one(member, revision, REPORT_TIMEOUT).await;
        matches!(progress, Progress::Serves(_))
    }

    /// Removes a node for good, also the leader or this node. Works on any node.
    pub async fn remove(&self, id: u64) -> Result<(), MemberChangeError> {
        if id != self.node_id() {
            return self.keep_removing(id).await;
        }
        // The leader's reply may be lost, because nobody answers the calls of a removed node.
        let mut departure = self.departure();
        tokio::select! {
            removed = self.keep_removing(id) => removed,
            _ = departure.wait_for(|why| matches!(why, Some(Departure::Removed))) => Ok(()),
        }
    }

    async fn keep_removing(&self, id: u64) -> Result<(), MemberChangeError> {
        let until = Instant::now() + REMOVE_TIMEOUT;
        let mut perhaps_done = false;
        loop {
            let outcome = match self.store.status().leader {
                None => Err(MemberChangeError::Unavailable("there is no leader".into())),
                Some(leader) if leader == self.node_id() => self.remove_as_leader(id).await,
                Some(leader) => self.remove_through(leader, id).await,
            };
            match outcome {
                // An earlier attempt succeeded, but its reply was lost.
                Err(MemberChangeError::Unknown(_)) if perhaps_done && self.was_removed(id).await => {
                    return Ok(());
                }
                Err(error) if error.may_be_repeated() && Instant::now() < until => {}
                Err(MemberChangeError::NotLeader(_)) => {
                    return Err(MemberChangeError::Unavailable("there is no leader".into()));
                }
                other => return other,
            }
            perhaps_done = true;
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    pub(crate) async fn was_removed(&self, id: u64) -> bool {
        // If the state is not current, the tombstone may be missing; then the error stays "there is no such
        // node".
        let _ = self.store.linearize(CALL_TIMEOUT).await;
        read(&*self.store, |view| member_records::is_removed(view, id)).unwrap_or(false)
    }

    async fn remove_through(&self, leader: u64, id: u64) -> Result<(), MemberChangeError> {
        let address = self
            .store
            .address_of(leader)
            .ok_or(MemberChangeError::NotLeader(None))?;
        let mut client = self.client(leader, &address);
        let reply = within(REMOVE_TIMEOUT, client.remove(wire::RemoveRequest { node_id: id })).await;
        match reply {
            Ok(reply) => match reply.result {
                Some(Reply::Done(_)) => Ok(()),
                Some(Reply::Refused(reason)) => Err(MemberChangeError::Refused(reason)),
                Some(Reply::NotLeader(hint)) => Err(MemberChangeError::NotLeader(
                    Some(hint.leader).filter(|id| *id != 0),
                )),
                None => Err(MemberChangeError::Unconfirmed(
                    "the leader's reply is empty".into(),
                )),
            },
            Err(status) if status.code() == tonic::Code::NotFound => Err(MemberChangeError::Unknown(id)),
            Err(status) => Err(MemberChangeError::Unconfirmed(self.check_refusal(&status))),
        }
    }

    /// Removes a node if this one leads. To remove itself it transfers leadership, and the new leader
    /// continues.
    pub(crate) async fn remove_as_leader(&self, id: u64) -> Result<(), MemberChangeError> {
        self.remove_because(id, None).await
    }

    /// With an exclusion, the node is not told to exit.
    pub(crate) async fn remove_because(
        &self,
        id: u64,
        exclusion: Option<Exclusion>,
    ) -> Result<(), MemberChangeError> {
        let votes = |member: &MemberInfo| member.id == id && member.voter;
        let turn = if self.store.members().iter().any(votes) {
            let turn = self.changing_voters.lock().await;
            self.take_over_changes().await?;
            Some(turn)
        } else {
            None
        };
        let status = self.store.status();
        if status.leader != Some(self.node_id()) {
            return Err(MemberChangeError::NotLeader(status.leader));
        }
        let members = self.store.members();
        let known = self
            .admitted()
            .map_err(|e| MemberChangeError::Unavailable(e.to_string()))?;
        let row = known
            .iter()
            .find(|node| node.id == id)
            .map(|node| node.key.clone());
        let address = members
            .iter()
            .find(|member| member.id == id)
            .map(|member| member.address.clone());
        let absent = read(&*self.store, |view| view.get(&member_records::absent_key(id)))
            .map_err(|e| MemberChangeError::Unavailable(e.to_string()))?;
        let last_purge = read(&*self.store, member_records::last_purge)
            .map_err(|e| MemberChangeError::Unavailable(e.to_string()))?;
        if row.is_none() && address.is_none() && absent.is_none() && id >= last_purge {
            return Err(MemberChangeError::Unknown(id));
        }
        if members.iter().all(|member| !member.voter || member.id == id) {
            return Err(MemberChangeError::Refused(format!(
                "node {id} is the only voter: a cluster needs one"
            )));
        }
        probes::repeat(REPEAT_FOR, || self.leaves_a_quorum(&members, id), Result::is_ok).await?;
        if id == self.node_id() {
            self.transfer_leadership()
                .await
                .map_err(|e| MemberChangeError::Unconfirmed(e.to_string()))?;
            return Err(MemberChangeError::NotLeader(self.store.status().leader));
        }
        if members.iter().any(votes) {
            if turn.is_none() {
                return Err(MemberChangeError::Unavailable(format!(
                    "node {id} has just been promoted"
                )));
            }
            let change = VoterChange {
                demote: BTreeSet::from([id]),
                remove: true,
                ..VoterChange::default()
            };
            let is_for_absence = exclusion.is_some();
            return self
                .carry_out(&Intent {
                    change,
                    is_for_absence,
                })
                .await;
        }
        self.write_tombstone(id, row, exclusion).await?;
        self.remove_member(id).await?;
        if let Some(address) = address.filter(|_| exclusion.is_none()) {
            self.notify_removed(id, &address).await;
        }
        Ok(())
    }

    /// If the node still runs and misses this, it learns of its removal when another node refuses it.
    pub(crate) async fn notify_removed(&self, id: u64, address: &str) {
        let mut client = self.client(id, address);
        let notice = wire::LeaveNotice {
            reason: crate::transport::require_member::REMOVED.into(),
        };
        if within(self.report_timeout(id), client.leave(notice))
            .await
            .is_err()
        {
            tracing::info!(node_id = id, "cannot notify the removed node");
        }
    }

    /// A majority of the remaining voters must respond, or the cluster could never change again.
    async fn leaves_a_quorum(&self, members: &[MemberInfo], id: u64) -> Result<(), MemberChangeError> {
        let left: Vec<&MemberInfo> = members
            .iter()
            .filter(|member| member.voter && member.id != id)
            .collect();
        let was_voter = members.iter().any(|member| member.voter && member.id == id);
        let replies = join_all(left.iter().map(|member| self.takes_part(member))).await;
        let alive = replies.into_iter().filter(|takes_part| *takes_part).count();
        if was_voter && alive < left.len() / 2 + 1 {
            return Err(MemberChangeError::Refused(format!(
                "without node {id} only {alive} of {} voters would respond, which is no majority: start the others first",
                left.len()
            )));
        }
        Ok(())
    }

    /// Writes the tombstone of a node without a vote. From then on all members refuse the node.
    async fn write_tombstone(
        &self,
        id: u64,
        row: Option<troop_store::Key>,
        exclusion: Option<Exclusion>,
    ) -> Result<(), MemberChangeError> {
        let tombstone = member_records::tombstone_key(id);
        let mut ops = vec![Tombstone::new(now_ms(), exclusion).put(id)];
        // An edge may become absent, or return, at this moment.
        let mut rows = BTreeSet::from([member_records::absent_key(id), member_records::returned_key(id)]);
        rows.extend(row);
        ops.extend(rows.into_iter().map(|key| Op::Delete { key }));
        match self.writer.write(vec![Guard::Absent(tombstone)], ops).await {
            Ok(_) => Ok(()),
            Err(ProposeError::Unknown { reason, .. }) => Err(MemberChangeError::Unconfirmed(reason)),
            Err(error) => Err(MemberChangeError::Unavailable(error.to_string())),
        }
    }

    /// Removes the node from Raft's membership.
    pub(crate) async fn remove_member(&self, id: u64) -> Result<(), MemberChangeError> {
        let until = Instant::now() + CALL_TIMEOUT;
        loop {
            match self.store.remove_member(id).await {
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
