//! Who votes: promotes, demotes and replaces members, requested on any node and done by the leader in one change
//! of Raft's membership. The result has an odd number of voters, since one more tolerates no more failures. A
//! learner that waits for a vote is added if that makes the number odd.
//!
//! The wanted roles are stored first. If the leader fails after that, the next one promotes the same nodes.

use crate::{
    cluster::{CALL_TIMEOUT, Cluster, Departure, within},
    member_records::{Admitted, NodeRow, Tombstone},
    members::MemberChangeError,
    probes::{self, REPEAT_FOR},
    token::Role,
};
use futures_util::future::join_all;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::{sync::Semaphore, time::Instant};
use troop_health::Exclusion;
use troop_proto::peer::{self as wire, register_reply::Result as Reply};
use troop_raft_store::{MemberInfo, MembershipError};
use troop_stdx::clock::now_ms;
use troop_store::{Guard, Op, Outcome, ProposeError};

/// A learner has caught up when it is at most this many entries behind: less than one append message.
pub(crate) const CAUGHT_UP_ENTRIES: u64 = 250;
/// More voters only make writes slower; further nodes stay learners.
pub const VOTERS_MAX: usize = 7;
/// Longest a change may take: a transfer of leadership, an election, two membership entries.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);
/// Within this time all members have pinged one that is back, and have told the leader.
const MEASURING_TIME: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Changes that this node has begun. The leader makes one at a time, so those without a caller must not pile up.
static CHANGES: Semaphore = Semaphore::const_new(8);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoterChange {
    /// Learners that become voters.
    pub promote: BTreeSet<u64>,
    /// Voters that become learners.
    pub demote: BTreeSet<u64>,
    /// Those that are demoted leave the cluster for good instead.
    pub remove: bool,
}

/// What the leader knows of a member.
#[derive(Clone, Debug)]
struct MemberState {
    id: u64,
    votes: bool,
    responds: bool,
    entries_behind: u64,
    /// Why this learner should not vote: it is too far away, or a link is cut.
    obstacle: Option<String>,
    /// It gets a vote as soon as the number of voters stays odd.
    waits: bool,
}

impl MemberState {
    fn may_vote(&self) -> bool {
        self.responds && self.obstacle.is_none() && self.entries_behind <= CAUGHT_UP_ENTRIES
    }
}

impl VoterChange {
    fn is_empty(&self) -> bool {
        self.promote.is_empty() && self.demote.is_empty()
    }

    /// What is left to do. Fails if the cluster would tolerate less, or could not change any more.
    fn checked(mut self, members: &[MemberState]) -> Result<Self, MemberChangeError> {
        let refused = |reason: String| Err(MemberChangeError::Refused(reason));
        for id in self.promote.iter().chain(&self.demote) {
            if !members.iter().any(|member| member.id == *id) {
                return Err(MemberChangeError::Unknown(*id));
            }
        }
        if let Some(id) = self.promote.intersection(&self.demote).next() {
            return refused(format!("node {id} cannot be promoted and demoted at once"));
        }
        let votes = |id: &u64| members.iter().any(|member| member.id == *id && member.votes);
        if let Some(id) = self.demote.iter().find(|id| self.remove && !votes(id)) {
            return refused(format!(
                "node {id} has no vote to pass on: use `troop node remove {id}`"
            ));
        }
        self.promote.retain(|id| !votes(id));
        self.demote.retain(votes);
        if self.is_empty() {
            return Ok(self);
        }
        for member in members.iter().filter(|member| self.promote.contains(&member.id)) {
            let MemberState {
                id, entries_behind, ..
            } = member;
            if !member.responds {
                return refused(format!("node {id} does not respond: start it first"));
            }
            if let Some(obstacle) = &member.obstacle {
                return refused(obstacle.clone());
            }
            if !member.may_vote() {
                return refused(format!(
                    "node {id} is {entries_behind} log entries behind: wait until `troop node list` shows a lag near 0"
                ));
            }
        }
        self.with_odd_result(members)?.with_quorum(members)
    }

    /// Whether it is refused, and would not be if the silent members responded and had caught up.
    fn lacks_only_replies(&self, members: &[MemberState]) -> bool {
        let mut responding = members.to_vec();
        for member in responding.iter_mut().filter(|member| !member.responds) {
            (member.responds, member.entries_behind) = (true, 0);
        }
        self.clone().checked(members).is_err() && self.clone().checked(&responding).is_ok()
    }

    fn with_odd_result(mut self, members: &[MemberState]) -> Result<Self, MemberChangeError> {
        let before = members.iter().filter(|member| member.votes).count();
        let after = before + self.promote.len() - self.demote.len();
        // A replacement in a cluster with two voters makes nothing worse.
        if after % 2 == 1 || (after == before && after > 0) {
            return Ok(self);
        }
        let waiting = members.iter().find(|member| {
            let is_named = self.promote.contains(&member.id) || self.demote.contains(&member.id);
            member.waits && !member.votes && !is_named && member.may_vote()
        });
        if let Some(waiting) = waiting {
            self.promote.insert(waiting.id);
            return Ok(self);
        }
        let way_out = "name one node more, or replace a voter with `troop node replace`";
        Err(MemberChangeError::Refused(match after {
            0 => "a cluster needs a voter".to_owned(),
            2 => format!("there would be 2 voters, and the loss of either would stop all changes: {way_out}"),
            _ => format!(
                "there would be {after} voters, which tolerate no more failures than {}: {way_out}",
                after - 1
            ),
        }))
    }

    fn with_quorum(self, members: &[MemberState]) -> Result<Self, MemberChangeError> {
        let voters = members.iter().filter(|member| {
            self.promote.contains(&member.id) || (member.votes && !self.demote.contains(&member.id))
        });
        let (count, alive) = voters.fold((0, 0), |(count, alive), member| {
            (count + 1, alive + usize::from(member.responds))
        });
        if count > VOTERS_MAX {
            return Err(MemberChangeError::Refused(format!(
                "there would be {count} voters, and at most {VOTERS_MAX} are possible"
            )));
        }
        if alive < count / 2 + 1 {
            return Err(MemberChangeError::Refused(format!(
                "only {alive} of {count} voters would respond, which is no majority: start the others first"
            )));
        }
        Ok(self)
    }
}

impl Cluster {
    /// Changes who votes. Works on any node. If all is as wanted already, nothing happens.
    ///
    /// It goes on if the caller stops waiting: nobody else completes a demotion, and there may be two voters until then.
    pub async fn change_voters(self: &Arc<Self>, change: VoterChange) -> Result<(), MemberChangeError> {
        let (cluster, permit) = (Arc::clone(self), CHANGES.acquire().await);
        let changing = tokio::spawn(async move {
            let _permit = permit;
            cluster.change_until_removed(change).await
        });
        let ended = changing.await;
        ended.map_err(|error| MemberChangeError::Unconfirmed(error.to_string()))?
    }

    async fn change_until_removed(&self, change: VoterChange) -> Result<(), MemberChangeError> {
        if !(change.remove && change.demote.contains(&self.node_id())) {
            return self.keep_changing(change).await;
        }
        // The leader's reply may be lost, because nobody answers the calls of a removed node.
        let mut departure = self.departure();
        tokio::select! {
            changed = self.keep_changing(change) => changed,
            _ = departure.wait_for(|why| matches!(why, Some(Departure::Removed))) => Ok(()),
        }
    }

    async fn keep_changing(&self, change: VoterChange) -> Result<(), MemberChangeError> {
        let until = Instant::now() + CHANGE_TIMEOUT;
        let mut perhaps_done = false;
        loop {
            let outcome = match self.store.status().leader {
                None => Err(MemberChangeError::Unavailable("there is no leader".into())),
                Some(leader) if leader == self.node_id() => {
                    self.change_voters_as_leader(change.clone()).await
                }
                Some(leader) => self.change_voters_through(leader, &change).await,
            };
            match outcome {
                // An earlier attempt succeeded, but its reply was lost.
                Err(MemberChangeError::Unknown(id))
                    if perhaps_done && change.remove && self.was_removed(id).await =>
                {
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

    async fn change_voters_through(
        &self,
        leader: u64,
        change: &VoterChange,
    ) -> Result<(), MemberChangeError> {
        let address = self.store.address_of(leader);
        let address = address.ok_or(MemberChangeError::NotLeader(None))?;
        let mut client = self.client(leader, &address);
        let request = wire::ChangeVotersRequest {
            promote: change.promote.iter().copied().collect(),
            demote: change.demote.iter().copied().collect(),
            remove: change.remove,
        };
        match within(CHANGE_TIMEOUT, client.change_voters(request)).await {
            Ok(reply) => match reply.result {
                Some(Reply::Done(_)) => Ok(()),
                Some(Reply::Refused(reason)) => Err(MemberChangeError::Refused(reason)),
                Some(Reply::NotLeader(hint)) => {
                    let leader = Some(hint.leader).filter(|id| *id != 0);
                    Err(MemberChangeError::NotLeader(leader))
                }
                None => Err(MemberChangeError::Unconfirmed(
                    "the leader's reply is empty".into(),
                )),
            },
            Err(status) if status.code() == tonic::Code::NotFound => {
                let members = self.store.members();
                let is_missing = |id: &&u64| !members.iter().any(|member| member.id == **id);
                let named = || change.demote.iter().chain(&change.promote);
                let missing = named().find(is_missing).or(named().next());
                Err(MemberChangeError::Unknown(missing.copied().unwrap_or_default()))
            }
            Err(status) if status.code() == tonic::Code::Unimplemented => Err(MemberChangeError::Refused(
                "the leader runs a version that cannot do this: upgrade all nodes first".into(),
            )),
            Err(status) => Err(MemberChangeError::Unconfirmed(self.check_refusal(&status))),
        }
    }

    pub(crate) async fn change_voters_as_leader(&self, change: VoterChange) -> Result<(), MemberChangeError> {
        self.change_voters_because(change, None).await
    }

    /// With an exclusion, the nodes that leave are not told to exit.
    pub(crate) async fn change_voters_because(
        &self,
        change: VoterChange,
        exclusion: Option<Exclusion>,
    ) -> Result<(), MemberChangeError> {
        let _turn = self.changing_voters.lock().await;
        let status = self.store.status();
        if status.leader != Some(self.node_id()) {
            return Err(MemberChangeError::NotLeader(status.leader));
        }
        let members = self.store.members();
        let admitted = self
            .admitted()
            .map_err(|error| MemberChangeError::Unavailable(error.to_string()))?;
        // The removal of dead nodes is repeated anyway, and must not hold up the leader's other work.
        let limit = if exclusion.is_some() {
            Duration::ZERO
        } else {
            REPEAT_FOR
        };
        let probe = || self.member_states(&members, &admitted, status.last_log_index);
        let states: Vec<MemberState> =
            probes::repeat(limit, probe, |states| !change.lacks_only_replies(states)).await;
        let change = change.checked(&states)?;
        if change.is_empty() {
            return Ok(());
        }
        if change.demote.contains(&self.node_id()) {
            return self.pass_leadership_on(&change, &states, &admitted).await;
        }
        self.write_roles(&change, &admitted, exclusion).await?;
        self.change_membership(&change).await?;
        tracing::info!(promoted = ?change.promote, demoted = ?change.demote, removed = change.remove, "changed who votes");
        if change.remove && exclusion.is_none() {
            let removed = members.iter().filter(|member| change.demote.contains(&member.id));
            join_all(removed.map(|member| self.notify_removed(member.id, &member.address))).await;
        }
        Ok(())
    }

    async fn member_states(
        &self,
        members: &[MemberInfo],
        admitted: &[Admitted],
        last_log_index: u64,
    ) -> Vec<MemberState> {
        let states = members.iter().map(|member| async move {
            let row = admitted.iter().find(|node| node.id == member.id);
            let matched = member.matched;
            // What keeps a learner from voting is named by its obstacle.
            let responds = if member.voter {
                self.takes_part(member).await
            } else {
                self.report_of(member).await.is_ok()
            };
            MemberState {
                id: member.id,
                votes: member.voter,
                responds,
                entries_behind: matched.map_or(u64::MAX, |matched| last_log_index.saturating_sub(matched)),
                obstacle: if member.voter || !responds {
                    None
                } else {
                    self.lasting_obstacle(member.id).await
                },
                waits: row.is_some_and(|node| node.row.role == Role::Voter),
            }
        });
        join_all(states).await
    }

    /// Why a learner should not vote. One that has just joined or started gets time to be measured.
    async fn lasting_obstacle(&self, id: u64) -> Option<String> {
        let until = Instant::now() + self.store.reply_timeout(id, MEASURING_TIME);
        loop {
            let obstacle = self.store.obstacle_to_vote(id)?;
            if Instant::now() >= until {
                return Some(obstacle);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// A leader cannot take its own vote: the next leader continues. If no voter stays, a new one votes first.
    async fn pass_leadership_on(
        &self,
        change: &VoterChange,
        members: &[MemberState],
        admitted: &[Admitted],
    ) -> Result<(), MemberChangeError> {
        let stays =
            |member: &&MemberState| member.votes && member.responds && !change.demote.contains(&member.id);
        let successor = members
            .iter()
            .filter(stays)
            .min_by_key(|member| member.entries_behind);
        let successor = match (successor, change.promote.first()) {
            (Some(member), _) => member.id,
            (None, None) => return Err(MemberChangeError::Refused("no other voter can lead".into())),
            (None, Some(first)) => {
                let promotion = VoterChange {
                    promote: change.promote.clone(),
                    ..VoterChange::default()
                };
                self.write_roles(&promotion, admitted, None).await?;
                self.change_membership(&promotion).await?;
                *first
            }
        };
        self.transfer_as_leader(Some(successor))
            .await
            .map_err(|error| MemberChangeError::Unconfirmed(error.to_string()))?;
        Err(MemberChangeError::NotLeader(self.store.status().leader))
    }

    /// Stores the wanted roles, and marks the nodes that leave as removed.
    async fn write_roles(
        &self,
        change: &VoterChange,
        admitted: &[Admitted],
        exclusion: Option<Exclusion>,
    ) -> Result<(), MemberChangeError> {
        let (mut guards, mut ops) = (Vec::new(), Vec::new());
        for Admitted { id, key, row } in admitted {
            let role = match (change.promote.contains(id), change.demote.contains(id)) {
                (true, _) => Role::Voter,
                (false, true) => Role::Learner,
                (false, false) => continue,
            };
            guards.push(Guard::Present(key.clone()));
            if change.remove && role == Role::Learner {
                ops.push(Op::Delete { key: key.clone() });
                continue;
            }
            let row = NodeRow { role, ..row.clone() };
            let value = row
                .to_bytes()
                .map_err(|error| MemberChangeError::Unavailable(error.to_string()))?;
            ops.push(Op::Put {
                key: key.clone(),
                value,
            });
        }
        let leaving = change.demote.iter().filter(|_| change.remove);
        ops.extend(leaving.map(|id| Tombstone::new(now_ms(), exclusion).put(*id)));
        match self.writer.write(guards, ops).await {
            Ok(Outcome::Applied(_)) => Ok(()),
            Ok(Outcome::Refused { .. }) => Err(MemberChangeError::Unconfirmed(
                "a member was removed meanwhile".into(),
            )),
            Err(ProposeError::Unknown { reason, .. }) => Err(MemberChangeError::Unconfirmed(reason)),
            Err(error) => Err(MemberChangeError::Unavailable(error.to_string())),
        }
    }

    async fn change_membership(&self, change: &VoterChange) -> Result<(), MemberChangeError> {
        let until = Instant::now() + CALL_TIMEOUT;
        loop {
            let (promote, demote) = (change.promote.clone(), change.demote.clone());
            match self.store.change_voters(promote, demote, !change.remove).await {
                Ok(()) => return Ok(()),
                Err(MembershipError::NotLeader { leader }) => {
                    return Err(MemberChangeError::NotLeader(leader));
                }
                // Another membership change is in progress.
                Err(MembershipError::Refused(_)) if Instant::now() < until => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(error) => return Err(MemberChangeError::Unconfirmed(error.to_string())),
            }
        }
    }
}

#[cfg(test)]
mod tests;
