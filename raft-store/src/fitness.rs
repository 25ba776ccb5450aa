//! Which members are fit to lead, by what has been measured. A link counts in each direction by itself. A member
//! of an older version reports nothing, and only the way to it is judged.

use crate::{
    member_info::MemberInfo,
    observations::{MemberObservation, Observations},
};
use std::cmp::Reverse;

/// The voter that could best lead without `leader`: it has a working disk and all entries up to `matched_min`, and is
/// near a majority that does not include the leader.
pub(crate) fn successor(
    leader: u64,
    voters: &[MemberInfo],
    matched_min: u64,
    observations: &Observations,
) -> Option<u64> {
    let others = voters.iter().filter_map(|voter| {
        let seen = find(observations, voter.id).filter(|seen| seen.answers)?;
        let works = !seen.disk.is_some_and(|disk| disk.hangs()) && voter.matched >= Some(matched_min);
        (voter.id != leader && works).then_some((voter, seen))
    });
    let others: Vec<(&MemberInfo, &MemberObservation)> = others.collect();
    let has_majority = |seen: &MemberObservation| {
        let near = others.iter().filter(|(other, _)| {
            let Some(reaches) = &seen.reaches else { return true };
            let round_trip = reaches.get(&other.id);
            other.id == seen.id || round_trip.is_some_and(|time| *time <= observations.timing.round_trip_max)
        });
        near.count() > voters.len() / 2
    };
    let fit = others.iter().filter(|(_, seen)| has_majority(seen));
    let best = fit.max_by_key(|(voter, seen)| (voter.matched, Reverse(seen.round_trip)));
    best.map(|(voter, _)| voter.id)
}

/// Whether no majority is near the leader and can call it. Writes through the others then fail.
pub(crate) fn is_out_of_reach(leader: u64, voters: &[MemberInfo], observations: &Observations) -> bool {
    let near = voters
        .iter()
        .filter_map(|voter| find(observations, voter.id))
        .filter(|seen| {
            let is_near = seen
                .round_trip
                .is_some_and(|time| time <= observations.timing.round_trip_max);
            is_near
                && seen
                    .reaches
                    .as_ref()
                    .is_none_or(|reaches| reaches.contains_key(&leader))
        });
    near.count() < voters.len() / 2
}

fn find(observations: &Observations, id: u64) -> Option<&MemberObservation> {
    observations.members.iter().find(|member| member.id == id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CommitProgress, DiskTimes, PinnedTiming, Timing};
    use std::time::Duration;

    const NEAR: Duration = Duration::from_millis(1);
    const FAR: Duration = Duration::from_millis(1_200);

    /// Voters 1 to 3. Node 3 has the longer log.
    fn voters() -> Vec<MemberInfo> {
        let voter = |id| MemberInfo {
            id,
            address: String::new(),
            voter: true,
            is_changing: false,
            matched: Some(id),
        };
        (1..=3).map(voter).collect()
    }

    /// What node 1 sees of nodes 2, 3 and 4, which all reach each other, after a change.
    fn seen(change: impl FnOnce(&mut [MemberObservation])) -> Observations {
        let member = |id| MemberObservation {
            id,
            round_trip: Some(NEAR),
            answers: true,
            silent_for: Duration::ZERO,
            disk: Some(DiskTimes::default()),
            reaches: Some(
                (1..=4)
                    .filter(|other| *other != id)
                    .map(|other| (other, NEAR))
                    .collect(),
            ),
        };
        let mut members: Vec<MemberObservation> = (2..=4).map(member).collect();
        change(&mut members);
        Observations {
            timing: Timing::of(Duration::ZERO, PinnedTiming::default()),
            disk: DiskTimes::default(),
            commit: CommitProgress::default(),
            members,
            not_promoted: None,
        }
    }

    fn cut(member: &mut MemberObservation, from: u64) {
        member.reaches.as_mut().unwrap().remove(&from);
    }

    fn hang(member: &mut MemberObservation) {
        member.disk.as_mut().unwrap().pending_for = Duration::from_secs(60);
    }

    #[test]
    fn a_successor_has_a_majority_without_the_leader() {
        let of = |change: fn(&mut [MemberObservation])| successor(1, &voters(), 0, &seen(change));
        assert_eq!(of(|_| {}), Some(3));
        assert_eq!(of(|members| cut(&mut members[1], 2)), Some(2));
        assert_eq!(of(|members| members[0].answers = false), None);
        assert_eq!(of(|members| hang(&mut members[0])), None);
        assert_eq!(of(|members| members[1].reaches = None), Some(3));
        assert_eq!(successor(1, &voters(), 3, &seen(|_| {})), None);
    }

    #[test]
    fn a_leader_is_in_reach_while_a_majority_is_near_and_can_call_it() {
        let of = |change: fn(&mut [MemberObservation])| is_out_of_reach(1, &voters(), &seen(change));
        assert!(!of(|members| cut(&mut members[0], 1)));
        assert!(of(|members| members.iter_mut().for_each(|member| cut(member, 1))));
        assert!(of(|members| members
            .iter_mut()
            .for_each(|member| member.round_trip = Some(FAR))));
        assert!(!of(|members| members
            .iter_mut()
            .for_each(|member| member.reaches = None)));
    }
}
