//! `troop cert list | renew | rotate-authority`: certificates of the nodes. `troop downgrade`.

use std::io::Write;

use serde_json::{Value, json};

use super::token::{rows, valid_for};
use super::wait::wait_until_done;
use crate::args::{CertCommand, Target};
use crate::columns::{Column, cell, print, render};
use crate::error::CommandError;

const NODES: [Column; 4] = [
    ("ID", "id"),
    ("NAME", "name"),
    ("VALID FOR", "valid_for"),
    ("CURRENT AUTHORITY", "current_authority"),
];

const PATH: &str = "/troop/certificates";

pub(super) fn run(command: CertCommand, output: &mut dyn Write) -> Result<(), CommandError> {
    let (target, certificates) = match command {
        CertCommand::List(target) => {
            let listed = target.get(PATH)?;
            (target, listed)
        }
        CertCommand::Renew { id, target } => {
            let id = id.map(|node| node.to_id(&target)).transpose()?;
            let body = id.map_or(json!({}), |id| json!({ "id": id }));
            let renewed = target.post("/troop/certificates/renew", &body)?;
            (target, renewed)
        }
        CertCommand::RotateAuthority(target) => {
            target.post("/troop/certificates/authority", &json!({}))?;
            let replaced = wait_until_done(&target, (PATH, "troop cert list"), unfinished)?;
            (target, replaced)
        }
    };
    print(target.output, &certificates, text, output)
}

/// How far the replacement of the authority is; `None` if there is none.
fn unfinished(certificates: &Value) -> Option<String> {
    let replacement = certificates.get("replacement")?;
    (!replacement.is_null()).then(|| state(replacement))
}

fn state(replacement: &Value) -> String {
    let waits_for = replacement["waits_for"].as_array();
    let waits_for = waits_for.into_iter().flatten().filter_map(Value::as_str);
    let waits_for: Vec<&str> = waits_for.collect();
    let step = cell(replacement.get("step"));
    if waits_for.is_empty() {
        return step;
    }
    format!("{step}; {}", waits_for.join("; "))
}

fn text(certificates: &Value) -> String {
    let nodes: Vec<Value> = rows(certificates, "nodes").iter().map(valid_for).collect();
    let authority = valid_for(&certificates["authority"]);
    let replacement = unfinished(certificates);
    let replacement = replacement.map_or_else(String::new, |state| format!("being replaced: {state}\n"));
    format!(
        "authority {}, valid for {}\n{replacement}\n{}",
        cell(authority.get("fingerprint")),
        cell(authority.get("valid_for")),
        render(&NODES, &nodes)
    )
}

pub(super) fn downgrade(cancel: bool, target: &Target, output: &mut dyn Write) -> Result<(), CommandError> {
    if cancel {
        target.delete("/troop/downgrade")?;
        let document = json!({"allows_downgrade": false});
        let text = "the feature level rises again when all nodes know a higher one\n";
        return print(target.output, &document, |_| text.to_owned(), output);
    }
    let lowered = target.post("/troop/downgrade", &json!({}))?;
    let text = |document: &Value| {
        format!(
            "the cluster uses feature level {}: start the nodes one by one with the older version\n",
            document["feature_level"]
        )
    };
    print(target.output, &lowered, text, output)
}
