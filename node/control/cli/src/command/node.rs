//! `troop node list | transfer-leader | promote | demote | replace | remove`: the members of the cluster.

use std::io::Write;

use serde_json::{Value, json};
use troop_api_types::cluster::{ClusterStatus, MemberRole, MemberStatus, NodeList, Reason, Severity};
use troop_api_types::members::{ChangedVoters, NewLeader};

use super::status::scoped;
use crate::args::{NodeCommand, Target};
use crate::columns::{Column, print, render};
use crate::confirm::{confirm, is_attended};
use crate::error::CommandError;
use crate::node_name::NodeName;

const NODES: [Column; 9] = [
    ("ID", "id"),
    ("NAME", "name"),
    ("ADDRESS", "address"),
    ("ROLE", "role"),
    ("LEADS", "leader"),
    ("SERVES", "served_revision"),
    ("LAG", "lag"),
    ("RTT MS", "round_trip_ms"),
    ("SYNC MS", "sync_ms"),
];

pub(super) fn run(
    command: NodeCommand,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    match command {
        NodeCommand::List { local, target } => {
            let document = target.get(&scoped("/troop/nodes", local))?;
            let nodes: NodeList = target.parse(&document)?;
            target.warn_without_quorum(&nodes.quorum.into(), errors)?;
            print(target.output, &document, |_| list(&nodes), output)
        }
        NodeCommand::TransferLeader { id, target } => {
            let id = id.map(|node| node.to_id(&target)).transpose()?;
            let body = id.map_or(json!({}), |id| json!({ "id": id }));
            target.print(&target.post("/troop/leader", &body)?, leads, output)
        }
        NodeCommand::Promote { ids, target } => {
            change_voters(&json!({ "promote": to_ids(&ids, &target)? }), &target, output)
        }
        NodeCommand::Demote { ids, target } => {
            change_voters(&json!({ "demote": to_ids(&ids, &target)? }), &target, output)
        }
        NodeCommand::Replace { old, new, target } => {
            let (old, new) = (old.to_id(&target)?, new.to_id(&target)?);
            let change = json!({"promote": [new], "demote": [old], "remove": true});
            let note = "once the old node is replaced, it stops, and cannot start again with its data. The usage that it cannot hand over is lost";
            writeln!(errors, "troop: note: {note}")?;
            change_voters(&change, &target, output)
        }
        NodeCommand::Remove { id, yes, target } => {
            let (id, typed) = (id.to_id(&target)?, id);
            // The status is read first, because the node that answers may be the one that is removed.
            let status = target
                .get("/troop/status")
                .and_then(|status| target.parse(&status));
            let outlook = outlook(status.ok().and_then(|status| tolerance_without(&status, id)));
            if !yes && is_attended() {
                let node = typed.described(id, &target);
                confirm(
                    &format!(
                        "Remove {node} for good? It stops, and cannot start again with its data. Without it, {outlook}."
                    ),
                    errors,
                )?;
            }
            target.delete(&format!("/troop/nodes/{id}"))?;
            writeln!(errors, "troop: note: without this node, {outlook}")?;
            print(
                target.output,
                &json!({"removed": id.to_string()}),
                |_| format!("removed {id}\n"),
                output,
            )
        }
    }
}

/// Returns how many more voters may fail once a node is removed, and the number of voters that remain.
fn tolerance_without(status: &ClusterStatus, id: u64) -> Option<(usize, usize)> {
    let voters = status
        .members
        .iter()
        .filter(|member| member.role == MemberRole::Voter);
    let (leaving, staying): (Vec<&MemberStatus>, Vec<&MemberStatus>) =
        voters.partition(|voter| voter.id == id);
    let majority = |voters: usize| voters / 2 + 1;
    let spare = usize::try_from(status.verdict.tolerates?).ok()?;
    // The verdict knows how many voters work, but not which. A voter may respond and have a broken store.
    let is_its_error = |reason: &Reason| reason.node == Some(id) && reason.severity == Severity::Error;
    let loses_one =
        leaving.iter().any(|voter| voter.responds()) && !status.verdict.reasons.iter().any(is_its_error);
    let working = majority(leaving.len() + staying.len()) + spare - usize::from(loses_one);
    let responding = staying.iter().filter(|voter| voter.responds()).count();
    let failures = working.min(responding).saturating_sub(majority(staying.len()));
    Some((failures, staying.len()))
}

fn outlook(tolerance: Option<(usize, usize)>) -> String {
    let Some((failures, voters)) = tolerance else {
        return "it is unknown how many failures the cluster tolerates; `troop status` on a voter shows it"
            .to_owned();
    };
    let voters = if voters == 1 {
        "one voter".to_owned()
    } else {
        format!("{voters} voters")
    };
    match failures {
        0 => format!("the cluster has {voters} and tolerates no failure"),
        1 => format!("the cluster has {voters} and tolerates 1 failure"),
        more => format!("the cluster has {voters} and tolerates {more} failures"),
    }
}

fn change_voters(change: &Value, target: &Target, output: &mut dyn Write) -> Result<(), CommandError> {
    let changed = target.post("/troop/voters", change)?;
    target.print(&changed, voters, output)
}

fn to_ids(nodes: &[NodeName], target: &Target) -> Result<Vec<u64>, CommandError> {
    nodes.iter().map(|node| node.to_id(target)).collect()
}

fn voters(changed: &ChangedVoters) -> String {
    let list = |ids: &[u64]| ids.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
    let lost = if changed.removed { "removed" } else { "demoted" };
    [
        ("promoted", list(&changed.promoted)),
        (lost, list(&changed.demoted)),
    ]
    .into_iter()
    .filter(|(_, ids)| !ids.is_empty())
    .map(|(what, ids)| format!("{what} {ids}\n"))
    .collect()
}

fn leads(new: &NewLeader) -> String {
    format!("node {} leads\n", new.leader)
}

fn list(list: &NodeList) -> String {
    let rows: Vec<Value> = list.nodes.iter().map(|node| json!(node)).collect();
    let has_zones = list.nodes.iter().any(|node| node.member.zone.is_some());
    let zone = has_zones.then_some(("ZONE", "zone"));
    render(&NODES.into_iter().chain(zone).collect::<Vec<_>>(), &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a node: `w` is a voter that works, `b` one that responds with a broken store, `d` one that is down, and
    /// `e` an edge. The first one is removed.
    #[test]
    fn the_tolerance_after_a_removal_counts_the_voters_that_stay_and_work() {
        for nodes in [
            "www", "dww", "bww", "ewww", "ewwd", "wwwww", "dwwww", "wdwww", "wbwww", "bdwww", "wwwwwww",
        ] {
            let tolerance = |nodes: &str| {
                let voters = nodes.len() - nodes.matches('e').count();
                (nodes.matches('w').count() - (voters / 2 + 1), voters)
            };
            let member = |(id, kind): (usize, char)| MemberStatus {
                id: id as u64,
                role: if kind == 'e' {
                    MemberRole::Edge
                } else {
                    MemberRole::Voter
                },
                served_revision: (kind != 'd').then_some(1),
                ..MemberStatus::default()
            };
            let mut status = ClusterStatus {
                members: nodes.char_indices().map(member).collect(),
                ..ClusterStatus::default()
            };
            status.verdict.tolerates = Some(tolerance(nodes).0 as i32);
            status.verdict.reasons.extend(nodes.find('b').map(|id| Reason {
                node: Some(id as u64),
                severity: Severity::Error,
                ..Reason::default()
            }));
            assert_eq!(
                tolerance_without(&status, 0),
                Some(tolerance(&nodes[1..])),
                "{nodes}"
            );
        }
    }
}
