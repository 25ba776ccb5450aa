//! Applies a file or a snapshot to a running cluster. It is compared with the records of the cluster, and compared
//! again if others have changed these before the changes are made.

use std::io::{self, Write};
use std::sync::Arc;

use serde_json::{Value, json};
use troop_api_types::changes::Selection;
use troop_api_types::impact::Impact;
use troop_declarative::ChangeSet;
use troop_schema::Registry;

use super::send::{Envelope, dry_run, send};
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
    /// The entities that were compared.
    pub(crate) selection: Selection,
    /// The number of those records.
    pub(crate) records: usize,
    /// Whether any roll-out is not committed.
    pub(crate) has_rollouts: bool,
    /// The roll-outs whose commit would contradict the file. Applying the file ends them.
    pub(crate) overruling: Vec<u64>,
}

impl Difference {
    fn envelope<'a>(&'a self, comment: Option<&'a str>, query: &'a str) -> Envelope<'a> {
        Envelope {
            since: self.revision,
            selection: &self.selection,
            comment,
            query,
        }
    }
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
            match check(&difference, mode, target, errors) {
                Err(CommandError::Refused { status: 409, .. }) if attempts < ATTEMPTS_MAX => continue,
                checked => checked?,
            }
            return preview(&difference, mode.impact, target, output, errors);
        }
        let Difference {
            revision,
            ref registry,
            ref changes,
            records,
            ref overruling,
            ..
        } = difference;
        if changes.is_empty() && overruling.is_empty() {
            let (document, text) = report(changes, revision);
            return print(target.output, &document, |_| text, output);
        }
        if mode.impact.fail_on_impact && !changes.is_empty() {
            let impact = impact::of_changes(target, changes);
            if let Err(stopped) = impact::check(&impact, mode.impact) {
                show_with(&impact, changes, registry, target.output, output)?;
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
            // A file that will be refused must not abort a roll-out.
            match check(&difference, mode, target, &mut io::sink()) {
                Err(CommandError::Refused { status: 409, .. }) if attempts < ATTEMPTS_MAX => continue,
                checked => checked?,
            }
            for rollout in overruling {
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
        match send(target, difference.envelope(mode.comment, &query), changes) {
            Err(CommandError::Refused { status: 409, .. }) if attempts < ATTEMPTS_MAX => {}
            sent => {
                let committed = sent?;
                for warning in &committed.warnings {
                    writeln!(errors, "troop: warning: {}", troop_stdx::escaped(warning))?;
                }
                let made = committed.revision;
                return guard::finish(mode.guard, target, made, report(changes, made), output, errors);
            }
        }
    }
}

/// Fails with the refusal that the node would give to the changes.
fn check(
    difference: &Difference,
    mode: ApplyMode<'_>,
    target: &Target,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    if difference.changes.is_empty() {
        return Ok(());
    }
    // The roll-outs that would be in the way of a new one are aborted before the changes are sent.
    let query = match difference.overruling.is_empty() {
        true => guard::query(mode.guard, target)?,
        false => String::new(),
    };
    if !dry_run(
        target,
        difference.envelope(mode.comment, &query),
        &difference.changes,
    )? {
        writeln!(
            errors,
            "troop: warning: the node is too old to say whether it would accept these changes"
        )?;
    }
    Ok(())
}

/// For `config diff`, which succeeds in any case. A role that may not write at all gets no warning.
pub(crate) fn warn_of_refusal(
    difference: &Difference,
    target: &Target,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    if difference.changes.is_empty() {
        return Ok(());
    }
    if let Err(CommandError::Refused {
        status: 400 | 403 | 409 | 413,
        message,
        ..
    }) = dry_run(target, difference.envelope(None, ""), &difference.changes)
        && !message.contains("/troop/changes")
    {
        writeln!(
            errors,
            "troop: warning: applying this would be refused: {}",
            troop_stdx::escaped(&message)
        )?;
    }
    Ok(())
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
