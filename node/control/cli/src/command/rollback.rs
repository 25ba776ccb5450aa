//! `troop config rollback`: shows the planned changes, asks for confirmation, and applies exactly those changes. If
//! another client has modified one of the affected entities in the meantime, nothing is changed.

use std::io::Write;

use serde_json::{Value, json};
use troop_api_types::history::{ChangeList, Counts, RollbackHead, RolledBack};
use troop_api_types::impact::Impact;

use super::guard;
use super::history::{change_lines, complete, is_confirmed};
use super::impact;
use super::pending;
use crate::args::{Output, RollbackArgs, Target};
use crate::columns::print;
use crate::error::CommandError;

const PATH: &str = "/troop/history/rollback";

pub(super) fn run(
    args: &RollbackArgs,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    let target = &args.target;
    let mut body = json!({
        "to": args.to, "only": args.only, "entities": args.entities, "comment": args.change.comment,
    });
    let (document, impact) = dry_run(args, &body)?;
    let preview = complete(target, &document)?;
    let impact = (preview.counts.total() > 0).then_some(impact);
    let planned = planned(&preview, impact.as_ref(), target);
    let allowed = impact
        .as_ref()
        .map_or(Ok(()), |impact| impact::check(impact, args.change.impact));
    if preview.counts.total() == 0 {
        // There is nothing to roll back, so list the pending changes. The user may be looking for a change that is not
        // committed yet.
        errors.write_all(pending::Pending::fetch(target, false).lines().as_bytes())?;
    }
    if args.change.dry_run || allowed.is_err() {
        print(target.output, &document, |_| planned, output)?;
        return allowed;
    }
    if preview.counts.total() == 0 {
        return print(
            target.output,
            &document,
            |_| "nothing to change\n".to_owned(),
            output,
        );
    }
    if target.output == Output::Text {
        output.write_all(planned.as_bytes())?;
        output.flush()?;
    } else if !args.change.yes {
        // The user must see the plan before confirming it. It goes to stderr, because stdout is reserved for JSON or
        // YAML.
        errors.write_all(planned.as_bytes())?;
    }
    if !args.change.yes && !is_confirmed("Make these changes? [y/N] ", errors)? {
        return Err(CommandError::Inapplicable("not confirmed".to_owned()));
    }
    if let Some(impact) = impact.as_ref().filter(|_| args.change.yes) {
        impact::warn(impact, errors)?;
    }
    body["if_revision"] = preview.head.revision.into();
    // Send the revision that the preview resolved, because a relative time such as `2d` may now resolve to a later
    // revision.
    if args.to.is_some() {
        body["to"] = preview.head.point.into();
    }
    let query = guard::query(args.change.guard, target)?;
    let document = target.post(&format!("{PATH}{query}"), &body)?;
    let made: RolledBack = target.parse(&document)?;
    let revision = made.head.revision;
    let text = format!("done at revision {revision}\n");
    // If another client made the same changes in the meantime, the rollback changed nothing and there is no guard to
    // wait for.
    let guard = (made.counts.total() > 0).then_some(args.change.guard);
    guard::finish(
        guard.unwrap_or_default(),
        target,
        revision,
        (document, text),
        output,
        errors,
    )
}

/// Previews the rollback, and returns the planned changes and their impact on recent requests. If the nodes cannot
/// compute the impact, it is reported as unknown rather than as an error, because the rollback may be the fix for those
/// nodes.
fn dry_run(args: &RollbackArgs, body: &Value) -> Result<(Value, Impact), CommandError> {
    let (target, path) = (&args.target, format!("{PATH}?dry_run=1"));
    let (mut document, impact) = match target.post(&format!("{path}&impact=1"), body) {
        Err(error @ CommandError::Refused { status: 503, .. }) => {
            (target.post(&path, body)?, Impact::unknown(&error.to_string()))
        }
        response => {
            let document = response?;
            let impact = impact::in_response(target, &document);
            (document, impact)
        }
    };
    if let Some(members) = document.as_object_mut() {
        members.insert("impact".to_owned(), json!(impact));
    }
    Ok((document, impact))
}

fn planned(preview: &ChangeList<RollbackHead>, impact: Option<&Impact>, target: &Target) -> String {
    let Counts {
        create,
        update,
        delete,
    } = preview.counts;
    let mut text = change_lines(preview, Some(target));
    text.push_str(&format!(
        "{create} to create, {update} to update, {delete} to delete\n"
    ));
    if let Some(impact) = impact {
        text = impact::before_counts(&text, impact);
    }
    let names: Vec<&str> = preview.head.left_alone.keys().map(String::as_str).collect();
    if !names.is_empty() {
        text.push_str(&format!(
            "not rolled back: {}\n",
            troop_stdx::escaped(&names.join(", "))
        ));
    }
    text
}
