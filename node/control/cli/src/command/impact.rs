//! Previews the impact of a configuration change on recent requests. It queries the node, prints the result, and
//! prompts the user or stops the command if the change is harmful. If the node cannot compute the impact, it is
//! reported as unknown and the diff is still shown.

use std::io::Write;

use serde_json::{Value, json};
use troop_api_types::impact::{Impact, Verdict, WithImpact};
use troop_stdx::escaped;

use crate::args::{ChangeArgs, ImpactArgs, Output, Target};
use crate::confirm;
use crate::error::CommandError;

/// The maximum size of a list of changes that is sent in one request. It is below the node's default limit on bodies.
const REQUEST_MAX_BYTES: usize = 8 << 20;

/// Returns the impact of changes of the form `{"entity", "id", "after"}`, or `None` if they do not fit into one request.
pub(super) fn of_lines(target: &Target, lines: impl Iterator<Item = Value>) -> Option<Impact> {
    let (mut changes, mut bytes) = (Vec::new(), 0);
    for mut line in lines {
        if let Some(record) = line["after"].as_object_mut() {
            record.retain(|_, value| !value.is_null());
        }
        bytes += line.to_string().len();
        if bytes > REQUEST_MAX_BYTES {
            return None;
        }
        changes.push(line);
    }
    match target.post("/troop/impact", &json!({ "changes": changes })) {
        Ok(response) => Some(in_response(target, &response)),
        Err(CommandError::Refused { status: 413, .. }) => None,
        Err(error) => Some(Impact::unknown(&error.to_string())),
    }
}

pub(super) fn in_response(target: &Target, response: &Value) -> Impact {
    match target.parse::<WithImpact>(response) {
        Ok(WithImpact { impact }) => {
            impact.unwrap_or_else(|| Impact::unknown("the node has sent no preview"))
        }
        Err(error) => Impact::unknown(&error.to_string()),
    }
}

/// Inserts the impact report before the last line of a diff. That line stays last because scripts read the counts from
/// it.
pub(super) fn before_counts(changes: &str, impact: &Impact) -> String {
    let last = changes.trim_end().rfind('\n').map_or(0, |end| end + 1);
    format!("{}{}\n{}", &changes[..last], text(impact), &changes[last..])
}

/// Formats the impact report: an empty line, the summary, the findings (harmful ones are marked with `!`) and the
/// caveats.
pub(super) fn text(impact: &Impact) -> String {
    let mut lines = vec![String::new(), impact.summary.clone()];
    for finding in &impact.findings {
        lines.push(format!(
            "  {} {}",
            if finding.harmful { '!' } else { '-' },
            finding.message
        ));
        lines.extend(finding.examples.iter().map(|example| format!("      {example}")));
    }
    if impact.findings_omitted > 0 {
        lines.push(format!("  and {} more findings", impact.findings_omitted));
    }
    lines.extend(impact.caveats.iter().map(|caveat| format!("  note: {caveat}")));
    lines.iter().map(|line| format!("{}\n", escaped(line))).collect()
}

/// Returns whether the user must be prompted to confirm the change.
pub(super) fn needs_question(impact: &Impact, args: &ChangeArgs, format: Output) -> bool {
    impact.needs_attention() && !args.yes && format == Output::Text && confirm::is_interactive()
}

/// Shows the impact and prompts for confirmation. Fails unless the user confirms. The prompt goes to standard output,
/// because standard error may be redirected.
pub(super) fn ask(impact: &Impact, output: &mut dyn Write) -> Result<(), CommandError> {
    confirm::ask(&format!("{}\nMake this change?", text(impact)), output)
}

/// Prints a warning if a change that was applied without a confirmation prompt is harmful, or if its effect on access is unknown.
pub(super) fn warn(impact: &Impact, errors: &mut dyn Write) -> Result<(), CommandError> {
    if impact.needs_attention() {
        errors.write_all(format!("troop: warning: {}", text(impact).trim_start()).as_bytes())?;
    }
    Ok(())
}

pub(super) fn check(impact: &Impact, args: ImpactArgs) -> Result<(), CommandError> {
    match impact.verdict {
        Verdict::Harmful if args.fail_on_impact => Err(CommandError::HarmfulImpact),
        Verdict::Unknown if args.fail_on_impact && !args.allow_unknown_impact => {
            Err(CommandError::UnknownImpact)
        }
        _ => Ok(()),
    }
}
