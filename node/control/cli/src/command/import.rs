//! `troop import`: copies the configuration of a running Kong into this cluster. An import into a cluster that already has
//! routes or consumers is previewed like every other change, and needs the same consent as a file.

use std::cell::RefCell;
use std::io::Write;

use serde_json::json;
use troop_api_types::impact::Impact;

use super::impact;
use crate::args::{ChangeArgs, ImportArgs};
use crate::columns::print;
use crate::consent::Concerns;
use crate::error::CommandError;
use crate::import;
use crate::progress::Progress;

pub(super) fn run(
    args: &ImportArgs,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    import::check(args)?;
    let progress = RefCell::new(Some(Progress::start()));
    let report = import::copy(
        args,
        &mut |impact, concerns| {
            // The line of progress must be gone before a question.
            drop(progress.take());
            review(args, impact, concerns, output, errors)
        },
        &mut |entity, count| {
            if let Some(progress) = &mut *progress.borrow_mut() {
                progress.show(&format!("reading {entity}: {count} so far"));
            }
        },
    )?;
    drop(progress);
    let (mut document, mut text) = (json!(report.document()), report.text());
    if let Some(impact) = &report.impact {
        text.push_str(&impact::text(impact));
        document["impact"] = json!(impact);
    }
    print(args.target.output, &document, |_| text, output)?;
    match report.not_taken() {
        0 => report
            .impact
            .map_or(Ok(()), |impact| impact::check(&impact, args.impact)),
        count => Err(CommandError::Incomplete { count }),
    }
}

/// Asks before a harmful import, or warns of it. Fails if the import must not be made, and otherwise returns whether the user
/// has consented to its `concerns`.
fn review(
    args: &ImportArgs,
    impact: &Impact,
    concerns: &Concerns,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<bool, CommandError> {
    if let Err(stopped) = impact::check(impact, args.impact) {
        errors.write_all(impact::text(impact).trim_start().as_bytes())?;
        return Err(stopped);
    }
    let asking = ChangeArgs {
        yes: args.yes,
        ..ChangeArgs::default()
    };
    if !args.yes && !concerns.is_empty() {
        if !Concerns::can_ask() {
            return Err(concerns.refusal());
        }
        errors.write_all(impact::text(impact).trim_start().as_bytes())?;
        concerns.ask(errors)?;
    } else if impact::needs_question(impact, &asking, args.target.output) {
        impact::ask(impact, output)?;
    } else {
        impact::warn(impact, errors)?;
    }
    Ok(args.yes || !concerns.is_empty())
}
