//! Periodic cluster maintenance. The leader promotes learners that have caught up, completes interrupted membership
//! changes, removes dead nodes, continues a CA replacement, and transfers leadership when its
//! disk is nearly full. A node without a leader checks whether it was removed.

use crate::{
    credentials::token::Role,
    duties::{base_level, certificates::Pki},
    edge::{absent_edges, restarted_edges},
    health::{state_log, watch},
    membership::{
        leadership::Leadership,
        members::Members,
        removal::NodeRemoval,
        voter_steps::VoterSteps,
        voters::{CAUGHT_UP_ENTRIES, VOTERS_MAX, VoterChange, Voters},
    },
    records::member_records::{self, Admitted},
    recovery::{dead_nodes::DeadNodes, empty_members, exclusion, former_members, restored_twice},
    state::{aligned_timer, cluster::Cluster},
};
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;
use troop_raft_store::MemberInfo;
use troop_stdx::clock::now_ms;
use troop_store::read;

/// Pause between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The pause between two checks on an edge that knows a leader. The edge wakes at this interval anyway, for
/// [`state_log`].
const EDGE_INTERVAL: Duration = Duration::from_millis(200);
/// How long a learner must stay caught up before it is promoted. This tells a node that keeps up from one that catches
/// up only briefly.
const CAUGHT_UP_FOR: Duration = Duration::from_millis(300);
/// How long an obstacle to promotion must last before the learner is told about it. Earlier, the leader may simply not
/// have measured the learner yet.
const OBSTACLE_REPORT_DELAY: Duration = Duration::from_secs(5);
/// After this long without a leader a node asks the others whether it is still a member.
const NO_LEADER_AFTER: Duration = Duration::from_secs(3);
/// The interval of checks that are not urgent. A disk takes minutes to fill up.
const SLOW_INTERVAL: Duration = Duration::from_secs(1);
/// How long a voter must be unresponsive before a new node with the same name replaces it. A voter that merely restarts
/// is back sooner.
const SILENT_FOR: Duration = Duration::from_secs(30);
/// How long after joining a node counts as new. Only a new node replaces an unresponsive voter with the same name.
const NEW_FOR_MS: u64 = 10 * 60 * 1_000;

struct Maintenance {
    cluster: Arc<Cluster>,
    caught_up_since: HashMap<u64, Instant>,
    obstacle_since: HashMap<u64, Instant>,
    no_leader_since: Option<Instant>,
    slow_work_done: Option<Instant>,
    dead_nodes: DeadNodes,
    silent_since: HashMap<u64, Instant>,
}

/// Runs all periodic tasks until the future is dropped. Members that do not respond for `dead_node_timeout` are
/// removed, unless that timeout is zero.
pub async fn run(cluster: Arc<Cluster>, dead_node_timeout: Duration) {
    // The tasks run concurrently, because without a quorum a check of the other nodes takes long.
    tokio::join!(
        watch::run(&cluster),
        exclusion::run(&cluster),
        former_members::run(&cluster),
        empty_members::run(&cluster),
        state_log::run(&cluster),
        absent_edges::run(&cluster),
        restarted_edges::run(&cluster),
        restored_twice::run(&cluster),
        base_level::run(&cluster),
        maintain(Arc::clone(&cluster), dead_node_timeout)
    );
}

async fn maintain(cluster: Arc<Cluster>, dead_node_timeout: Duration) {
    let mut maintenance = Maintenance {
        cluster,
        caught_up_since: HashMap::new(),
        obstacle_since: HashMap::new(),
        no_leader_since: None,
        slow_work_done: None,
        dead_nodes: DeadNodes::new(dead_node_timeout),
        silent_since: HashMap::new(),
    };
    let mut is_led_edge = false;
    loop {
        if is_led_edge {
            // Count the longer pause as time without a leader, so that it does not delay the detection of this node's
            // removal.
            maintenance.no_leader_since = Some(Instant::now());
            aligned_timer::wait(EDGE_INTERVAL).await;
        } else {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        let status = maintenance.cluster.store.status();
        if status.stopped.is_some() || maintenance.cluster.has_departed() {
            return;
        }
        is_led_edge = maintenance.cluster.is_edge() && status.leader.is_some();
        match status.leader {
            Some(leader) if leader == maintenance.cluster.node_id() => {
                maintenance.lead(status.last_log_index).await;
                continue;
            }
            Some(_) => maintenance.no_leader_since = None,
            None => maintenance.check_membership().await,
        }
        maintenance.dead_nodes.reset();
        // Reset the timers while this node does not lead, because the members may respond to another leader meanwhile.
        maintenance.silent_since.clear();
        maintenance.obstacle_since.clear();
    }
}

impl Maintenance {
    async fn lead(&mut self, last_log_index: u64) {
        self.no_leader_since = None;
        self.complete_changes().await;
        self.promote(last_log_index).await;
        self.dead_nodes.check(&self.cluster).await;
        if self
            .slow_work_done
            .is_some_and(|done| done.elapsed() < SLOW_INTERVAL)
        {
            return;
        }
        self.slow_work_done = Some(Instant::now());
        self.check_disk().await;
        if let Err(error) = Pki(&self.cluster).continue_replacement().await {
            tracing::debug!(%error, "cannot continue the replacement of the authority; retrying");
        }
    }

    async fn check_disk(&self) {
        if self
            .cluster
            .store
            .disk_space()
            .is_some_and(|disk| disk.is_short())
        {
            Leadership(&self.cluster).transfer_if_disk_is_full().await;
        }
    }

    /// Promotes learners that are ready to vote, or lets one replace a lost member. Makes at most one membership change
    /// per call.
    async fn promote(&mut self, last_log_index: u64) {
        let members = self.cluster.store.members();
        // Read the node records only if there is a learner. Otherwise the records of all edges would be read ten times
        // a second.
        let has_learner = members.iter().any(|member| !member.voter);
        let admitted = if has_learner {
            self.cluster.admitted()
        } else {
            Ok(Vec::new())
        };
        let Ok(admitted) = admitted else {
            return;
        };
        let ready = self.ready_to_vote(&members, &admitted, last_log_index).await;
        if ready.is_empty() {
            // The silence timers are not updated while no learner is ready, so they would become stale.
            self.silent_since.clear();
        }
        for new_member in &ready {
            // Node ids only increase, and only one process can have an address. So an older learner with the same
            // address is gone.
            let is_lost =
                |old: &&MemberInfo| !old.voter && old.id < new_member.id && old.address == new_member.address;
            if let Some(old) = members.iter().find(is_lost) {
                if let Err(error) = NodeRemoval(&self.cluster).remove_as_leader(old.id).await {
                    tracing::debug!(node_id = old.id, %error, "cannot remove a lost learner; retrying");
                }
                return;
            }
            if let Some(old) = self.replaced_by(new_member, &members, &admitted).await {
                let change = VoterChange {
                    promote: BTreeSet::from([new_member.id]),
                    demote: BTreeSet::from([old]),
                    remove: true,
                };
                match Voters(&self.cluster).change_voters_as_leader(change).await {
                    Ok(()) => tracing::info!(old, new = new_member.id, "replaced a lost voter by a new node"),
                    Err(error) => tracing::info!(old, %error, "cannot replace a lost voter; retrying"),
                }
                return;
            }
        }
        let voters = members.iter().filter(|member| member.voter).count();
        let chosen = ready.iter().take(promotable(voters, ready.len()));
        let chosen: BTreeSet<u64> = chosen.map(|member| member.id).collect();
        if chosen.is_empty() {
            return;
        }
        // Skip the promotion during another voter change: a voter that is being removed is briefly a learner, and must
        // not get its vote back.
        let Ok(_turn) = self.cluster.changing_voters.try_lock() else {
            return;
        };
        let votes =
            |members: &[MemberInfo]| Vec::from_iter(members.iter().map(|member| (member.id, member.voter)));
        if VoterSteps(&self.cluster).has_unsettled_change()
            || votes(&self.cluster.store.members()) != votes(&members)
        {
            return;
        }
        // Check the roles again. They were read before the lock was taken, perhaps between the two steps of a demotion.
        let may_vote = |node: &&Admitted| chosen.contains(&node.id) && node.row.role == Role::Voter;
        if self
            .cluster
            .admitted()
            .map_or(0, |now| now.iter().filter(may_vote).count())
            < chosen.len()
        {
            return;
        }
        match self.cluster.store.promote(chosen.clone()).await {
            Ok(()) => tracing::info!(node_ids = ?chosen, "learners promoted to voters"),
            Err(error) => tracing::debug!(node_ids = ?chosen, %error, "promotion failed; retrying"),
        }
    }

    /// Returns the learners that are ready for promotion: they joined in the voter role, respond in time, have kept up
    /// for a while, and serve the current revision.
    async fn ready_to_vote(
        &mut self,
        members: &[MemberInfo],
        admitted: &[Admitted],
        last_log_index: u64,
    ) -> Vec<MemberInfo> {
        let has_voter_role = |id| {
            admitted
                .iter()
                .any(|node| node.id == id && node.row.role == Role::Voter)
        };
        let now = Instant::now();
        self.caught_up_since
            .retain(|id, _| members.iter().any(|member| member.id == *id && !member.voter));
        let mut obstacle_since = std::mem::take(&mut self.obstacle_since);
        let mut ready = Vec::new();
        for learner in members
            .iter()
            .filter(|member| !member.voter && has_voter_role(member.id))
        {
            let obstacle = self.cluster.store.obstacle_to_vote(learner.id);
            if let Some(reason) = &obstacle {
                let since = obstacle_since.remove(&learner.id).unwrap_or(now);
                self.obstacle_since.insert(learner.id, since);
                if now.duration_since(since) >= OBSTACLE_REPORT_DELAY {
                    self.cluster.store.report_not_promoted(learner.id, reason.clone());
                }
            }
            let behind = learner
                .matched
                .map(|matched| last_log_index.saturating_sub(matched));
            if behind.is_none_or(|entries| entries > CAUGHT_UP_ENTRIES) {
                self.caught_up_since.remove(&learner.id);
                continue;
            }
            let since = *self.caught_up_since.entry(learner.id).or_insert(now);
            if obstacle.is_none()
                && now.duration_since(since) >= CAUGHT_UP_FOR
                && Members(&self.cluster).serves_everything(learner).await
            {
                ready.push(learner.clone());
            }
        }
        ready
    }

    /// Returns the voter that `new_member` replaces: either a voter with the same address, or a voter with the same
    /// name that has long been unresponsive.
    async fn replaced_by(
        &mut self,
        new_member: &MemberInfo,
        members: &[MemberInfo],
        admitted: &[Admitted],
    ) -> Option<u64> {
        let me = self.cluster.node_id();
        let mut others = members.iter().filter(|member| member.voter && member.id != me);
        // Only one process can have an address, and the new node responds there, so the old voter is gone.
        if let Some(old) = others.find(|old| old.address == new_member.address) {
            return Some(old.id);
        }
        let row = &admitted.iter().find(|node| node.id == new_member.id)?.row;
        if now_ms().saturating_sub(row.admitted_at_ms) > NEW_FOR_MS {
            return None;
        }
        let name_of = |id| {
            admitted
                .iter()
                .find(|node| node.id == id)
                .map(|node| &node.row.name)
        };
        let name = name_of(new_member.id)?;
        let is_namesake = |old: &&MemberInfo| old.id != new_member.id && name_of(old.id) == Some(name);
        let with_name: Vec<&MemberInfo> = members.iter().filter(is_namesake).collect();
        let mut namesakes = Vec::new();
        for old in with_name {
            let silent_for = if Members(&self.cluster).report_of(old).await.is_ok() {
                self.silent_since.remove(&old.id);
                None
            } else {
                let since = self.silent_since.entry(old.id).or_insert_with(Instant::now);
                Some(since.elapsed())
            };
            namesakes.push(Namesake {
                id: old.id,
                votes: old.voter,
                silent_for,
            });
        }
        lost_namesake(&namesakes)
    }

    /// Completes membership changes that a previous leader left unfinished. Does nothing while a change is in progress
    /// on this node.
    async fn complete_changes(&self) {
        let Ok(_turn) = self.cluster.changing_voters.try_lock() else {
            return;
        };
        if let Err(error) = Voters(&self.cluster).settle_change().await {
            return tracing::debug!(%error, "cannot end an interrupted change of the voters; retrying");
        }
        let mut voters = BTreeSet::new();
        for MemberInfo { id, voter, .. } in self.cluster.store.members() {
            let is_removed = read(&*self.cluster.store, |view| member_records::is_removed(view, id));
            if !is_removed.unwrap_or(false) {
                continue;
            }
            if voter {
                voters.insert(id);
            } else if let Err(error) = Members(&self.cluster).remove_member(id).await {
                tracing::debug!(node_id = id, %error, "cannot complete a removal; retrying");
            }
        }
        if !voters.is_empty()
            && let Err(error) = Voters(&self.cluster).remove_voters_with_tombstone(voters).await
        {
            tracing::debug!(%error, "cannot complete the removal of a voter; retrying");
        }
    }

    async fn check_membership(&mut self) {
        if let Some(reason) = self.cluster.store.withheld_vote() {
            troop_telemetry::background::retrying("this node withholds its vote", &reason);
        }
        let since = *self.no_leader_since.get_or_insert_with(Instant::now);
        if since.elapsed() < NO_LEADER_AFTER {
            return;
        }
        self.no_leader_since = Some(Instant::now());
        for member in self.cluster.store.members() {
            if let Err(status) = Members(&self.cluster).report_of(&member).await {
                self.cluster.check_refusal(&status);
            }
        }
    }
}

/// A member that has the same name as a new node.
struct Namesake {
    id: u64,
    votes: bool,
    /// How long the member has been unresponsive, or `None` if it responds.
    silent_for: Option<Duration>,
}

/// Returns the voter that a new node of the same name replaces, if all members with that name are lost. If one of them
/// still responds, several machines share the name (such as `localhost`), so the name does not identify the new node's
/// predecessor.
fn lost_namesake(namesakes: &[Namesake]) -> Option<u64> {
    let is_lost = |old: &Namesake| old.silent_for.is_some_and(|time| time >= SILENT_FOR);
    let voter = namesakes.iter().find(|old| old.votes)?;
    namesakes.iter().all(is_lost).then_some(voter.id)
}

/// Returns how many learners to promote: the most that result in an odd number of voters. An even number tolerates no
/// more failures than the odd number below it, and two voters tolerate none.
fn promotable(voters: usize, learners: usize) -> usize {
    let most = (voters + learners).min(VOTERS_MAX);
    let odd = most - usize::from(most.is_multiple_of(2));
    odd.saturating_sub(voters)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_another_responding_node_has_replaces_no_voter() {
        let namesake = |id, votes, silent_for| Namesake {
            id,
            votes,
            silent_for,
        };
        let (short, long) = (Some(SILENT_FOR / 2), Some(SILENT_FOR));
        assert_eq!(lost_namesake(&[namesake(1, true, short)]), None);
        assert_eq!(lost_namesake(&[namesake(1, true, long)]), Some(1));
        // The learner is an earlier replacement that was also lost.
        let learner = namesake(2, false, long);
        assert_eq!(lost_namesake(&[namesake(1, true, long), learner]), Some(1));
        // Another member with the same name responds, or has only been silent briefly.
        for other in [None, short] {
            let other = namesake(3, true, other);
            assert_eq!(lost_namesake(&[namesake(1, true, long), other]), None);
        }
    }

    #[test]
    fn learners_become_voters_only_if_that_raises_fault_tolerance() {
        for (voters, learners, promoted) in [
            (1, 0, 0),
            (1, 1, 0),
            (1, 2, 2),
            (1, 3, 2),
            (2, 0, 0),
            (2, 1, 1),
            (3, 1, 0),
            (3, 2, 2),
            (4, 1, 1),
            (7, 2, 0),
        ] {
            assert_eq!(promotable(voters, learners), promoted, "{voters} {learners}");
        }
    }
}
