//! A node that says "ready" serves all that was committed `ready_max_staleness` earlier. Without that setting, it serves
//! what was committed before its start, until it may have given up looking for a leader.
//!
//! The proxy is read after the response, so a slow machine can only make a node look better.

use super::{
    evidence::{Checked, Truth, seconds},
    marker::Marker,
};
use crate::history::{Nanos, nanos};
use std::{collections::BTreeSet, time::Duration};

/// A node without a limit that hears of no leader for this long is ready with what it has.
const ALONE_AFTER: Duration = Duration::from_secs(5);

/// `/status/ready` responded with 200, and then the proxy showed a number.
#[derive(Clone, Copy, Debug)]
pub struct Readiness {
    pub node: usize,
    pub asked: Nanos,
    pub shown: usize,
    /// When the proxy had responded.
    pub read: Nanos,
}

pub fn check(truth: &Truth, marker: &Marker, responses: &[Readiness]) -> Checked {
    let mut checked = Checked::new("ready");
    let mut reported = BTreeSet::new();
    for Readiness {
        node,
        asked,
        shown,
        read,
    } in responses.iter().copied()
    {
        let Some((phase, condition)) = truth
            .phases
            .at(asked)
            .zip(truth.phases.same_process(node, asked..read))
        else {
            continue;
        };
        let (needed, promise) = match condition.staleness_max {
            Some(limit) => (
                asked.saturating_sub(nanos(limit)),
                format!("its limit is {limit:?}"),
            ),
            None if condition.started > 0 && read < condition.started + nanos(ALONE_AFTER) => (
                condition.started,
                format!("it has started {} ago", seconds(asked - condition.started)),
            ),
            None => continue,
        };
        let outdated_since = marker.outdated_since(shown);
        let age = outdated_since.map_or(0, |since| asked.saturating_sub(since));
        if outdated_since.is_none_or(|since| since >= needed) {
            checked.kept(phase, age);
        } else if reported.insert((node, phase.span.start)) {
            let text = format!(
                "it is ready, and lacks a change that was committed {} ago; {promise}",
                seconds(age)
            );
            checked.violated(phase, format!("node {node}"), asked, &text);
        }
    }
    checked
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        check::health::evidence::examples::{S, counts, truth},
        conditions::Conditions,
    };

    fn ready(truth: &Truth, node: usize, second: u64, shown: usize) -> Checked {
        let response = Readiness {
            node,
            asked: second * S,
            shown,
            read: second * S + S,
        };
        check(truth, &Marker::example(), &[response, response])
    }

    #[test]
    fn a_ready_node_is_no_staler_than_its_limit_whatever_the_machine_does() {
        let truth = truth(&[(60, Conditions::example())], &[(0, 60)]);
        assert_eq!(counts(&ready(&truth, 1, 20, 14)), [2, 0, 0]);
        ready(&truth, 1, 20, 13)
            .findings
            .assert_violations(&["committed 5.9 s ago; its limit is 5s"]);
        ready(&truth, 4, 20, 0)
            .findings
            .assert_violations(&["committed 18.9 s ago"]);
        assert_eq!(counts(&ready(&truth, 3, 20, 1)), [0, 0, 0], "it has no limit");
    }

    #[test]
    fn after_a_start_a_ready_node_has_what_the_cluster_had() {
        let restarted = Conditions::example().with_start(3, 20 * S).with_start(1, 20 * S);
        let truth = truth(&[(20, Conditions::example()), (60, restarted)], &[]);
        assert_eq!(counts(&ready(&truth, 3, 22, 19)), [2, 0, 0]);
        ready(&truth, 3, 22, 18)
            .findings
            .assert_violations(&["it has started 2.0 s ago"]);
        assert_eq!(counts(&ready(&truth, 3, 25, 18)), [0, 0, 0], "it may be alone");
        assert_eq!(
            counts(&ready(&truth, 1, 19, 1)),
            [0, 0, 0],
            "another process showed the number"
        );
    }
}
