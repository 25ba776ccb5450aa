//! Decides from measured latencies which members are fit to lead or to vote. Each direction of a link is evaluated
//! separately.

use crate::{
    member_info::MemberInfo,
    observations::{MemberObservation, Observations, SILENT_AFTER},
};
use std::{cmp::Reverse, time::Duration};

/// Returns the best voter to take over from `leader`. It must have a working disk and all entries up to `matched_min`,
/// and fast links in both directions to a majority that does not include the leader.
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
    let calls = |from: &MemberObservation, to: u64| {
        let time = from.reaches.as_ref().and_then(|reaches| reaches.get(&to));
        let is_near = |time: &Duration| *time <= observations.timing.round_trip_max;
        from.id == to || time.is_some_and(is_near)
    };
    let has_majority = |seen: &MemberObservation| {
        let near = others
            .iter()
            .filter(|(_, other)| calls(seen, other.id) && calls(other, seen.id));
        near.count() > voters.len() / 2
    };
    let fit = others.iter().filter(|(_, seen)| has_majority(seen));
    let best = fit.max_by_key(|(voter, seen)| (voter.matched, Reverse(seen.round_trip)));
    best.map(|(voter, _)| voter.id)
}

/// Whether the leader lacks a majority of voters that have a fast link to it and can call it. Writes through the other
/// nodes then fail.
pub(crate) fn is_out_of_reach(leader: u64, voters: &[MemberInfo], observations: &Observations) -> bool {
    let near = voters
        .iter()
        .filter_map(|voter| find(observations, voter.id))
        .filter(|seen| {
            let is_near = seen
                .round_trip
                .is_some_and(|time| time <= observations.timing.round_trip_max);
            // Also check for overdue pings, because the typical round trip reflects a slowdown only after two slow
            // pings have completed.
            is_near
                && seen.late_for < SILENT_AFTER
                && seen
                    .reaches
                    .as_ref()
                    .is_some_and(|reaches| reaches.contains_key(&leader))
        });
    near.count() < voters.len() / 2
}

/// Returns why learner `id` should not be promoted, or `None` if it is fit to vote. Links to voters that the leader
/// cannot reach are ignored, because the learner may be about to replace such a voter.
pub(crate) fn obstacle_to_vote(
    id: u64,
    leader: u64,
    voters: &[MemberInfo],
    observations: &Observations,
) -> Option<String> {
    let Some((learner, round_trip)) = find(observations, id).and_then(|seen| Some((seen, seen.round_trip?)))
    else {
        return Some(format!(
            "node {id} does not answer the leader in time: check its advertise address and its link"
        ));
    };
    let disk = learner.disk.unwrap_or_default();
    if disk.hangs() {
        return Some(format!("the disk of node {id} hangs"));
    }
    let (sync, limit) = (disk.sync.unwrap_or_default(), observations.timing.round_trip_max);
    let check = |from: u64, to: u64, round_trip: Option<&Duration>| match round_trip {
        None => Some(format!(
            "node {from} cannot call node {to}: open the peer port in both directions"
        )),
        Some(time) if *time + sync > limit => Some(format!(
            "a call from node {from} to node {to} takes {} ms and a sync on node {id} takes {} ms, but a voter must answer within {} ms: \
             move it closer, or let it join as a learner or an edge",
            time.as_millis(),
            sync.as_millis(),
            limit.as_millis()
        )),
        Some(_) => None,
    };
    let from = |seen: &MemberObservation, to| check(seen.id, to, seen.reaches.as_ref()?.get(&to));
    let others = voters.iter().filter_map(|voter| find(observations, voter.id));
    let mut others = others.filter(|voter| voter.answers && voter.id != id);
    check(leader, id, Some(&round_trip))
        .or_else(|| from(learner, leader))
        .or_else(|| others.find_map(|voter| from(learner, voter.id).or_else(|| from(voter, id))))
}

fn find(observations: &Observations, id: u64) -> Option<&MemberObservation> {
    observations.members.iter().find(|member| member.id == id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CommitProgress, DiskTimes, PinnedTiming, Timing};

    const NEAR: Duration = Duration::from_millis(1);
    const FAR: Duration = Duration::from_millis(1_200);

    /// Returns the voters 1 to 3, of which node 3 has the longest log.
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

    /// Returns node 1's observations of nodes 2, 3 and 4. They all reach each other, unless `change` alters that.
    fn seen(change: impl FnOnce(&mut [MemberObservation])) -> Observations {
        let member = |id| MemberObservation {
            id,
            round_trip: Some(NEAR),
            answers: true,
            silent_for: Duration::ZERO,
            late_for: Duration::ZERO,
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
        assert_eq!(of(|members| cut(&mut members[1], 2)), None);
        assert_eq!(of(|members| members[0].answers = false), None);
        assert_eq!(of(|members| hang(&mut members[0])), None);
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
        assert!(of(|members| members
            .iter_mut()
            .for_each(|member| member.late_for = SILENT_AFTER)));
    }

    #[test]
    fn a_learner_gets_a_vote_if_it_and_the_voters_reach_each_other_in_time() {
        let check = |change: fn(&mut [MemberObservation]), words: Option<&str>| {
            let found = obstacle_to_vote(4, 1, &voters(), &seen(change));
            assert_eq!(found.is_some(), words.is_some(), "{found:?}");
            assert!(
                found
                    .iter()
                    .zip(words)
                    .all(|(found, words)| found.contains(words)),
                "{found:?}"
            );
        };
        check(|_| {}, None);
        check(|members| members[2].round_trip = None, Some("does not answer"));
        check(|members| members[2].round_trip = Some(FAR), Some("takes 1200 ms"));
        check(
            |members| members[2].disk.as_mut().unwrap().sync = Some(FAR),
            Some("node 4 takes 1200 ms"),
        );
        check(|members| hang(&mut members[2]), Some("disk of node 4 hangs"));
        check(
            |members| cut(&mut members[2], 1),
            Some("node 4 cannot call node 1"),
        );
        check(
            |members| cut(&mut members[2], 3),
            Some("node 4 cannot call node 3"),
        );
        check(
            |members| cut(&mut members[0], 4),
            Some("node 2 cannot call node 4"),
        );
        // One voter is down, and the learner has no link to it.
        check(
            |members| {
                members[1].answers = false;
                cut(&mut members[2], 3);
            },
            None,
        );
    }
}
