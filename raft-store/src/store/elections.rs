//! The election timer and the leader lease, which decide when this node asks for votes and when it refuses them. Their
//! durations adapt to the network. Both only delay what Raft's rules allow; openraft still grants and stores the votes.

use super::{RaftStore, is_followed, measuring::running};
use crate::{
    timing::Timing,
    types::{LogId, NO_NODE, Types, Vote},
};
use openraft::{
    ServerState,
    async_runtime::WatchReceiver,
    raft::{TransferLeaderRequest, VoteRequest, VoteResponse},
};
use std::{
    fmt::Display,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::time::sleep;
use tonic::Status;

/// The longest pause between two checks of the election timer. A new vote or the end of a lease is noticed at most this
/// much later.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Each consecutive election without a winner gets one more election timeout to finish, up to this many. An election
/// may need disk syncs that are slower than any measured so far.
const TIMEOUTS_MAX: u32 = 4;

impl RaftStore {
    /// Asks for votes whenever the leader is silent for too long, until Raft stops.
    pub(super) fn time_elections(self: &Arc<Self>) {
        let weak = Arc::downgrade(self);
        let mut timer = Timer::new(Instant::now(), &self.election_timing());
        tokio::spawn(async move {
            while let Some(store) = running(&weak) {
                let view = store.view();
                let left = timer.left(&view, &store.election_timing(), Instant::now());
                if left.is_zero() {
                    store.campaign(view.vote.leader_id.term).await;
                    timer.campaigned(Instant::now(), &store.election_timing());
                }
                drop(store);
                sleep(left.min(POLL_INTERVAL)).await;
            }
        });
    }

    fn view(&self) -> View {
        let disk = self.disk_times();
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let voters = || metrics.membership_config.membership().voter_ids();
        // Include the last committed membership, because a voter whose removal is not yet committed may be the only one
        // whose log can win.
        let former = metrics.committed_membership_config.membership().voter_ids();
        let votes = voters().chain(former).any(|id| id == metrics.id);
        View {
            vote: metrics.vote,
            leads: metrics.state == ServerState::Leader,
            may_campaign: votes && !disk.hangs(),
            is_alone: voters().eq([metrics.id]) && metrics.state != ServerState::Candidate,
            silence: self.leader_silence(),
            is_given_up: self.leader_contact.is_given_up(),
        }
    }

    /// Returns how long the leader has been silent, not counting the time that this node's disk has been busy. The
    /// leader sends its next heartbeat only after this node has replied to the last one, and that reply may wait for
    /// the disk.
    fn leader_silence(&self) -> Option<Duration> {
        let silence = self.leader_contact.silence()?;
        Some(silence.saturating_sub(self.disk_times().pending_for))
    }

    /// Asks the voters whether they would vote for this node, and starts an election if a majority would. Does nothing
    /// if an election has begun since `term`.
    pub(super) async fn campaign(&self, term: u64) {
        let vote = self.vote_now().await.ok();
        let Some(vote) = vote.filter(|vote| vote.leader_id.term == term) else {
            return;
        };
        // A candidate votes for itself, so it must not campaign if its own log may lack committed entries.
        if self
            .log
            .last_log_id()
            .is_ok_and(|last| self.lacks_committed(last))
        {
            return;
        }
        // openraft's lease is longer than troop's, and openraft ends it early only for a leadership transfer. So
        // simulate a transfer to a nonexistent node. Errors mean that Raft has stopped.
        let transfer = TransferLeaderRequest::<Types>::new(vote, NO_NODE, None);
        let _ = self.raft().handle_transfer_leader(transfer).await;
        let _ = self.raft().trigger().elect(true).await;
    }

    /// Whether the leader lease is valid on this node: it is the leader and a majority has recently responded, or it is
    /// a follower that has recently heard from the leader.
    pub(super) fn holds_lease(&self) -> bool {
        let (lease, leader) = (self.election_timing().lease(), self.known_leader());
        if leader == Some(self.node_id()) {
            return is_followed(&self.raft().metrics().borrow_watched(), lease);
        }
        let has_leader = self.raft().metrics().borrow_watched().current_leader.is_some();
        let is_heard = self.leader_silence().is_some_and(|silence| silence < lease);
        has_leader && is_heard && !self.leader_contact.is_given_up()
    }

    /// Ends the lease on this node if `vote` is that of the current leader, which is handing over or stepping down.
    pub(crate) fn end_lease_of(&self, vote: &Vote) {
        if self.raft().metrics().borrow_watched().vote == *vote {
            self.leader_contact.give_up();
        }
    }

    pub(crate) async fn handle_vote(
        &self,
        request: VoteRequest<Types>,
        is_transfer: bool,
    ) -> Result<VoteResponse<Types>, Status> {
        if (!is_transfer && self.holds_lease()) || self.lacks_committed(request.last_log_id) {
            return self.vote_refusal().await;
        }
        self.check_disk()?;
        // Present the request as a leadership transfer from the current vote. That makes openraft skip its own lease
        // check, and nothing else.
        let request = VoteRequest {
            leadership_transfer_from: Some(self.vote_now().await.map_err(unavailable)?),
            ..request
        };
        self.raft().vote(request).await.map_err(unavailable)
    }

    /// Handles a pre-vote request by the same rules as a vote. It changes no state, so openraft is not involved.
    pub(crate) async fn handle_pre_vote(
        &self,
        request: VoteRequest<Types>,
    ) -> Result<VoteResponse<Types>, Status> {
        let mut response = self.vote_refusal().await?;
        let is_current = request.last_log_id >= response.last_log_id && request.vote >= response.vote;
        response.vote_granted =
            is_current && !self.holds_lease() && !self.lacks_committed(request.last_log_id);
        Ok(response)
    }

    /// Records that a leader has reported this entry as committed.
    pub(crate) fn record_committed(&self, committed: Option<LogId>) {
        self.leader_contact.record_committed(committed);
    }

    /// Whether a log that ends at `last` may lack a committed entry. Raft's own rule compares only with this node's
    /// log, which is too short if the node was restored from an old image or copy.
    fn lacks_committed(&self, last: Option<LogId>) -> bool {
        last < self.leader_contact.committed() || !self.demand.borrow().is_met_by(last)
    }

    /// Builds a response that refuses the vote, with this node's current vote and last log id.
    async fn vote_refusal(&self) -> Result<VoteResponse<Types>, Status> {
        self.check_disk()?;
        let vote = self.vote_now().await.map_err(unavailable)?;
        let last_log_id = self.log.last_log_id().map_err(unavailable)?;
        Ok(VoteResponse::new(vote, last_log_id, false))
    }

    /// Fails if the disk hangs, because a node that cannot store a vote must not promise one.
    fn check_disk(&self) -> Result<(), Status> {
        if self.disk_times().hangs() {
            return Err(unavailable("its disk hangs"));
        }
        Ok(())
    }
}

fn unavailable(reason: impl Display) -> Status {
    Status::unavailable(format!("this node cannot vote: {reason}"))
}

/// The state of this node that the election timer needs.
#[derive(Clone, Copy, Debug)]
struct View {
    vote: Vote,
    leads: bool,
    may_campaign: bool,
    /// Whether this node is the only voter and is not already a candidate.
    is_alone: bool,
    silence: Option<Duration>,
    is_given_up: bool,
}

struct Timer {
    /// This node's vote at the timer's last check.
    vote: Option<Vote>,
    /// The number of elections since there last was a leader.
    elections: u32,
    /// A random fraction that sets the jitter of the election timeout. It is drawn again after each campaign.
    share: f64,
    not_before: Instant,
    /// Whether this node has neither led nor seen an election since it started.
    is_new: bool,
}

impl Timer {
    /// Creates the timer of a node that has just started. It first waits, to give an existing leader time to call.
    fn new(now: Instant, timing: &Timing) -> Timer {
        let share = rand::random();
        Timer {
            vote: None,
            elections: 0,
            share,
            not_before: now + timing.campaign_wait(share),
            is_new: true,
        }
    }

    /// Returns the time until this node's next campaign, or zero if one is due.
    fn left(&mut self, view: &View, timing: &Timing, now: Instant) -> Duration {
        let wait = timing.campaign_wait(self.share);
        let former = self.vote.replace(view.vote);
        // Ignore a change from term 0, because Raft's first metrics after a start are empty.
        let has_voted = former.is_some_and(|former| former != view.vote && former.leader_id.term > 0);
        if view.leads {
            // If this node steps down, the other voters get the first chance to campaign.
            (self.elections, self.is_new) = (0, false);
            self.not_before = now + timing.election_timeout * 2;
        } else if has_voted && view.vote.is_committed() {
            self.elections = 0;
            self.not_before = now + wait;
        } else if has_voted && view.vote.leader_id.node_id != NO_NODE {
            self.elections = TIMEOUTS_MAX.min(self.elections + 1);
            self.is_new = false;
            self.not_before = now + timing.lease() + wait + timing.election_timeout * (self.elections - 1);
        }
        if view.leads || !view.may_campaign {
            return Duration::MAX;
        }
        if view.is_alone && self.is_new {
            return Duration::ZERO;
        }
        let lease = if view.is_given_up {
            Duration::ZERO
        } else {
            timing.lease()
        };
        let for_leader = view.silence.map(|silence| (lease + wait).saturating_sub(silence));
        for_leader
            .unwrap_or_default()
            .max(self.not_before.saturating_duration_since(now))
    }

    fn campaigned(&mut self, now: Instant, timing: &Timing) {
        self.share = rand::random();
        self.is_new = false;
        self.not_before = now + timing.campaign_wait(self.share);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timing::PinnedTiming;

    /// A follower of node 1 that has just heard from it.
    fn follower() -> View {
        View {
            vote: Vote::new_committed(1, 1),
            leads: false,
            may_campaign: true,
            is_alone: false,
            silence: Some(Duration::ZERO),
            is_given_up: false,
        }
    }

    /// Feeds `views` to a new timer, all at ten seconds after its start, and returns the milliseconds until the
    /// campaign.
    fn left_after(delay_ms: u64, views: &[View]) -> u128 {
        let timing = Timing::of(Duration::from_millis(delay_ms), PinnedTiming::default());
        let start = Instant::now();
        let mut timer = Timer::new(start, &timing);
        timer.share = 0.0;
        let now = start + Duration::from_secs(10);
        let lefts: Vec<Duration> = views.iter().map(|view| timer.left(view, &timing, now)).collect();
        lefts.last().map_or(0, |left| {
            left.saturating_add(Duration::from_micros(1)).as_millis()
        })
    }

    #[test]
    fn a_follower_waits_for_the_election_timeout_or_less_without_the_lease() {
        assert_eq!(left_after(0, &[follower()]), 1_100);
        assert_eq!(left_after(300, &[follower()]), 2_100);
        let given_up = View {
            is_given_up: true,
            ..follower()
        };
        assert_eq!(left_after(0, &[given_up]), 400);
    }

    #[test]
    fn each_election_without_a_winner_gets_more_time() {
        let voted = |term| View {
            vote: Vote::new(term, 2),
            silence: Some(Duration::from_secs(5)),
            ..follower()
        };
        let views: Vec<View> = (1..=7).map(voted).collect();
        let lefts = [1, 2, 3, 7].map(|count| left_after(0, &views[..count]));
        assert_eq!(lefts, [0, 1_100, 2_200, 4_400]);
    }

    #[test]
    fn a_leader_that_has_stepped_down_campaigns_after_the_others() {
        let leader = View {
            leads: true,
            ..follower()
        };
        let stepped_down = View {
            vote: Vote::new(2, NO_NODE),
            silence: None,
            ..follower()
        };
        assert_eq!(left_after(0, &[leader, stepped_down]), 2_200);
    }
}
