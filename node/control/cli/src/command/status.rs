//! `troop status`: the state of a node, and the lag of every member.

use std::io::Write;

use serde_json::Value;

use crate::args::Target;
use crate::columns::{Column, cell, print, render};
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
    let status = target.get(&scoped("/troop/status", local))?;
    print(target.output, &status, text, output)
}

pub(super) fn scoped(path: &str, local: bool) -> String {
    format!("{path}{}", if local { "?consistency=local" } else { "" })
}

fn text(status: &Value) -> String {
    let field = |name: &str| cell(status.get(name));
    let members = status
        .get("members")
        .and_then(Value::as_array)
        .cloned()
        .unwrap_or_default();
    format!(
        "node      {} (id {}), {}\nterm      {}, {}\nrevision  serves {}, applied {}, log ends at {}\nfeatures  level {}\n\n{}{}",
        field("name"),
        field("id"),
        field("role"),
        field("term"),
        leader(status),
        field("served_revision"),
        field("applied_index"),
        field("last_log_index"),
        field("feature_level"),
        render(&MEMBERS, &members),
        warnings(status)
    )
}

pub(super) fn warnings(status: &Value) -> String {
    let warnings = status.get("warnings").and_then(Value::as_array);
    let warnings = warnings.into_iter().flatten().filter_map(Value::as_str);
    warnings
        .map(|warning| format!("\nwarning: {warning}\n"))
        .collect()
}

fn leader(status: &Value) -> String {
    match status.get("leader") {
        _ if status.get("quorum") == Some(&Value::Bool(false)) => "without a quorum".to_owned(),
        None | Some(Value::Null | Value::Bool(false)) => "no leader known".to_owned(),
        Some(Value::Bool(true)) => "led by this node".to_owned(),
        leader if leader == status.get("id") => "led by this node".to_owned(),
        leader => format!("led by {}", cell(leader)),
    }
}
