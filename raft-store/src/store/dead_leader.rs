//! Replaces a leader whose process has ended, without waiting for its lease.
//!
//! Such a leader is silent, and its port refuses connections. A voter that sees both gives up the lease and asks
//! for votes. Others grant them only if they have given it up too, so a leader that a majority can reach stays.

use super::{RaftStore, measuring::running};
use crate::types::Vote;
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// Pause between two checks of a silent leader. A process that is ending accepts connections for a moment.
const CHECK_PAUSE: Duration = Duration::from_millis(50);
/// The voters ask for votes one after the other, with this pause, so that they do not compete: time for two round
/// trips and a sync between neighbours. Longer round trips are added.
const TURN: Duration = Duration::from_millis(50);

impl RaftStore {
    /// Watches the leader until Raft stops.
    pub(super) fn replace_dead_leaders(self: &Arc<Self>) {
        let watching = Arc::downgrade(self);
        tokio::spawn(async move {
            while let Some(store) = running(&watching) {
                let Some(pause) = store.check_leader().await else {
                    return;
                };
                drop(store);
                sleep(pause).await;
            }
        });
    }

    /// Silence after which the port of the leader is checked: a heartbeat is missing.
    fn missed_heartbeat(&self) -> Duration {
        self.timing().heartbeat * 2
    }

    /// Returns the pause until the next check; none once Raft has stopped.
    async fn check_leader(&self) -> Option<Duration> {
        let (status, silence_max) = (self.status(), self.missed_heartbeat());
        // Only followers vote. After a longer silence the status names no leader, and timers start the election.
        let Some(leader) = status.leader.filter(|_| status.role == "follower") else {
            return Some(silence_max);
        };
        let left = silence_max.saturating_sub(self.leader_contact.silence().unwrap_or_default());
        if !left.is_zero() {
            return Some(left);
        }
        let vote = self.vote_now().await.ok()?;
        let is_its_vote = vote.is_committed() && vote.leader_id().node_id == leader;
        if is_its_vote
            && !self.leader_contact.is_given_up()
            && let Some(address) = self.address_of(leader)
            && timeout(silence_max, self.network.is_refused(leader, &address)).await == Ok(true)
        {
            self.replace_leader(leader, vote).await?;
        }
        Some(CHECK_PAUSE)
    }

    /// Ends the lease on this node, and asks for votes unless another voter was faster.
    async fn replace_leader(&self, leader: u64, vote: Vote) -> Option<()> {
        tracing::info!(
            node_id = leader,
            "the leader is silent and its port refuses connections; electing another leader"
        );
        self.end_lease_of(&vote);
        let mut voters = self.members();
        voters.retain(|member| member.voter && member.id != leader);
        let earlier = voters.iter().filter(|member| member.id < self.node_id()).count();
        let turn = TURN.max(self.measurements.delay().usual.min(self.timing().heartbeat) * 2);
        sleep(TURN + turn * earlier as u32).await;
        if self.leader_contact.is_given_up() && self.vote_now().await.ok()? == vote {
            self.campaign(vote.leader_id.term).await;
        }
        Some(())
    }
}
