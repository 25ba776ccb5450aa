//! `troop import`: copies the configuration of a running Kong into this cluster. An import into a cluster that already has
//! routes or consumers is previewed like every other change, for which Kong is read twice.

use std::io::Write;

use serde_json::json;
use troop_api_types::impact::Impact;

use super::impact;
use crate::args::{ChangeArgs, ImportArgs};
use crate::columns::print;
use crate::error::CommandError;
use crate::import::{self, Report};
use crate::progress::Progress;

pub(super) fn run(
    args: &ImportArgs,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    import::check(args)?;
    // A node that cannot be asked is reported by the import itself.
    let has_any = |path: &str| {
        args.target
            .get(path)
            .is_ok_and(|page| page["data"].get(0).is_some())
    };
    let is_previewed = has_any("/routes?size=1") || has_any("/consumers?size=1");
    let mut report = copy(args, is_previewed)?;
    let impact = preview(args, &report);
    if let Some(impact) = impact.as_ref().filter(|_| !args.dry_run) {
        review(args, impact, output, errors)?;
    }
    if is_previewed && !args.dry_run {
        report = copy(args, false)?;
    }
    let (mut document, mut text) = (json!(report.document()), report.text());
    if let Some(impact) = impact.as_ref().filter(|_| args.dry_run) {
        text.push_str(&impact::text(impact));
        document["impact"] = json!(impact);
    }
    print(args.target.output, &document, |_| text, output)?;
    match report.not_taken() {
        0 => impact.map_or(Ok(()), |impact| impact::check(&impact, args.impact)),
        count => Err(CommandError::Incomplete { count }),
    }
}

/// Asks before a harmful import, or warns of it. Fails if the import must not be made.
fn review(
    args: &ImportArgs,
    impact: &Impact,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    if let Err(stopped) = impact::check(impact, args.impact) {
        errors.write_all(impact::text(impact).trim_start().as_bytes())?;
        return Err(stopped);
    }
    let asking = ChangeArgs {
        yes: args.yes,
        ..ChangeArgs::default()
    };
    match impact::needs_question(impact, &asking, args.target.output) {
        true => impact::ask(impact, output),
        false => impact::warn(impact, errors),
    }
}

fn copy(args: &ImportArgs, keeps_changes: bool) -> Result<Report, CommandError> {
    let (mut progress, verb) = (
        Progress::start(),
        if keeps_changes { "comparing" } else { "copying" },
    );
    import::copy(args, keeps_changes, &mut |entity, count| {
        progress.show(&format!("{verb} {entity}: {count} so far"));
    })
}

/// Returns the impact of the changes that the report has kept, or `None` if it has none.
fn preview(args: &ImportArgs, report: &Report) -> Option<Impact> {
    report.changes().next()?;
    let impact = impact::of_lines(&args.target, report.changes());
    Some(impact.unwrap_or_else(|| Impact::unknown("the import is too large for one request")))
}
