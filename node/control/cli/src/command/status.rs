//! `troop status`: prints the health summary, the node's state, and the replication lag of every member.

use std::io::Write;

use serde_json::{Value, json};
use troop_api_types::cluster::ClusterStatus;
use troop_stdx::escaped;

use super::pending;
use crate::args::Target;
use crate::columns::{Column, print, render};
use crate::error::CommandError;

const MEMBERS: [Column; 6] = [
    ("ID", "id"),
    ("NAME", "name"),
    ("ADDRESS", "address"),
    ("ROLE", "role"),
    ("SERVES", "served_revision"),
    ("LAG", "lag"),
];

pub(super) fn run(local: bool, target: &Target, output: &mut dyn Write) -> Result<(), CommandError> {
    let mut document = target.get(&scoped("/troop/status", local))?;
    let status: ClusterStatus = target.parse(&document)?;
    // Read the pending changes locally, to avoid waiting for a quorum a second time. The status already shows how
    // current this node is.
    let pending = pending::Pending::fetch(target, true);
    pending.add_to(&mut document);
    print(
        target.output,
        &document,
        |_| text(&status) + &pending.lines(),
        output,
    )
}

pub(super) fn scoped(path: &str, local: bool) -> String {
    format!("{path}{}", if local { "?consistency=local" } else { "" })
}

fn text(status: &ClusterStatus) -> String {
    let verdict = escaped(&status.verdict.summary);
    let members: Vec<Value> = status.members.iter().map(|member| json!(member)).collect();
    format!(
        "verdict   {verdict}\nnode      {} (id {}), {}\nterm      {}, {}\nrevision  serves {}, applied {}, log ends at {}\nfeatures  level {}\n\n{}{}",
        escaped(&status.name),
        status.id,
        status.role.as_str(),
        status.term,
        leader(status),
        status.served_revision,
        status.applied_index,
        status.last_log_index,
        status
            .feature_level
            .map_or("-".to_owned(), |level| level.to_string()),
        render(&MEMBERS, &members),
        warnings(&status.warnings)
    )
}

pub(super) fn warnings(warnings: &[String]) -> String {
    let lines = warnings
        .iter()
        .map(|warning| format!("\nwarning: {}\n", escaped(warning)));
    lines.collect()
}

fn leader(status: &ClusterStatus) -> String {
    match status.leader {
        _ if !status.quorum => "without a quorum".to_owned(),
        None => "no leader known".to_owned(),
        Some(leader) if leader == status.id => "led by this node".to_owned(),
        Some(leader) => format!("led by {leader}"),
    }
}
