//! Lists pending guarded changes and roll-outs in the output of other commands, and aborts the roll-outs that a
//! declarative file contradicts.

use std::io::Write;

use serde_json::{Value, json};
use troop_api_types::guards::{GuardList, GuardedChange};
use troop_stdx::escaped;

use super::guard::{PATH, sentence};
use crate::args::Target;
use crate::error::CommandError;

/// The list of pending changes, or the error from fetching it. The error does not fail the command, because the list
/// only supplements the command's output.
pub(super) struct Pending(Result<Vec<GuardedChange>, CommandError>);

impl Pending {
    pub(super) fn fetch(target: &Target, is_local: bool) -> Self {
        let consistency = if is_local { "&consistency=local" } else { "" };
        let listed = target.get(&format!("{PATH}?state=pending{consistency}"));
        Pending(listed.and_then(|document| Ok(target.parse::<GuardList>(&document)?.data)))
    }

    /// Returns true if the list was fetched successfully and no change is pending.
    pub(super) fn is_empty(&self) -> bool {
        self.0.as_ref().is_ok_and(Vec::is_empty)
    }

    /// Adds the field `pending` or `pending_error` to the JSON output of a command.
    pub(super) fn add_to(&self, document: &mut Value) {
        let (name, value) = match &self.0 {
            Ok(pending) if pending.is_empty() => return,
            Ok(pending) => ("pending", json!(pending)),
            Err(error) => ("pending_error", json!(error.to_string())),
        };
        if let Some(members) = document.as_object_mut() {
            members.insert(name.to_owned(), value);
        }
    }

    /// Formats the pending changes as lines to append to the text output of a command.
    pub(super) fn lines(&self) -> String {
        let texts = match &self.0 {
            Ok(pending) => pending.iter().map(describe).collect(),
            Err(error) => vec![format!(
                "warning: cannot tell whether a change is pending: {error}"
            )],
        };
        let lines = texts.iter().map(|text| format!("\n{}\n", escaped(text)));
        lines.collect()
    }
}

fn describe(guard: &GuardedChange) -> String {
    let changes = guard.rollout.iter().flat_map(|rollout| &rollout.changes);
    let changes: Vec<&str> = changes.map(String::as_str).collect();
    let what = match changes.is_empty() {
        true => String::new(),
        false => format!(" of {}", changes.join(", ")),
    };
    format!("pending change{what} by {}: {}", guard.actor, sentence(guard))
}

/// Aborts a roll-out that a file contradicts. The file must be compared again afterwards.
pub(super) fn withdraw(target: &Target, rollout: u64, errors: &mut dyn Write) -> Result<(), CommandError> {
    match target.post(&format!("{PATH}/{rollout}/undo"), &json!({})) {
        Ok(_) => {
            writeln!(
                errors,
                "troop: roll-out {rollout} was aborted, because this replaces its change"
            )?;
            Ok(())
        }
        Err(CommandError::Refused { status: 409, .. }) => Ok(()),
        Err(CommandError::Refused {
            status: 403 | 404, ..
        }) => Err(CommandError::Inapplicable(format!(
            "roll-out {rollout} of another role is pending, and would overrule this: have it confirmed or undone first"
        ))),
        Err(error) => Err(error),
    }
}
