//! A fault that lasts is named by the verdict within the deadline, with its node, and stays named. When there is no
//! fault, none is named.
//!
//! Members of a connected majority must name the faults of others. Every member must name its own hanging disk, and
//! that it has no quorum.

use super::evidence::{Checked, Truth, is_lasting, seconds};
use crate::{
    conditions::{Conditions, NodeCondition, Phase, Role, Trouble},
    history::Nanos,
};
use std::time::Duration;

pub const CHECK: &str = "named";
/// The verdict calls a link slow from 500 ms on.
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(600);

const UNREACHABLE: &str = "member_unreachable";
const LINK_DOWN: &str = "link_down";
const DETACHED: &str = "edge_detached";
const HANGING: &str = "disk_hanging";
const CLOCK: &str = "clock_wrong";
const STOPPED: &str = "store_stopped";
const NO_QUORUM: &str = "no_quorum";
/// False without a fault, however busy the cluster is.
const ALARMS: &[&str] = &[
    UNREACHABLE,
    LINK_DOWN,
    DETACHED,
    HANGING,
    CLOCK,
    STOPPED,
    NO_QUORUM,
];

/// The verdict of a member, or why there is none.
#[derive(Clone, Debug)]
pub struct Verdict {
    pub node: usize,
    pub asked: Nanos,
    pub answered: Nanos,
    pub reasons: Result<Vec<Reason>, String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reason {
    pub code: String,
    /// Numbers of the node that it is about, and of the other end of a link.
    pub nodes: Vec<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    /// One of these codes, about this node if there is one.
    Reason(&'static [&'static str], Option<usize>),
    NoAlarm,
}

/// `verdicts` are ordered by the time when they were asked for.
pub fn check(truth: &Truth, verdicts: &[Verdict]) -> Checked {
    let mut checked = Checked::new(CHECK);
    for phase in truth.lasting_phases() {
        let first = |time: Nanos| verdicts.partition_point(|verdict| verdict.asked < time);
        let verdicts = &verdicts[first(phase.span.start)..first(phase.span.end)];
        for observer in phase.conditions.nodes.keys().copied() {
            let is_own = |verdict: &&Verdict| verdict.node == observer && verdict.answered <= phase.span.end;
            let own: Vec<&Verdict> = verdicts.iter().filter(is_own).collect();
            for expected in expected_of(&phase.conditions, observer) {
                judge(truth, phase, &own, expected, &mut checked);
            }
        }
    }
    checked
}

fn judge(truth: &Truth, phase: &Phase, verdicts: &[&Verdict], expected: Expected, checked: &mut Checked) {
    let start = phase.span.start;
    let is_due = |verdict: &&Verdict| {
        let is_calm = |node| {
            truth.exceeds_deadline(node, start..verdict.asked)
                && truth.stalls_of(node).within(verdict.asked..verdict.answered) == 0
        };
        // An edge sends no reports while it loads a snapshot.
        let reasons = verdict.reasons.iter().flatten();
        let mut alarms = reasons
            .filter(|reason| ALARMS.contains(&reason.code.as_str()))
            .peekable();
        let is_loading = |reason: &Reason| reason.code == DETACHED && !is_calm(reason.nodes.first().copied());
        let is_excused = expected == Expected::NoAlarm && alarms.peek().is_some() && alarms.all(is_loading);
        is_calm(None) && !is_excused
    };
    let due: Vec<&Verdict> = verdicts.iter().copied().filter(is_due).collect();
    let first_right = verdicts.iter().find(|verdict| expected.is_met_by(verdict));
    let is_late = |due: &&Verdict| first_right.is_none_or(|right| right.asked > due.asked);
    // One wrong verdict after a right one may be a lost message.
    let is_forgotten = |last: &&[&Verdict; 2]| last.iter().all(|verdict| !expected.is_met_by(verdict));
    let forgotten = due.last_chunk().filter(is_forgotten).map(|[_, last]| *last);
    match (due.first().copied().filter(is_late).or(forgotten), first_right) {
        (Some(wrong), _) => {
            let says = wrong.summary();
            let text = format!(
                "after {} its verdict {says}; expected: {expected}",
                seconds(wrong.asked - start)
            );
            checked.violated(phase, format!("node {}", wrong.node), wrong.asked, &text);
        }
        (None, Some(right)) if !is_lasting(&(start..right.asked)) || !due.is_empty() => {
            checked.kept(phase, right.asked - start);
        }
        (None, _) => checked.undecided(phase.span.clone()),
    }
}

fn expected_of(conditions: &Conditions, observer: usize) -> Vec<Expected> {
    let own = &conditions.nodes[&observer];
    // A process with a full disk may exit, and with random loss any report may be late.
    if own.role == Role::Edge
        || !own.runs()
        || own.has(Trouble::FullDisk)
        || conditions.links.has_random_loss()
    {
        return Vec::new();
    }
    if !conditions.has_fault() {
        return vec![Expected::NoAlarm];
    }
    let mut expected = Vec::new();
    let reaches_leader = conditions
        .possible_leaders()
        .iter()
        .any(|leader| !conditions.is_cut(observer, *leader));
    if own.works() && !reaches_leader {
        expected.push(Expected::Reason(&[NO_QUORUM], None));
    }
    if own.troubles.iter().eq([&Trouble::HungDisk]) {
        expected.push(Expected::Reason(&[HANGING], Some(observer)));
    }
    if conditions.connected_majority().contains(&observer) {
        for (number, node) in &conditions.nodes {
            let codes = match node.role {
                Role::Edge => codes_of_edge(conditions, *number, node),
                Role::Voter | Role::Learner => codes_of_member(conditions, observer, *number, node),
            };
            expected.extend(codes.map(|codes| Expected::Reason(codes, Some(*number))));
        }
    }
    expected
}

fn codes_of_member(
    conditions: &Conditions,
    observer: usize,
    number: usize,
    node: &NodeCondition,
) -> Option<&'static [&'static str]> {
    Some(match node {
        _ if node.has(Trouble::Leaving) => return None,
        _ if node.is_silent() => &[UNREACHABLE],
        _ if conditions.is_cut(observer, number) => &[UNREACHABLE, LINK_DOWN],
        _ if conditions.round_trip(observer, number) >= SLOW_ROUND_TRIP => {
            &["link_slow", LINK_DOWN, UNREACHABLE]
        }
        _ if !node.runs() || !conditions.is_good(observer, number) => return None,
        _ if node.has(Trouble::FullDisk) || node.has(Trouble::FailedWrite) => return None,
        _ if node.has(Trouble::FailedSync) => &[STOPPED],
        _ if node.has(Trouble::HungDisk) => &[HANGING],
        _ if node.has(Trouble::WrongClock) => &[CLOCK],
        _ if node.has(Trouble::LowDisk) => &["disk_short", "disk_full"],
        _ => return None,
    })
}

/// An edge reports through its source, and one with a fault may not find another.
fn codes_of_edge(
    conditions: &Conditions,
    number: usize,
    node: &NodeCondition,
) -> Option<&'static [&'static str]> {
    let mut members = conditions
        .nodes
        .iter()
        .filter(|(_, other)| other.role != Role::Edge);
    let is_alone = members.all(|(member, other)| other.is_silent() || conditions.is_cut(number, *member));
    Some(match node {
        _ if node.has(Trouble::Stopped) => return None,
        _ if node.is_silent() || is_alone => &[DETACHED],
        _ if !node.runs() => return None,
        _ if node.has(Trouble::HungDisk) => &[HANGING, DETACHED],
        _ if node.has(Trouble::WrongClock) => &[CLOCK, DETACHED],
        _ => return None,
    })
}

impl Verdict {
    pub fn summary(&self) -> String {
        match &self.reasons {
            Ok(reasons) => {
                let words = reasons
                    .iter()
                    .map(|reason| format!("{} {:?}", reason.code, reason.nodes));
                format!("has the reasons [{}]", words.collect::<Vec<_>>().join(", "))
            }
            Err(error) => format!("is missing ({error})"),
        }
    }
}

impl Expected {
    fn is_met_by(self, verdict: &Verdict) -> bool {
        let Ok(reasons) = &verdict.reasons else {
            return false;
        };
        let has = |codes: &[&str], node: Option<usize>| {
            let is_about = |reason: &Reason| node.is_none_or(|node| reason.nodes.contains(&node));
            reasons
                .iter()
                .any(|reason| codes.contains(&reason.code.as_str()) && is_about(reason))
        };
        match self {
            Expected::Reason(codes, node) => has(codes, node),
            Expected::NoAlarm => !has(ALARMS, None),
        }
    }
}

impl std::fmt::Display for Expected {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Expected::Reason(codes, Some(node)) => write!(f, "{} about node {node}", codes.join(" or ")),
            Expected::Reason(codes, None) => f.write_str(&codes.join(" or ")),
            Expected::NoAlarm => f.write_str("no fault"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        check::health::evidence::examples::{S, counts, truth},
        network::rules::{LinkQuality, Rules},
    };

    /// Nodes 2 and 3 give this reason in these seconds, and none in the others.
    fn verdicts(code: &str, about: usize, during: std::ops::Range<u64>) -> Vec<Verdict> {
        let reason = Reason {
            code: code.to_owned(),
            nodes: vec![about],
        };
        let verdict = |second: u64, node| Verdict {
            node,
            asked: second * S,
            answered: second * S + 1,
            reasons: Ok(Vec::from_iter(during.contains(&second).then(|| reason.clone()))),
        };
        (0..20)
            .flat_map(|second| [verdict(second, 2), verdict(second, 3)])
            .collect()
    }

    fn dead(stalls: &[(u64, u64)]) -> Truth {
        truth(&[(20, Conditions::example().with(1, Trouble::Down))], stalls)
    }

    #[test]
    fn a_lasting_fault_is_named_in_time_with_its_code_and_node_and_stays_named() {
        let of = |code, about, during| counts(&check(&dead(&[]), &verdicts(code, about, during)));
        assert_eq!(of(UNREACHABLE, 1, 10..20), [2, 0, 0]);
        assert_eq!(of(UNREACHABLE, 1, 11..20), [0, 2, 0]);
        assert_eq!(of(UNREACHABLE, 3, 0..20), [0, 2, 0]);
        assert_eq!(of(CLOCK, 1, 0..20), [0, 2, 0]);
        assert_eq!(of(UNREACHABLE, 1, 0..15), [0, 2, 0]);
        assert_eq!(of(UNREACHABLE, 1, 0..19), [2, 0, 0]);
    }

    #[test]
    fn a_member_that_does_not_respond_names_nothing() {
        let mut verdicts = verdicts(UNREACHABLE, 1, 0..20);
        let silent = verdicts.iter_mut().filter(|verdict| verdict.node == 2);
        silent.for_each(|verdict| verdict.reasons = Err("timeout".to_owned()));
        let expected = ["is missing (timeout); expected: member_unreachable about node 1"];
        check(&dead(&[]), &verdicts).findings.assert_violations(&expected);
    }

    #[test]
    fn the_deadline_does_not_run_during_a_stall() {
        assert_eq!(
            counts(&check(&dead(&[(2, 3)]), &verdicts(UNREACHABLE, 1, 12..20))),
            [2, 0, 0]
        );
        assert_eq!(
            counts(&check(&dead(&[(2, 12)]), &verdicts(UNREACHABLE, 1, 0..0))),
            [0, 0, 2]
        );
        assert_eq!(counts(&check(&dead(&[]), &[])), [0, 0, 2]);
    }

    #[test]
    fn a_fault_that_has_ended_is_no_longer_named() {
        let whole = truth(&[(20, Conditions::example())], &[]);
        assert_eq!(counts(&check(&whole, &verdicts(UNREACHABLE, 1, 0..5))), [2, 0, 1]);
        assert_eq!(
            counts(&check(&whole, &verdicts(UNREACHABLE, 1, 0..20))),
            [0, 2, 1]
        );
    }

    #[test]
    fn each_member_must_name_what_it_can_know() {
        let all = Conditions::example;
        let far = |ms| {
            Rules::around(
                1,
                &[2, 3, 4],
                LinkQuality::with_round_trip(Duration::from_millis(ms)),
            )
        };
        let alone = || all().with_links(Rules::split(&[&[1], &[2, 3, 4]]));
        for (conditions, observer, expected) in [
            (all().with(1, Trouble::HungDisk), 1, "disk_hanging about node 1"),
            (all().with(1, Trouble::HungDisk), 2, "disk_hanging about node 1"),
            (
                all().with(1, Trouble::HungDisk).with(1, Trouble::Paused),
                2,
                "member_unreachable about node 1",
            ),
            (all().with(1, Trouble::WrongClock), 2, "clock_wrong about node 1"),
            (
                all().with(1, Trouble::Down).with(2, Trouble::Paused),
                3,
                "no_quorum",
            ),
            (all().with(1, Trouble::Down).with(2, Trouble::Paused), 2, ""),
            (all().with(4, Trouble::Down), 1, "edge_detached about node 4"),
            (all().with(4, Trouble::Down).with(4, Trouble::Stopped), 1, ""),
            (alone(), 1, "no_quorum"),
            (alone(), 2, "member_unreachable or link_down about node 1"),
            (alone(), 4, ""),
            (all().with_links(far(300)), 2, ""),
            (
                all().with_links(far(900)),
                2,
                "link_slow or link_down or member_unreachable about node 1",
            ),
        ] {
            let found: Vec<String> = expected_of(&conditions, observer)
                .iter()
                .map(Expected::to_string)
                .collect();
            assert_eq!(
                found.join("; "),
                expected,
                "node {observer}: {}",
                conditions.summary()
            );
        }
    }
}
