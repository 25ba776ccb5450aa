//! `troop cert list | renew | rotate-authority`: certificates of the nodes. `troop downgrade`.

use std::io::Write;
use std::iter::once;

use serde_json::json;
use troop_api_types::{
    certificates::{AuthorityReplacement, Certificates},
    members::Downgrade,
};

use super::token::valid_for;
use super::wait::wait_until_done;
use crate::args::{CertCommand, Target};
use crate::columns::{Column, print, render};
use crate::error::CommandError;

const NODES: [Column; 4] = [
    ("ID", "id"),
    ("NAME", "name"),
    ("VALID FOR", "valid_for"),
    ("CURRENT AUTHORITY", "current_authority"),
];

const PATH: &str = "/troop/certificates";

pub(super) fn run(
    command: CertCommand,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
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
            let note = "a rotation deletes all join tokens, and an edge that was shut down over five minutes ago must join again";
            writeln!(errors, "troop: note: {note}")?;
            target.post("/troop/certificates/authority", &json!({}))?;
            let replaced = wait_until_done(&target, (PATH, "troop cert list"), unfinished)?;
            (target, replaced)
        }
    };
    target.print(&certificates, text, output)
}

/// Describes the progress of a CA rotation. Returns `None` if no rotation is in progress.
fn unfinished(certificates: &Certificates) -> Option<String> {
    let AuthorityReplacement { step, waits_for } = certificates.replacement.as_ref()?;
    let parts: Vec<&str> = once(step).chain(waits_for).map(String::as_str).collect();
    Some(parts.join("; "))
}

fn text(certificates: &Certificates) -> String {
    let nodes = certificates.nodes.iter().map(|node| {
        let valid_for = node.expires_at.map(valid_for);
        json!({"id": node.id, "name": node.name, "valid_for": valid_for, "current_authority": node.current_authority})
    });
    let replacement = unfinished(certificates);
    let replacement = replacement.map_or_else(String::new, |state| format!("being replaced: {state}\n"));
    format!(
        "authority {}, valid for {}\n{replacement}\n{}",
        certificates.authority.fingerprint,
        valid_for(certificates.authority.expires_at),
        render(&NODES, &nodes.collect::<Vec<_>>())
    )
}

pub(super) fn downgrade(
    cancel: bool,
    level: Option<u32>,
    target: &Target,
    output: &mut dyn Write,
) -> Result<(), CommandError> {
    if cancel {
        target.delete("/troop/downgrade")?;
        let document = json!({"allows_downgrade": false});
        let text = "the feature level rises again when all nodes know a higher one\n";
        return print(target.output, &document, |_| text.to_owned(), output);
    }
    // A node of release 0.6.0 would lower the level below its own, and convert nothing.
    if !target.is_after_0_6_0()? {
        return Err(CommandError::Inapplicable(format!(
            "the node at {} has not been upgraded: name an upgraded node in --admin",
            target.admin()
        )));
    }
    let body = level.map_or_else(|| json!({}), |level| json!({"level": level}));
    let lowered = target.post("/troop/downgrade", &body)?;
    let text = |lowered: &Downgrade| {
        format!(
            "the cluster uses feature level {}: start the nodes one by one with the older version\n",
            lowered.feature_level
        )
    };
    target.print(&lowered, text, output)
}
