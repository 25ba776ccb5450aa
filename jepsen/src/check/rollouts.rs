//! A roll-out ends committed on every node or gone from every node. Until then only the nodes of its stages serve it,
//! and a harmful one gets no second stage. A harmless one may be aborted: every fault of its nodes does that.

use super::{Findings, guards::Write};
use crate::history::Nanos;
use std::collections::{BTreeMap, BTreeSet};

pub const NAME: &str = "rollouts";

#[derive(Clone, Debug, Default)]
pub struct Rollout {
    /// That of its route.
    pub name: String,
    pub is_harmful: bool,
    pub sent: Nanos,
    /// `None` if none was sent or it was refused, otherwise whether it was acknowledged.
    pub confirmation: Option<bool>,
    /// How it ended. Empty if the cluster has lost it.
    pub state: String,
    pub ended: u64,
    pub stages: usize,
    /// The history of its entity.
    pub writes: Vec<(u64, Write)>,
    /// Ids of nodes that served it while it was pending and they were in no stage.
    pub outside_stages: BTreeSet<u64>,
    /// Whether a node served it when it had got past its end, by the node's number.
    pub served_after: BTreeMap<usize, bool>,
}

impl Rollout {
    pub fn is_committed(&self) -> bool {
        self.state == "passed" || self.state == "confirmed"
    }
}

pub fn check(rollout: &Rollout) -> Findings {
    let (state, is_committed) = (rollout.state.as_str(), rollout.is_committed());
    let (mut commits, mut has_conflict) = (Vec::new(), false);
    for (revision, write) in &rollout.writes {
        match write {
            Write::SameField | Write::OtherField => has_conflict |= *revision < rollout.ended,
            Write::Change | Write::Undo => commits.push(*revision),
        }
    }
    let rules = [
        (
            !is_committed && state != "undone",
            "it is neither committed nor aborted",
        ),
        (
            commits != is_committed.then_some(rollout.ended).as_slice(),
            "its state and the history differ",
        ),
        (is_committed && has_conflict, "it has overwritten another write"),
        (
            !is_committed && rollout.confirmation == Some(true),
            "it was confirmed and is not committed",
        ),
        (
            state == "confirmed" && rollout.confirmation.is_none(),
            "nobody has confirmed it",
        ),
        (
            state == "passed" && rollout.stages == 0,
            "it has passed without a stage",
        ),
        (
            rollout.is_harmful && (state == "passed" || rollout.stages > 1),
            "a harmful change has passed a stage",
        ),
        (
            !rollout.outside_stages.is_empty(),
            "a node outside its stages served it",
        ),
        (
            rollout
                .served_after
                .values()
                .any(|is_served| *is_served != is_committed),
            "a node does not serve its result",
        ),
    ];
    let mut findings = Findings {
        checked: 1,
        ..Findings::default()
    };
    for (_, text) in rules.into_iter().filter(|(is_broken, _)| *is_broken) {
        findings.violated(
            NAME,
            rollout.name.clone(),
            rollout.sent,
            format!("{text}: {rollout:?}"),
        );
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a valid roll-out that has ended in this state at revision 5, and then the edited one.
    #[track_caller]
    fn finds(state: &str, edit: fn(&mut Rollout), expected: &str) {
        let is_committed = state == "passed";
        let mut rollout = Rollout {
            state: state.to_owned(),
            ended: 5,
            stages: 2,
            writes: match is_committed {
                true => vec![(5, Write::Change), (6, Write::SameField)],
                false => vec![(4, Write::SameField)],
            },
            served_after: [(1, is_committed)].into(),
            ..Rollout::default()
        };
        check(&rollout).assert_violations(&[]);
        edit(&mut rollout);
        check(&rollout).assert_violations(&[expected]);
    }

    #[test]
    fn each_broken_guarantee_is_found() {
        finds("undone", |it| it.state.clear(), "neither");
        finds("undone", |it| it.writes.push((5, Write::Change)), "differ");
        finds("passed", |it| it.writes.clear(), "differ");
        finds("passed", |it| it.writes.push((7, Write::Change)), "differ");
        finds(
            "passed",
            |it| it.writes.push((4, Write::OtherField)),
            "overwritten",
        );
        finds("undone", |it| it.confirmation = Some(true), "was confirmed");
        finds("passed", |it| it.state = "confirmed".into(), "nobody");
        finds("passed", |it| it.stages = 0, "without a stage");
        finds("undone", |it| it.is_harmful = true, "a harmful change");
        finds("undone", |it| it.outside_stages.extend([3]), "a node outside");
        finds("undone", |it| it.served_after.extend([(2, true)]), "its result");
        finds("passed", |it| it.served_after.extend([(2, false)]), "its result");
    }
}
