//! A node's measurements of its disk, its links to other members, and commit progress. Reading them needs neither the
//! disk nor Raft's core, so it works even while those hang. Each direction of a link is measured by the calling node.

use crate::{disk::watchdog::DiskTimes, recent_times::RecentTimes, timing::Timing};
use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

/// A member counts as unresponsive when it has not replied for this long plus two round trips. That is three missed
/// pings in a row.
pub(crate) const SILENT_AFTER: Duration = Duration::from_secs(2);
/// How long the reason for not promoting a learner stays valid. The leader repeats it with each ping.
const NOTICE_VALID: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observations {
    pub timing: Timing,
    pub disk: DiskTimes,
    pub commit: CommitProgress,
    /// The observations of all other members, ordered by id. The list is empty on an edge.
    pub members: Vec<MemberObservation>,
    /// If this node is a learner that is waiting for promotion, the reason why the leader does not promote it.
    pub not_promoted: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberObservation {
    pub id: u64,
    /// The typical round trip of a ping, or `None` if the member does not respond.
    pub round_trip: Option<Duration>,
    /// Whether the member has recently replied to a call from this node.
    pub answers: bool,
    /// The time since the member's last reply, or since it became known if it has never replied.
    pub silent_for: Duration,
    /// The time since the member last replied within the round-trip limit for voters.
    pub late_for: Duration,
    /// The disk latency that the member reports. `None` if it does not respond.
    pub disk: Option<DiskTimes>,
    /// The members that this member can call, with their round trips. `None` if it does not respond.
    pub reaches: Option<BTreeMap<u64, Duration>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CommitProgress {
    pub committed_index: u64,
    /// The number of entries in this node's log after the commit index.
    pub uncommitted: u64,
    /// How long uncommitted entries have been waiting without the commit index advancing. It is zero if there are none.
    pub stalled_for: Duration,
}

/// The measurements that a member sends in its reply to a ping.
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    pub(crate) disk: DiskTimes,
    pub(crate) reaches: BTreeMap<u64, Duration>,
}

/// The network delay between the voters, from which a node derives its Raft timeouts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Delay {
    pub(crate) usual: Duration,
    /// The delay from which the election timeout and the leader lease are derived.
    pub(crate) of_elections: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Measurements(Mutex<Measured>);

#[derive(Debug, Default)]
struct Measured {
    members: BTreeMap<u64, Pinged>,
    delay: Delay,
    /// The commit index, and since when later entries have been waiting to be committed.
    waiting: Option<(u64, Instant)>,
    /// The reasons why learners are not promoted, by learner id. The leader stores the reasons that it sends, and a
    /// learner stores the reason that it received.
    not_promoted: BTreeMap<u64, (String, Instant)>,
}

#[derive(Debug)]
struct Pinged {
    round_trips: RecentTimes,
    /// The time of the member's last reply, or the time it became known if it has never replied.
    heard_at: Instant,
    in_time_at: Instant,
    report: Option<Report>,
}

impl Measurements {
    /// Sets the members to measure, and drops the measurements of all others.
    pub(crate) fn set_members(&self, ids: &[u64]) {
        let mut measured = self.lock();
        measured.members.retain(|id, _| ids.contains(id));
        for id in ids {
            measured.members.entry(*id).or_insert_with(|| Pinged {
                round_trips: RecentTimes::default(),
                heard_at: Instant::now(),
                in_time_at: Instant::now(),
                report: None,
            });
        }
    }

    pub(crate) fn record_reply(
        &self,
        id: u64,
        round_trip: Duration,
        round_trip_max: Duration,
        report: Report,
    ) {
        if let Some(member) = self.lock().members.get_mut(&id) {
            member.round_trips.record(round_trip);
            member.heard_at = Instant::now();
            if round_trip <= round_trip_max {
                member.in_time_at = member.heard_at;
            }
            member.report = Some(report);
        }
    }

    pub(crate) fn members(&self) -> Vec<MemberObservation> {
        let observe = |(id, member): (&u64, &Pinged)| {
            let silent_for = member.heard_at.elapsed();
            let usual = member.round_trips.usual();
            let round_trip = usual.filter(|usual| silent_for < SILENT_AFTER + *usual * 2);
            let report = member.report.as_ref().filter(|_| round_trip.is_some());
            MemberObservation {
                id: *id,
                round_trip,
                answers: round_trip.is_some(),
                silent_for,
                late_for: member.in_time_at.elapsed(),
                disk: report.map(|report| report.disk),
                reaches: report.map(|report| report.reaches.clone()),
            }
        };
        self.lock().members.iter().map(observe).collect()
    }

    /// Returns the typical round trip to a member as of its last replies, even if it no longer responds.
    pub(crate) fn last_round_trip(&self, id: u64) -> Option<Duration> {
        self.lock().members.get(&id)?.round_trips.usual()
    }

    /// Returns the network delay from which the Raft timeouts are derived.
    pub(crate) fn delay(&self) -> Delay {
        self.lock().delay
    }

    pub(crate) fn set_delay(&self, delay: Delay) {
        self.lock().delay = delay;
    }

    /// Records the log position and returns the commit progress. Call it often, because a stall is timed from the first
    /// call that sees it.
    pub(crate) fn commit_progress(&self, committed_index: u64, last_index: u64) -> CommitProgress {
        let uncommitted = last_index.saturating_sub(committed_index);
        let mut measured = self.lock();
        let unchanged = measured.waiting.filter(|(index, _)| *index == committed_index);
        measured.waiting = (uncommitted > 0).then(|| unchanged.unwrap_or((committed_index, Instant::now())));
        CommitProgress {
            committed_index,
            uncommitted,
            stalled_for: measured
                .waiting
                .map(|(_, since)| since.elapsed())
                .unwrap_or_default(),
        }
    }

    pub(crate) fn not_promoted(&self, id: u64) -> Option<String> {
        let mut measured = self.lock();
        measured
            .not_promoted
            .retain(|_, (_, at)| at.elapsed() < NOTICE_VALID);
        measured.not_promoted.get(&id).map(|(reason, _)| reason.clone())
    }

    pub(crate) fn set_not_promoted(&self, id: u64, reason: String) {
        self.lock().not_promoted.insert(id, (reason, Instant::now()));
    }

    fn lock(&self) -> MutexGuard<'_, Measured> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the network delay that a node's timeouts must allow for. `delays` are those to the other responding voters,
/// excluding the leader, and `needed` of them complete a majority.
///
/// A follower only has to hear the leader, and to reach a majority without it. So one distant voter does not slow down
/// the failover of the others. A leader can afford to wait for all voters.
///
/// If the leader `is_too_far`, it is about to step down, and its handover message may not arrive. The election delay
/// then ignores the leader, provided that there is a majority without it.
pub(crate) fn delay_to_allow(
    mut delays: Vec<Duration>,
    needed: usize,
    to_leader: Option<Duration>,
    is_too_far: bool,
) -> Delay {
    delays.sort_unstable();
    delays.truncate(needed);
    let to_majority = delays.last().copied();
    let usual = to_majority.max(to_leader).unwrap_or_default();
    let without_leader = to_majority.filter(|_| is_too_far && delays.len() == needed);
    Delay {
        usual,
        of_elections: without_leader.unwrap_or(usual),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_is_that_to_the_leader_or_to_the_nearest_majority_without_it() {
        for (delays, needed, to_leader, expected) in [
            (vec![], 0, None, 0),
            (vec![300, 1, 2], 2, Some(1), 2),
            (vec![300, 1, 2], 2, Some(200), 200),
            (vec![300, 1], 2, Some(1), 300),
            (vec![40], 2, None, 40),
        ] {
            let delays = delays.into_iter().map(Duration::from_millis).collect();
            let found = delay_to_allow(delays, needed, to_leader.map(Duration::from_millis), false);
            assert_eq!(
                [found.usual, found.of_elections],
                [Duration::from_millis(expected); 2]
            );
        }
    }

    #[test]
    fn elections_do_not_wait_for_a_leader_that_is_too_far_if_a_majority_can_do_without_it() {
        let (near, far) = (Duration::from_millis(40), Duration::from_millis(1_500));
        for (delays, expected) in [
            (vec![near, near, far], near),
            (vec![near, far], far),
            (vec![near], far),
        ] {
            let found = delay_to_allow(delays, 2, Some(far), true);
            assert_eq!((found.usual, found.of_elections), (far, expected));
        }
    }

    #[test]
    fn a_stall_lasts_until_an_entry_is_committed() {
        let measurements = Measurements::default();
        let long_ago = Instant::now() - Duration::from_secs(10);
        let is_stalled = |committed, last| {
            measurements.lock().waiting = Some((5, long_ago));
            measurements.commit_progress(committed, last).stalled_for >= Duration::from_secs(10)
        };
        assert_eq!(
            [is_stalled(5, 9), is_stalled(6, 9), is_stalled(5, 5)],
            [true, false, false]
        );
    }

    #[test]
    fn a_member_is_late_since_its_last_answer_in_time() {
        let measurements = Measurements::default();
        measurements.set_members(&[2]);
        let (limit, minute) = (Duration::from_secs(1), Duration::from_secs(60));
        measurements.lock().members.get_mut(&2).unwrap().in_time_at -= minute;
        measurements.record_reply(2, limit * 2, limit, Report::default());
        assert!(measurements.members()[0].late_for >= minute);
        measurements.record_reply(2, limit, limit, Report::default());
        assert!(measurements.members()[0].late_for < minute);
    }

    #[test]
    fn a_member_answers_from_its_first_reply_until_it_is_silent() {
        let measurements = Measurements::default();
        measurements.set_members(&[2]);
        assert!(!measurements.members()[0].answers);
        let round_trip = Duration::from_secs(5);
        measurements.record_reply(2, round_trip, Duration::MAX, Report::default());
        assert_eq!(measurements.members()[0].round_trip, Some(round_trip));
        measurements.lock().members.get_mut(&2).unwrap().heard_at -= SILENT_AFTER + round_trip * 2;
        assert_eq!(measurements.members()[0].round_trip, None);
        assert_eq!(measurements.last_round_trip(2), Some(round_trip));
    }
}
