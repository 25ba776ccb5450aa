//! Membership changes and leadership transfers. They work only on the leader; other nodes return
//! [`MembershipError::NotLeader`]. The crate `troop-cluster` decides which nodes may join.

use crate::{
    disk::DiskError,
    fitness,
    member_info::MemberInfo,
    options::MEMBERSHIP_TIMEOUT,
    state_machine,
    store::RaftStore,
    types::{LogId, Membership, Peer},
};
use openraft::{
    ChangeMembers,
    async_runtime::WatchReceiver,
    error::{ChangeMembershipError, ClientWriteError, InitializeError, RaftError},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use thiserror::Error;

#[derive(Debug, Error)]
pub enum MembershipError {
    #[error("this node is not the leader{}", .leader.map(|id| format!("; node {id} is")).unwrap_or_default())]
    NotLeader { leader: Option<u64> },
    /// The change is not possible. Nothing was proposed.
    #[error("{0}")]
    Refused(String),
    /// The change may have happened or may still happen. The caller should check the member list.
    #[error("the membership change was proposed but not confirmed: {0}")]
    Unconfirmed(String),
}

impl RaftStore {
    /// Makes this node the only voter of a new cluster. Succeeds without effect when Raft is initialized
    /// already.
    pub async fn bootstrap(&self, address: &str) -> Result<(), MembershipError> {
        let members = BTreeMap::from([(
            self.node_id(),
            Peer {
                address: address.to_owned(),
            },
        )]);
        match self.raft().initialize(members).await {
            Ok(()) => Ok(()),
            // The process may have crashed after an earlier bootstrap.
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(e) => Err(MembershipError::Refused(e.to_string())),
        }
    }

    /// Whether this node has ever been a member of a cluster.
    pub async fn is_initialized(&self) -> Result<bool, MembershipError> {
        self.raft()
            .is_initialized()
            .await
            .map_err(|e| MembershipError::Refused(e.to_string()))
    }

    /// Adds a learner. Returns when the entry is committed, not when the learner has caught up.
    pub async fn add_learner(&self, id: u64, address: &str) -> Result<(), MembershipError> {
        let peer = Peer {
            address: address.to_owned(),
        };
        let change = match self.listed_address(id) {
            Some(listed) if listed == address => return Ok(()),
            // A changed address is safe: the certificate proves which node answers there.
            Some(_) => ChangeMembers::SetNodes(BTreeMap::from([(id, peer)])),
            None => ChangeMembers::AddNodes(BTreeMap::from([(id, peer)])),
        };
        self.change(change, true).await?;
        self.network().listed(id, address);
        Ok(())
    }

    /// Returns why learner `id` should not be promoted, or `None` if it and the voters reach each other fast enough.
    /// Call it on the leader. A new member is unfit for a few tenths of a second, until its links have been measured.
    pub fn obstacle_to_vote(&self, id: u64) -> Option<String> {
        let mut voters = self.members();
        voters.retain(|member| member.voter);
        fitness::obstacle_to_vote(id, self.node_id(), &voters, &self.observations())
    }

    /// Makes learners voters, all in one change.
    pub async fn promote(&self, ids: BTreeSet<u64>) -> Result<(), MembershipError> {
        self.change_voters(ids, BTreeSet::new(), true).await
    }

    /// Promotes the learners in `add` and demotes the voters in `take`, in one membership change. With `keep`, the
    /// demoted nodes become learners; otherwise they leave the membership.
    pub async fn change_voters(
        &self,
        add: BTreeSet<u64>,
        take: BTreeSet<u64>,
        keep: bool,
    ) -> Result<(), MembershipError> {
        let changes = vec![ChangeMembers::AddVoterIds(add), ChangeMembers::RemoveVoters(take)];
        self.change(ChangeMembers::Batch(changes), keep).await
    }

    /// Commits a no-op membership change and returns the resulting voters, so that no change proposed earlier can still
    /// take effect. This also ends a joint configuration that was left behind, for example by the loss of the leader.
    pub async fn settle_voters(&self) -> Result<BTreeSet<u64>, MembershipError> {
        // Given an empty change, openraft leaves a joint configuration and keeps only the new voters.
        let empty_change = ChangeMembers::AddVoterIds(BTreeSet::new());
        let membership = self.change_to(empty_change, true).await?;
        let voters = membership.map(|membership| membership.voter_ids().collect());
        voters.ok_or_else(|| MembershipError::Unconfirmed("the reply names no members".into()))
    }

    /// Whether the membership is a joint configuration, in which each decision needs majorities of both the old and the
    /// new voters.
    pub fn is_changing_voters(&self) -> bool {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let membership = self.membership_in(&metrics);
        membership.get_joint_config().len() > 1
    }

    pub async fn remove_member(&self, id: u64) -> Result<(), MembershipError> {
        match self.members().into_iter().find(|member| member.id == id) {
            None => Ok(()),
            Some(member) if member.voter => {
                self.change(ChangeMembers::RemoveVoters(BTreeSet::from([id])), false)
                    .await
            }
            Some(_) => {
                self.change(ChangeMembers::RemoveNodes(BTreeSet::from([id])), false)
                    .await
            }
        }
    }

    async fn change(&self, change: ChangeMembers<u64, Peer>, retain: bool) -> Result<(), MembershipError> {
        self.change_to(change, retain).await.map(drop)
    }

    async fn change_to(
        &self,
        change: ChangeMembers<u64, Peer>,
        retain: bool,
    ) -> Result<Option<Membership>, MembershipError> {
        let changing = async {
            let first = self.raft().change_membership(change.clone(), retain).await;
            let Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::UncommittedLeaderLog(pending),
            ))) = &first
            else {
                return first;
            };
            // A new leader must first commit an entry of its own term. If Raft stops during the wait, the next call
            // reports that.
            let _ = self.progress().wait_for(pending.leader_log_id.index).await;
            self.raft().change_membership(change, retain).await
        };
        let Ok(changed) = tokio::time::timeout(MEMBERSHIP_TIMEOUT, changing).await else {
            let waited = format!("no majority within {MEMBERSHIP_TIMEOUT:?}");
            return Err(MembershipError::Unconfirmed(waited));
        };
        match changed {
            Ok(response) => Ok(response.membership),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => {
                Err(MembershipError::NotLeader { leader: to.leader_id })
            }
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(e))) => {
                Err(MembershipError::Refused(e.to_string()))
            }
            Err(e) => Err(MembershipError::Unconfirmed(e.to_string())),
        }
    }

    /// Whether a member has said that `troop recover` has continued the cluster without this node.
    pub fn is_superseded(&self) -> bool {
        self.network().is_superseded()
    }

    /// Members as this node knows them, ordered by id.
    pub fn members(&self) -> Vec<MemberInfo> {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let membership = self.membership_in(&metrics);
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let votes_in_all = |id| {
            membership
                .get_joint_config()
                .iter()
                .all(|voters| voters.contains(id))
        };
        let matched = |id: &u64| -> Option<u64> {
            if *id == metrics.id {
                return metrics.last_log_index;
            }
            metrics
                .replication
                .as_ref()?
                .get(id)?
                .as_ref()
                .map(|log_id: &LogId| log_id.index)
        };
        membership
            .nodes()
            .map(|(id, peer)| MemberInfo {
                id: *id,
                address: self.network().address(*id, &peer.address),
                voter: voters.contains(id),
                is_changing: voters.contains(id) && !votes_in_all(id),
                matched: matched(id),
            })
            .collect()
    }

    /// Returns the ids and listed addresses of the members as of the last applied entry.
    pub fn stored_members(&self) -> Result<BTreeMap<u64, String>, DiskError> {
        let (membership, _) = state_machine::members_and_revision(&self.state().current())?;
        let members = membership.nodes().map(|(id, peer)| (*id, peer.address.clone()));
        Ok(members.collect())
    }

    /// Transfers leadership to a voter and waits until another node leads.
    ///
    /// Fails if no node took over in time. Once the transfer has begun, this node accepts no writes and sends no
    /// heartbeats, so even then a leader is elected after an election timeout.
    pub async fn transfer_leader(&self, successor: u64, limit: Duration) -> Result<(), MembershipError> {
        let me = self.node_id();
        let leader = self.status().leader;
        if leader != Some(me) {
            return Err(MembershipError::NotLeader { leader });
        }
        let refused = |e: String| MembershipError::Refused(e);
        self.raft()
            .trigger()
            .transfer_leader(successor)
            .await
            .map_err(|e| refused(e.to_string()))?;
        let waiting = self.raft().wait(Some(limit));
        let handed = waiting.metrics(
            |metrics| metrics.current_leader.is_some_and(|leader| leader != me),
            "another node leads",
        );
        // Replace openraft's error, which is a dump of all its metrics.
        let late = |_| refused(format!("node {successor} did not take over within {limit:?}"));
        handed.await.map(drop).map_err(late)
    }
}
