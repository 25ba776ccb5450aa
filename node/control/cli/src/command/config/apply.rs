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
use crate::args::{ChangeArgs, ImpactArgs, Output, Target};
use crate::columns::print;
use crate::command::guard;
use crate::command::impact;
use crate::command::pending;
use crate::confirm::confirm;
use crate::error::CommandError;

/// How often the records are compared, at most, when others change the configuration at the same time.
const ATTEMPTS_MAX: u32 = 5;

/// More changes are previewed only on request, and are not listed after they were applied. Both take memory in
/// proportion to the changes, and nobody reads such a list.
const REVIEWED_MAX_CHANGES: usize = 10_000;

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

/// Makes the changes that `compare` finds, all of them or none.
pub(crate) fn apply(
    args: &ChangeArgs,
    target: &Target,
    output: &mut dyn Write,
    errors: &mut dyn Write,
    mut compare: impl FnMut(&mut dyn Write) -> Result<Difference, CommandError>,
) -> Result<(), CommandError> {
    let (mut attempts, mut confirmed) = (0, 0_usize);
    loop {
        attempts += 1;
        let difference = compare(errors)?;
        if args.dry_run {
            match check(&difference, args, target, errors) {
                Err(CommandError::Refused { status: 409, .. }) if attempts < ATTEMPTS_MAX => continue,
                checked => checked?,
            }
            return preview(&difference, args.impact, target, output, errors);
        }
        let Difference {
            revision,
            ref changes,
            records,
            ref overruling,
            ..
        } = difference;
        if changes.is_empty() && overruling.is_empty() {
            let (document, text) = report(changes, revision);
            return print(target.output, &document, |_| text, output);
        }
        let review = review(&difference, args, target, output, errors)?;
        let (_, _, deleted) = changes.counts();
        if !args.yes && !review.is_confirmed && deleted > confirmed.max(records / 2) {
            confirm(
                &format!("This deletes {deleted} of the {records} entities of the cluster. Go on?"),
                errors,
            )?;
            confirmed = deleted;
        }
        let query = guard::query(args.guard, target)?;
        if !overruling.is_empty() {
            // A file that will be refused must not abort a roll-out.
            match check(&difference, args, target, &mut io::sink()) {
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
        match send(
            target,
            difference.envelope(args.comment.as_deref(), &query),
            changes,
        ) {
            Err(CommandError::Refused { status: 409, .. }) if attempts < ATTEMPTS_MAX => {}
            sent => {
                let committed = sent?;
                for warning in &committed.warnings {
                    writeln!(errors, "troop: warning: {}", troop_stdx::escaped(warning))?;
                }
                review.show_unless_confirmed(&difference, target.output, output, errors)?;
                let made = committed.revision;
                return guard::finish(args.guard, target, made, report(changes, made), output, errors);
            }
        }
    }
}

/// Fails with the refusal that the node would give to the changes.
fn check(
    difference: &Difference,
    args: &ChangeArgs,
    target: &Target,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    if difference.changes.is_empty() {
        return Ok(());
    }
    // The roll-outs that would be in the way of a new one are aborted before the changes are sent.
    let query = match difference.overruling.is_empty() {
        true => guard::query(args.guard, target)?,
        false => String::new(),
    };
    if !dry_run(
        target,
        difference.envelope(args.comment.as_deref(), &query),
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

/// What is known about changes before they are applied.
struct Review {
    impact: Option<Impact>,
    /// Whether a person has seen the changes with their impact, and wants them.
    is_confirmed: bool,
}

/// Runs the preview, and asks before a harmful change. Fails if the change must not be made.
fn review(
    Difference {
        changes, registry, ..
    }: &Difference,
    args: &ChangeArgs,
    target: &Target,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<Review, CommandError> {
    let is_skipped = changes.changes().len() > REVIEWED_MAX_CHANGES && !args.impact.fail_on_impact;
    if is_skipped {
        writeln!(
            errors,
            "troop: note: more than {REVIEWED_MAX_CHANGES} changes are listed and previewed only with --dry-run"
        )?;
    }
    let impact = (!is_skipped && !changes.is_empty()).then(|| impact::of_changes(target, changes));
    let mut is_confirmed = false;
    if let Some(impact) = &impact {
        if let Err(stopped) = impact::check(impact, args.impact) {
            show_with(impact, changes, registry, target.output, output)?;
            return Err(stopped);
        }
        if impact::needs_question(impact, args, target.output) {
            show(changes, registry, target.output, output)?;
            impact::ask(impact, output)?;
            is_confirmed = true;
        }
    }
    Ok(Review { impact, is_confirmed })
}

impl Review {
    /// Lists the changes that were applied, and warns if they are harmful.
    fn show_unless_confirmed(
        &self,
        Difference {
            changes, registry, ..
        }: &Difference,
        format: Output,
        output: &mut dyn Write,
        errors: &mut dyn Write,
    ) -> Result<(), CommandError> {
        let Some(impact) = self.impact.as_ref().filter(|_| !self.is_confirmed) else {
            return Ok(());
        };
        if format == Output::Text && changes.changes().len() <= REVIEWED_MAX_CHANGES {
            // The report has the counts of the last line.
            let text = changes.rendered(registry);
            let counts = text.trim_end().rfind('\n').map_or(0, |end| end + 1);
            output.write_all(&text.as_bytes()[..counts])?;
        }
        impact::warn(impact, errors)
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
