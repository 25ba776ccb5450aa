//! `troop node list | transfer-leader | promote | demote | replace | remove`: the members of the cluster.

use std::io::Write;

use serde_json::{Value, json};
use troop_api_types::cluster::NodeList;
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
            if !yes && is_attended() {
                let node = typed.described(id, &target);
                confirm(
                    &format!(
                        "Remove {node} for good? It stops, and cannot start again with its data. The usage of its last requests may be lost."
                    ),
                    errors,
                )?;
            }
            target.delete(&format!("/troop/nodes/{id}"))?;
            print(
                target.output,
                &json!({"removed": id.to_string()}),
                |_| format!("removed {id}\n"),
                output,
            )
        }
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
