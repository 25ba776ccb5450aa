//! Promotes, demotes and replaces voters. A change can be requested on any node, and the leader makes it as one Raft
//! membership change. The result must have an odd number of voters, since an even number tolerates no more failures. A
//! learner that is waiting for promotion is added if that makes the number odd.
//!
//! This file decides whether a change is safe. The durable steps are in `voter_steps`.

pub use crate::records::voter_intent::VoterChange;

use crate::{
    credentials::token::Role,
    membership::{
        leader_calls::{self, CHANGE_TIMEOUT, RETRY_PAUSE},
        members::{MemberChangeError, Members},
        voter_steps::VoterSteps,
    },
    records::{
        member_records::{self, Admitted},
        voter_intent::Intent,
    },
    state::{
        cluster::{Cluster, within},
        probes::{self, REPEAT_FOR},
    },
};
use futures_util::future::join_all;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::{sync::Semaphore, time::Instant};
use troop_health::Exclusion;
use troop_proto::peer as wire;
use troop_raft_store::MemberInfo;
use troop_store::read;

/// A learner has caught up when it is at most this many entries behind: less than one append message.
pub(crate) const CAUGHT_UP_ENTRIES: u64 = 250;
/// The most voters in a cluster. More would only slow down writes, so further nodes stay learners.
pub const VOTERS_MAX: usize = 7;
/// How long to wait for measurements of a learner's links. Within this time, all members have pinged a node that has
/// just come back and have reported the result to the leader.
const MEASURING_TIME: Duration = Duration::from_secs(3);
/// Limits the voter changes that this node has in progress. The leader makes only one at a time, so changes whose
/// callers have given up must not pile up.
static CHANGES: Semaphore = Semaphore::const_new(8);

/// What the leader knows about a member when it checks a voter change.
#[derive(Clone, Debug)]
struct MemberState {
    id: u64,
    votes: bool,
    responds: bool,
    /// How many log entries the member lags behind. `None` until it has acknowledged an entry to this leader.
    entries_behind: Option<u64>,
    /// Why this learner should not vote: it is too far away, or a link is cut.
    obstacle: Option<String>,
    /// Whether the node joined in the voter role. As a learner, it is promoted as soon as that leaves an odd number of
    /// voters.
    waits: bool,
}

impl MemberState {
    fn may_vote(&self) -> bool {
        self.responds
            && self.obstacle.is_none()
            && self
                .entries_behind
                .is_some_and(|entries| entries <= CAUGHT_UP_ENTRIES)
    }
}

impl VoterChange {
    fn is_empty(&self) -> bool {
        self.promote.is_empty() && self.demote.is_empty()
    }

    /// Validates the change, and returns the part of it that is not yet in effect. Fails if the cluster would tolerate
    /// fewer failures afterwards, or would lose its quorum.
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
            let Some(entries_behind) = entries_behind else {
                return refused(format!(
                    "node {id} has not confirmed any log entry to the leader yet: wait until `troop node list` shows a lag near 0"
                ));
            };
            if !member.may_vote() {
                return refused(format!(
                    "node {id} is {entries_behind} log entries behind: wait until `troop node list` shows a lag near 0"
                ));
            }
        }
        self.with_odd_result(members)?.with_quorum(members)
    }

    /// Whether the change is refused only because some members do not respond or have not acknowledged any entry yet.
    fn lacks_only_replies(&self, members: &[MemberState]) -> bool {
        let mut responding = members.to_vec();
        for member in responding
            .iter_mut()
            .filter(|member| !member.responds || member.entries_behind.is_none())
        {
            (member.responds, member.entries_behind) = (true, Some(0));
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
        let hint = "name one node more, or replace a voter with `troop node replace`";
        Err(MemberChangeError::Refused(match after {
            0 => "a cluster needs a voter".to_owned(),
            2 => format!("there would be 2 voters, and the loss of either would stop all changes: {hint}"),
            _ => format!(
                "there would be {after} voters, which tolerate no more failures than {}: {hint}",
                after - 1
            ),
        }))
    }

    /// Returns the best next leader: among the responding voters that keep their vote, the one with the longest log.
    fn successor(&self, members: &[MemberState]) -> Option<u64> {
        let stays =
            |member: &&MemberState| member.votes && member.responds && !self.demote.contains(&member.id);
        let staying = members.iter().filter(stays);
        let best = staying.min_by_key(|member| member.entries_behind.unwrap_or(u64::MAX));
        best.map(|member| member.id)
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

/// Checks and makes changes of the set of voters.
#[derive(Clone, Copy)]
pub struct Voters<'a>(pub &'a Cluster);

impl Voters<'_> {
    /// Changes the set of voters. It can be called on any node, and does nothing if the voters are already as
    /// requested.
    ///
    /// The change continues if the caller stops waiting, because a change that needs a leadership transfer would
    /// otherwise be left half done.
    pub async fn change(cluster: &Arc<Cluster>, change: VoterChange) -> Result<(), MemberChangeError> {
        let (cluster, permit) = (Arc::clone(cluster), CHANGES.acquire().await);
        let changing = tokio::spawn(async move {
            let _permit = permit;
            Voters(&cluster).keep_changing(&change).await
        });
        let ended = changing.await;
        ended.map_err(|error| MemberChangeError::Unconfirmed(error.to_string()))?
    }

    async fn keep_changing(self, change: &VoterChange) -> Result<(), MemberChangeError> {
        let leaving = change.demote.iter().copied().filter(|_| change.remove).collect();
        let attempt = |leader| async move {
            match leader == self.0.node_id() {
                true => self.change_voters_as_leader(change.clone()).await,
                false => self.change_voters_through(leader, change).await,
            }
        };
        leader_calls::repeat(self.0, &leaving, attempt).await
    }

    async fn change_voters_through(self, leader: u64, change: &VoterChange) -> Result<(), MemberChangeError> {
        let address = self.0.store.address_of(leader);
        let address = address.ok_or(MemberChangeError::NotLeader(None))?;
        let mut client = self.0.client(leader, &address);
        let request = wire::ChangeVotersRequest {
            promote: change.promote.iter().copied().collect(),
            demote: change.demote.iter().copied().collect(),
            remove: change.remove,
        };
        match within(CHANGE_TIMEOUT, client.change_voters(request)).await {
            Ok(reply) => leader_calls::outcome(reply.result),
            Err(status) if status.code() == tonic::Code::NotFound => {
                let members = self.0.store.members();
                let is_missing = |id: &&u64| !members.iter().any(|member| member.id == **id);
                let named = || change.demote.iter().chain(&change.promote);
                let missing = named().find(is_missing).or(named().next());
                Err(MemberChangeError::Unknown(missing.copied().unwrap_or_default()))
            }
            Err(status) => Err(MemberChangeError::Unconfirmed(self.0.check_refusal(&status))),
        }
    }

    pub(crate) async fn change_voters_as_leader(self, change: VoterChange) -> Result<(), MemberChangeError> {
        self.change_voters_because(change, None).await
    }

    /// Like `change_voters_as_leader`, but records `exclusion` as the reason. Nodes that are removed with an exclusion
    /// are not told to exit.
    pub(crate) async fn change_voters_because(
        self,
        change: VoterChange,
        exclusion: Option<Exclusion>,
    ) -> Result<(), MemberChangeError> {
        let _turn = self.0.changing_voters.lock().await;
        self.take_over_changes().await?;
        // Do not probe repeatedly when removing dead nodes. That removal is retried anyway, and must not delay the
        // leader's other work.
        let limit = if exclusion.is_some() {
            Duration::ZERO
        } else {
            REPEAT_FOR
        };
        let states = self
            .probe_members(limit, |states| !change.lacks_only_replies(states))
            .await?;
        let change = change.checked(&states)?;
        if change.is_empty() {
            return Ok(());
        }
        self.begin_change(change, exclusion, &states).await
    }

    /// Checks that this node is the leader, and finishes or abandons any interrupted change. The caller must hold
    /// `changing_voters`.
    pub(crate) async fn take_over_changes(self) -> Result<(), MemberChangeError> {
        match self.0.store.status().leader {
            Some(leader) if leader == self.0.node_id() => self.settle_change().await,
            leader => Err(MemberChangeError::NotLeader(leader)),
        }
    }

    /// Finishes or abandons a change that was interrupted. The caller holds `changing_voters`.
    pub(crate) async fn settle_change(self) -> Result<(), MemberChangeError> {
        let successor_after = |change| self.successor_after(change);
        VoterSteps(self.0).settle_change(successor_after).await
    }

    /// Removes voters that already have a tombstone, which happens because release 0.2.0 writes the tombstone first. A
    /// waiting learner replaces such a voter if possible. Nothing changes while the result would have no quorum. The
    /// caller must hold `changing_voters`.
    pub(crate) async fn remove_voters_with_tombstone(
        self,
        ids: BTreeSet<u64>,
    ) -> Result<(), MemberChangeError> {
        let first = ids.first().copied().unwrap_or_default();
        let tombstone = read(&*self.0.store, |view| member_records::tombstone(view, first));
        let tombstone = tombstone.map_err(|error| MemberChangeError::Unavailable(error.to_string()))?;
        let removal = VoterChange {
            demote: ids,
            remove: true,
            ..VoterChange::default()
        };
        let states = self
            .probe_members(REPEAT_FOR, |states| !removal.lacks_only_replies(states))
            .await?;
        let change = removal.clone().checked(&states);
        let change = change.or_else(|_| removal.with_quorum(&states))?;
        let exclusion = tombstone.and_then(|tombstone| tombstone.exclusion);
        self.begin_change(change, exclusion, &states).await
    }

    /// Returns a voter that can lead after the change. Fails if no majority of the new voters would respond.
    async fn successor_after(self, change: VoterChange) -> Result<u64, MemberChangeError> {
        let has_quorum = |states: &[MemberState]| change.clone().with_quorum(states);
        let states = self
            .probe_members(REPEAT_FOR, |states| has_quorum(states).is_ok())
            .await?;
        has_quorum(&states)?.successor(&states).ok_or_else(no_successor)
    }

    /// Carries out a validated change. A leader cannot demote itself, so in that case it transfers leadership and the
    /// next leader continues. If no current voter remains, a new voter is promoted first.
    async fn begin_change(
        self,
        change: VoterChange,
        exclusion: Option<Exclusion>,
        members: &[MemberState],
    ) -> Result<(), MemberChangeError> {
        let intent = Intent {
            change,
            is_for_absence: exclusion.is_some(),
        };
        if !intent.change.demote.contains(&self.0.node_id()) {
            return VoterSteps(self.0).carry_out(&intent).await;
        }
        let successor = match (intent.change.successor(members), intent.change.promote.first()) {
            (Some(successor), _) => successor,
            (None, None) => return Err(no_successor()),
            (None, Some(first)) => {
                VoterSteps(self.0).promote_first(&intent).await?;
                *first
            }
        };
        Err(VoterSteps(self.0).hand_change_to(Some(successor)).await)
    }

    /// Probes all members repeatedly until `is_final` accepts the result or `limit` has passed.
    async fn probe_members(
        self,
        limit: Duration,
        is_final: impl Fn(&[MemberState]) -> bool,
    ) -> Result<Vec<MemberState>, MemberChangeError> {
        let admitted = self.0.admitted();
        let admitted = admitted.map_err(|error| MemberChangeError::Unavailable(error.to_string()))?;
        let probe = || async {
            let last_log_index = self.0.store.status().last_log_index;
            self.member_states(&self.0.store.members(), &admitted, last_log_index)
                .await
        };
        Ok(probes::repeat(limit, probe, |states| is_final(states)).await)
    }

    async fn member_states(
        self,
        members: &[MemberInfo],
        admitted: &[Admitted],
        last_log_index: u64,
    ) -> Vec<MemberState> {
        let states = members.iter().map(|member| async move {
            let row = admitted.iter().find(|node| node.id == member.id);
            let matched = member.matched;
            // For a learner, a plain reply is enough here. Problems with its links are reported separately, in
            // `obstacle`.
            let responds = if member.voter {
                Members(self.0).takes_part(member).await
            } else {
                Members(self.0).report_of(member).await.is_ok()
            };
            MemberState {
                id: member.id,
                votes: member.voter,
                responds,
                entries_behind: matched.map(|matched| last_log_index.saturating_sub(matched)),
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

    /// Returns why a learner should not vote, if the reason persists. It waits briefly, so that the links of a learner
    /// that has just joined or started can be measured.
    async fn lasting_obstacle(self, id: u64) -> Option<String> {
        let until = Instant::now() + self.0.store.reply_timeout(id, MEASURING_TIME);
        loop {
            let obstacle = self.0.store.obstacle_to_vote(id)?;
            if Instant::now() >= until {
                return Some(obstacle);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

fn no_successor() -> MemberChangeError {
    MemberChangeError::Refused("no other voter can lead".into())
}

#[cfg(test)]
mod tests;
