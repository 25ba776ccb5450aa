//! `X-Troop-Wait: complete` is true of every node that the verdict counts as connected afterwards.
//!
//! A verdict could meet that by counting nobody. So it must also be true, at once, of every node that has in fact been
//! connected for as long as the deadline.

use super::{
    evidence::{Checked, Truth, is_lasting},
    marker::Marker,
};
use crate::{
    conditions::{Phase, Trouble},
    history::Nanos,
};
use std::collections::{BTreeMap, BTreeSet};

/// A write of the marker with `wait=all` that was complete. Numbers that proxies showed are by node.
#[derive(Clone, Debug, Default)]
pub struct Completion {
    /// The node that responded.
    pub node: usize,
    pub number: usize,
    pub sent: Nanos,
    pub shown_at_once: BTreeMap<usize, usize>,
    /// What those showed that the node's verdict then counted as connected.
    pub shown_by_connected: BTreeMap<usize, usize>,
    /// When all that was known.
    pub ended: Nanos,
}

pub fn check(truth: &Truth, marker: &Marker, completions: &[Completion]) -> Checked {
    let mut checked = Checked::new("complete");
    let mut reported = BTreeSet::new();
    for completion in completions {
        let Completion {
            node,
            number,
            sent,
            ended,
            ..
        } = *completion;
        let is_same = |number: usize| {
            let condition = truth.phases.same_process(number, sent..ended);
            condition.is_some_and(|condition| !condition.has(Trouble::Cloned))
        };
        let Some(phase) = truth.phases.at(sent).filter(|_| is_same(node)) else {
            continue;
        };
        let connected = long_connected(truth, phase, completion);
        let in_fact = completion
            .shown_at_once
            .iter()
            .filter(|(other, _)| connected.contains(other));
        let in_fact = in_fact.map(|shown| (shown, None));
        let by_verdict = completion.shown_by_connected.iter();
        let by_verdict = by_verdict.map(|shown| (shown, Some("its verdict counts this node as connected")));
        for ((other, shown), promise) in by_verdict
            .chain(in_fact)
            .filter(|((other, _), _)| is_same(**other))
        {
            if !marker.lacks(*shown, number) {
                checked.kept(phase, 0);
            } else if promise.is_none() && !has_been_calm(truth, phase, completion, *other) {
                checked.undecided(sent..ended);
            } else if reported.insert((*other, phase.span.start)) {
                let promise = promise.unwrap_or("this node has been connected for a long time");
                let text = format!(
                    "it serves v{shown}, though node {node} has called v{number} complete, and {promise}"
                );
                checked.violated(phase, format!("node {other}"), sent, &text);
            }
        }
    }
    checked
}

/// Empty unless the node that responded is one of them.
fn long_connected(truth: &Truth, phase: &Phase, completion: &Completion) -> BTreeSet<usize> {
    let has_lasted = is_lasting(&(phase.span.start..completion.sent));
    let is_same_phase = truth
        .phases
        .at(completion.ended)
        .is_some_and(|last| last.span == phase.span);
    let connected = (has_lasted && is_same_phase).then(|| phase.conditions.connected_nodes());
    connected
        .filter(|nodes| nodes.contains(&completion.node))
        .unwrap_or_default()
}

/// After a stall or a snapshot, a node may rightly count as lost for a while.
fn has_been_calm(truth: &Truth, phase: &Phase, completion: &Completion, node: usize) -> bool {
    truth.exceeds_deadline(Some(node), phase.span.start..completion.sent)
        && truth
            .stalls_of(Some(node))
            .within(completion.sent..completion.ended)
            == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        check::health::evidence::examples::{S, counts, truth},
        conditions::Conditions,
        network::rules::Rules,
    };

    /// Node 2 responds, and the edge lacks the change.
    fn edge_lacks(truth: &Truth, second: usize, is_counted: bool) -> Checked {
        let shown = BTreeMap::from([(2, second), (4, second - 1)]);
        let completion = Completion {
            node: 2,
            number: second,
            sent: second as u64 * S,
            shown_by_connected: shown
                .clone()
                .into_iter()
                .filter(|(node, _)| *node == 2 || is_counted)
                .collect(),
            shown_at_once: shown,
            ended: second as u64 * S + S,
        };
        check(truth, &Marker::example(), &[completion])
    }

    fn cut(groups: &[&[usize]]) -> Conditions {
        Conditions::example().with_links(Rules::split(groups))
    }

    #[test]
    fn a_node_that_the_verdict_counts_must_serve_the_change() {
        let alone = truth(&[(60, cut(&[&[4], &[1, 2, 3]]))], &[(0, 60)]);
        edge_lacks(&alone, 3, true)
            .findings
            .assert_violations(&["its verdict counts this node"]);
        assert_eq!(counts(&edge_lacks(&alone, 30, false)), [2, 0, 0]);
    }

    #[test]
    fn so_must_a_node_that_has_long_been_connected() {
        let phases = [(60, cut(&[&[1], &[2, 3, 4]]))];
        let calm = truth(&phases, &[]);
        assert_eq!(counts(&edge_lacks(&calm, 9, false)), [1, 0, 0]);
        edge_lacks(&calm, 10, false)
            .findings
            .assert_violations(&["connected for a long time"]);
        assert_eq!(
            counts(&edge_lacks(&truth(&phases, &[(28, 29)]), 30, false)),
            [2, 0, 1]
        );
    }

    #[test]
    fn an_edge_is_not_judged_while_its_clone_may_report_for_it() {
        let truth = truth(&[(60, Conditions::example().with(4, Trouble::Cloned))], &[]);
        assert_eq!(counts(&edge_lacks(&truth, 30, true)), [2, 0, 0]);
    }

    #[test]
    fn a_node_that_restarted_meanwhile_is_not_judged() {
        let restarted = Conditions::example().with_start(4, 31 * S);
        let truth = truth(&[(31, Conditions::example()), (60, restarted)], &[]);
        assert_eq!(counts(&edge_lacks(&truth, 30, true)), [1, 0, 0]);
    }
}
