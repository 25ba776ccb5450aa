//! Adds to a list of credentials when each was last used.

use std::io::Write;

use serde_json::{Value, json};
use troop_api_types::traffic::MissingNode;
use troop_api_types::usage::LastUseReport;

use crate::args::Target;
use crate::columns::{Column, minute};
use crate::error::CommandError;
use crate::records::id_of;

pub(super) const LAST_USED: Column = ("LAST USED (UTC)", "last_used");

/// So many ids fit into a URL.
const IDS_MAX: usize = 100;

/// Sets `last_used_at` in each credential, and the column [`LAST_USED`] in its row. A node that counts no usage
/// leaves the credentials as they are.
pub(super) fn add(
    target: &Target,
    credentials: &mut [Value],
    rows: &mut [Value],
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    warn(add_quietly(target, credentials, rows)?, errors)
}

/// Works like [`add`], but returns the nodes that did not report instead of warning of them.
pub(super) fn add_quietly(
    target: &Target,
    credentials: &mut [Value],
    rows: &mut [Value],
) -> Result<Vec<MissingNode>, CommandError> {
    let mut missing = Vec::new();
    for (credentials, rows) in credentials.chunks_mut(IDS_MAX).zip(rows.chunks_mut(IDS_MAX)) {
        let ids = Vec::from_iter(credentials.iter().map(id_of)).join(",");
        let report: LastUseReport = match target.get(&format!("/troop/usage/credentials?ids={ids}")) {
            Err(CommandError::Refused { status: 503, .. }) => LastUseReport::default(),
            document => target.parse(&document?)?,
        };
        for (credential, row) in credentials.iter_mut().zip(rows) {
            let found = report
                .data
                .iter()
                .find(|found| found.id.to_string() == id_of(credential));
            row[LAST_USED.1] = json!(
                match (found.map(|found| found.last_used_at), &report.kept_since) {
                    (Some(Some(at)), _) => minute(at),
                    (Some(None), Some(day)) => format!("not since {day}"),
                    _ => "unknown".to_owned(),
                }
            );
            if let Some(found) = found {
                credential["last_used_at"] = json!(found.last_used_at);
            }
        }
        missing = report.missing;
    }
    Ok(missing)
}

pub(super) fn warn(missing: Vec<MissingNode>, errors: &mut dyn Write) -> Result<(), CommandError> {
    for MissingNode { name, reason, .. } in missing {
        writeln!(
            errors,
            "troop: warning: a credential may have been used later at {name}, which {reason}"
        )?;
    }
    Ok(())
}
