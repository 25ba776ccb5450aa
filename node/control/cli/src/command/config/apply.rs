//! Applies a file or a snapshot to a running cluster. It is compared with the records of the cluster, and compared
//! again if others have changed these before the changes are made.

use std::io::Write;
use std::sync::Arc;

use serde_json::{Value, json};
use troop_api_types::impact::Impact;
use troop_declarative::ChangeSet;
use troop_schema::Registry;

use super::send::send;
use crate::args::{GuardArgs, ImpactArgs, Output, Target};
use crate::columns::print;
use crate::command::guard;
use crate::command::impact;
use crate::command::pending;
use crate::confirm::confirm;
use crate::error::CommandError;

/// How often the records are compared, at most, when others change the configuration at the same time.
const ATTEMPTS_MAX: u32 = 5;

/// What has to change in the records that a cluster had at a revision.
pub(crate) struct Difference {
    pub(crate) revision: u64,
    pub(crate) registry: Arc<Registry>,
    pub(crate) changes: ChangeSet,
    /// The number of those records.
    pub(crate) records: usize,
    /// Whether any roll-out is not committed.
    pub(crate) has_rollouts: bool,
    /// The roll-outs whose commit would contradict the file. Applying the file ends them.
    pub(crate) overruling: Vec<u64>,
}

#[derive(Clone, Copy)]
pub(crate) struct ApplyMode<'a> {
    /// Only show the changes.
    pub(crate) dry_run: bool,
    pub(crate) impact: ImpactArgs,
    /// Do not ask before most records are deleted.
    pub(crate) yes: bool,
    /// Why it is done, for the history.
    pub(crate) comment: Option<&'a str>,
    pub(crate) guard: GuardArgs,
}

/// Makes the changes that `compare` finds, all of them or none.
pub(crate) fn apply(
    mode: ApplyMode<'_>,
    target: &Target,
    output: &mut dyn Write,
    errors: &mut dyn Write,
    mut compare: impl FnMut(&mut dyn Write) -> Result<Difference, CommandError>,
) -> Result<(), CommandError> {
    let (mut attempts, mut confirmed) = (0, 0_usize);
    loop {
        attempts += 1;
        let difference = compare(errors)?;
        if mode.dry_run {
            return preview(&difference, mode.impact, target, output, errors);
        }
        let Difference {
            revision,
            registry,
            changes,
            records,
            overruling,
            ..
        } = difference;
        if changes.is_empty() && overruling.is_empty() {
            let (document, text) = report(&changes, revision);
            return print(target.output, &document, |_| text, output);
        }
        if mode.impact.fail_on_impact && !changes.is_empty() {
            let impact = impact::of_changes(target, &changes);
            if let Err(stopped) = impact::check(&impact, mode.impact) {
                show_with(&impact, &changes, &registry, target.output, output)?;
                return Err(stopped);
            }
        }
        let (_, _, deleted) = changes.counts();
        if !mode.yes && deleted > confirmed.max(records / 2) {
            confirm(
                &format!("This deletes {deleted} of the {records} entities of the cluster. Go on?"),
                errors,
            )?;
            confirmed = deleted;
        }
        let query = guard::query(mode.guard, target)?;
        if !overruling.is_empty() {
            for rollout in &overruling {
                pending::withdraw(target, *rollout, errors)?;
            }
            // One of them may have been committed just before, and was then undone or stays.
            match attempts < ATTEMPTS_MAX {
                true => continue,
                false => {
                    return Err(CommandError::Inapplicable(
                        "others keep starting roll-outs of these entities".to_owned(),
                    ));
                }
            }
        }
        match send(target, revision, &changes, mode.comment, &query) {
            Err(CommandError::Refused { status: 409, .. }) if attempts < ATTEMPTS_MAX => {}
            sent => {
                let committed = sent?;
                for warning in &committed.warnings {
                    writeln!(errors, "troop: warning: {}", troop_stdx::escaped(warning))?;
                }
                let made = committed.revision;
                return guard::finish(mode.guard, target, made, report(&changes, made), output, errors);
            }
        }
    }
}

/// Shows the changes, what they would do to recent requests, and the roll-outs that are pending.
pub(crate) fn preview(
    difference: &Difference,
    args: ImpactArgs,
    target: &Target,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    let Difference {
        changes, registry, ..
    } = difference;
    if difference.has_rollouts {
        errors.write_all(pending::Pending::fetch(target, false).lines().as_bytes())?;
    }
    for rollout in &difference.overruling {
        writeln!(errors, "troop: applying this would abort roll-out {rollout}")?;
    }
    if changes.is_empty() {
        return show(changes, registry, target.output, output);
    }
    let impact = impact::of_changes(target, changes);
    show_with(&impact, changes, registry, target.output, output)?;
    impact::check(&impact, args)
}

fn show_with(
    impact: &Impact,
    changes: &ChangeSet,
    registry: &Registry,
    format: Output,
    output: &mut dyn Write,
) -> Result<(), CommandError> {
    if format == Output::Text {
        output.write_all(impact::before_counts(&changes.rendered(registry), impact).as_bytes())?;
        return Ok(output.flush()?);
    }
    let mut document = changes.to_json(registry);
    document["impact"] = json!(impact);
    print(format, &document, |_| String::new(), output)
}

pub(crate) fn show(
    changes: &ChangeSet,
    registry: &Registry,
    format: Output,
    output: &mut dyn Write,
) -> Result<(), CommandError> {
    match format {
        Output::Text => output.write_all(changes.rendered(registry).as_bytes())?,
        _ => return print(format, &changes.to_json(registry), |_| String::new(), output),
    }
    Ok(output.flush()?)
}

/// As a document and as text.
fn report(changes: &ChangeSet, revision: u64) -> (Value, String) {
    let (created, updated, deleted) = changes.counts();
    let report = json!({"create": created, "update": updated, "delete": deleted, "revision": revision});
    let text = match changes.is_empty() {
        true => "nothing to change\n".to_owned(),
        false => {
            format!("{created} created, {updated} updated, {deleted} deleted, at revision {revision}\n")
        }
    };
    (report, text)
}
