//! Applies a declarative file or a snapshot to a running cluster. The input is compared with the cluster's entities. If
//! another client changes those entities before the commit, the comparison is repeated, and so is the question of consent.

use std::io::{self, Write};
use std::sync::Arc;

use serde_json::{Value, json};
use troop_api_types::changes::{CommittedChangeSet, Selection, deletes_nearly_all};
use troop_api_types::impact::Impact;
use troop_declarative::ChangeSet;
use troop_schema::Registry;

use super::send::{Envelope, SentChanges, dry_run, impact_of, line, send, wait_until_served};
use crate::args::{ChangeArgs, ImpactArgs, Output, Target};
use crate::columns::print;
use crate::command::guard;
use crate::command::impact;
use crate::command::pending;
use crate::confirm::{confirm, is_interactive};
use crate::consent::Concerns;
use crate::error::CommandError;

/// The maximum number of attempts to compare and apply, when other clients change the configuration concurrently.
const ATTEMPTS_MAX: u32 = 5;

/// Above this number of changes, `config apply` does not list the applied changes, because such a list is too long to read.
const LISTED_MAX_CHANGES: usize = 10_000;

/// The changes that turn the cluster's configuration at `revision` into the desired configuration.
pub(crate) struct Difference {
    pub(crate) revision: u64,
    pub(crate) registry: Arc<Registry>,
    pub(crate) changes: ChangeSet,
    /// The filter that says which entities were compared.
    pub(crate) selection: Selection,
    /// The number of entities that were read from the cluster.
    pub(crate) records: usize,
    /// The number of entities in the file.
    pub(crate) wanted: usize,
    /// Whether the cluster has entities that the caller's role cannot see or that Kubernetes manages.
    pub(crate) is_partial: bool,
    /// Whether the cluster has a staged roll-out that is not committed yet.
    pub(crate) has_rollouts: bool,
    /// The pending roll-outs that would contradict the file if they were committed. Applying the file aborts them.
    pub(crate) conflicting_rollouts: Vec<u64>,
}

impl Difference {
    fn impact(&self, target: &Target) -> Impact {
        impact_of(
            target,
            self.revision,
            &self.selection,
            self.changes.changes().iter().map(line),
        )
    }

    fn envelope<'a>(&'a self, comment: Option<&'a str>, query: &'a str) -> Envelope<'a> {
        Envelope {
            since: self.revision,
            selection: &self.selection,
            comment,
            query,
            is_rechecked: false,
        }
    }

    fn is_first_load(&self) -> bool {
        self.records == 0 && !self.is_partial
    }

    /// Returns whether the commit succeeds although others have changed the entities that were not compared. Such a write
    /// can turn a harmless change into one that opens access.
    fn tolerates_other_writes(&self) -> bool {
        !self.is_first_load() && (self.is_partial || self.selection != Selection::default())
    }

    /// Returns why the changes need consent. `impact` is `None` if they need no preview.
    fn concerns(&self, impact: Option<&Impact>) -> Concerns {
        // A first load has no protection to lose, so it goes on even if its preview has failed.
        let impact = impact.filter(|impact| impact.access.is_some() || !self.is_first_load());
        let mut concerns = impact.map(Concerns::from_impact).unwrap_or_default();
        let (records, wanted) = (self.records, self.wanted);
        let (_, _, deleted) = self.changes.counts();
        if deleted > records / 2 {
            concerns.add(format!(
                "the change deletes {deleted} of the {records} entities of the cluster"
            ));
        } else if deletes_nearly_all(deleted, wanted) {
            let deleted = troop_stdx::counted(deleted as u64, "entity");
            concerns.add(format!(
                "the change deletes {deleted}, and the file has only {wanted}"
            ));
        }
        concerns
    }
}

/// Atomically applies the changes that `compare` returns. `prepare` writes what must precede them. It is called only when the
/// changes have all the consent that they need, and again for each further attempt.
pub(crate) fn apply(
    args: &ChangeArgs,
    target: &Target,
    output: &mut dyn Write,
    errors: &mut dyn Write,
    mut compare: impl FnMut(&mut dyn Write) -> Result<Difference, CommandError>,
    mut prepare: impl FnMut(&Difference, &mut dyn Write) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let mut attempts = 0;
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
            ref conflicting_rollouts,
            ..
        } = difference;
        if changes.is_empty() && conflicting_rollouts.is_empty() {
            prepare(&difference, errors)?;
            // Another command may have stored the same file a moment ago, as when a pipeline is retried.
            wait_until_served(target, revision)?;
            let (document, text) = report(changes, revision);
            return print(target.output, &document, |_| text, output);
        }
        announce_aborts(conflicting_rollouts, errors)?;
        let query = guard::query(args.guard, target)?;
        let mut envelope = difference.envelope(args.comment.as_deref(), &query);
        envelope.is_rechecked = !args.yes && difference.tolerates_other_writes();
        let mut review = match review(&difference, envelope, args, target, output, errors) {
            Err(CommandError::Refused { status: 409, .. }) if attempts < ATTEMPTS_MAX => continue,
            review => review?,
        };
        if !conflicting_rollouts.is_empty() {
            // Do a dry run first, so that no roll-out is aborted for a file that the node would then refuse.
            match check(&difference, args, target, &mut io::sink()) {
                Err(CommandError::Refused { status: 409, .. }) if attempts < ATTEMPTS_MAX => continue,
                checked => checked?,
            }
            // Some CI systems give their jobs a terminal, and their pipelines must not begin to wait for an answer.
            if !args.yes && !review.is_confirmed && is_interactive() {
                confirm("This aborts a pending roll-out. Go on?", errors)?;
            }
            for rollout in conflicting_rollouts {
                pending::withdraw(target, *rollout, errors)?;
            }
            // Compare again, because one of these roll-outs may have been committed just before the abort. It was then
            // either rolled back or is still in effect.
            match attempts < ATTEMPTS_MAX {
                true => continue,
                false => {
                    return Err(CommandError::Inapplicable(
                        "others keep starting roll-outs of these entities".to_owned(),
                    ));
                }
            }
        }
        prepare(&difference, errors)?;
        envelope.is_rechecked &= !review.has_consent;
        let sent = match review.sent.take() {
            Some(sent) => sent.commit(),
            None => send(target, envelope, changes),
        };
        match sent {
            Err(CommandError::Refused { status: 409, .. }) if attempts < ATTEMPTS_MAX => {}
            sent => {
                let committed = sent?;
                print_warnings(&committed, errors)?;
                review.show_unless_confirmed(&difference, target.output, output, errors)?;
                let made = committed.revision;
                return guard::finish(args.guard, target, made, report(changes, made), output, errors);
            }
        }
    }
}

/// Sends the changes as a dry run, and returns the node's error if it would refuse them.
fn check(
    difference: &Difference,
    args: &ChangeArgs,
    target: &Target,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    if difference.changes.is_empty() {
        return Ok(());
    }
    // Conflicting roll-outs are aborted before the real write, so the dry run omits the roll-out options, which would
    // clash with them.
    let query = match difference.conflicting_rollouts.is_empty() {
        true => guard::query(args.guard, target)?,
        false => String::new(),
    };
    let envelope = difference.envelope(args.comment.as_deref(), &query);
    let response = dry_run(target, envelope, &difference.changes)?;
    print_warnings(&target.parse(&response)?, errors)
}

fn print_warnings(committed: &CommittedChangeSet, errors: &mut dyn Write) -> Result<(), CommandError> {
    for warning in &committed.warnings {
        writeln!(errors, "troop: warning: {}", troop_stdx::escaped(warning))?;
    }
    Ok(())
}

/// Prints a warning if the node would refuse the changes. `config diff` uses it, and must not fail in that case. A role
/// without any write permission gets no warning.
pub(crate) fn warn_of_refusal(
    difference: &Difference,
    target: &Target,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    if difference.changes.is_empty() {
        return Ok(());
    }
    match dry_run(target, difference.envelope(None, ""), &difference.changes) {
        Ok(response) => print_warnings(&target.parse(&response)?, errors)?,
        Err(CommandError::Refused {
            status: 400 | 403 | 409 | 413,
            message,
            ..
        }) if !message.contains("/troop/changes") => {
            writeln!(
                errors,
                "troop: warning: applying this would be refused: {}",
                troop_stdx::escaped(&message)
            )?;
        }
        _ => {}
    }
    Ok(())
}

/// The result of previewing changes before they are applied.
struct Review<'t> {
    impact: Option<Impact>,
    /// The changes, if the node has kept them from the preview. They are discarded before a prompt, because a node keeps only a
    /// few open change sets, and only for minutes.
    sent: Option<SentChanges<'t>>,
    /// Whether the user has seen the changes and their impact, and confirmed them at the prompt.
    is_confirmed: bool,
    /// Whether the changes needed consent, and the user has given it.
    has_consent: bool,
}

/// Runs the preview, and asks before a harmful change. Fails if the change must not be made, or lacks consent.
fn review<'t>(
    difference: &Difference,
    envelope: Envelope<'_>,
    args: &ChangeArgs,
    target: &'t Target,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<Review<'t>, CommandError> {
    let Difference {
        changes, registry, ..
    } = difference;
    let is_large = changes.changes().len() > LISTED_MAX_CHANGES;
    if is_large {
        writeln!(
            errors,
            "troop: note: more than {LISTED_MAX_CHANGES} changes are listed only with --dry-run"
        )?;
    }
    // The first load of a new cluster can neither break nor open anything, and its preview would take as long as the load.
    let is_skipped = is_large
        && difference.is_first_load()
        && !args.impact.fail_on_impact
        && (args.yes || has_no_history(target));
    let (mut sent, mut impact) = (None, None);
    if !is_skipped && difference.conflicting_rollouts.is_empty() {
        (sent, impact) = SentChanges::with_impact(target, envelope, changes)?.unzip();
    }
    let impact = impact.or_else(|| (!is_skipped && !changes.is_empty()).then(|| difference.impact(target)));
    let mut is_confirmed = false;
    if let Some(impact) = &impact {
        if let Err(stopped) = impact::check(impact, args.impact) {
            show_with(impact, changes, registry, target.output, output)?;
            return Err(stopped);
        }
        if impact::needs_question(impact, args, target.output) {
            sent = None;
            if !is_large {
                show(changes, registry, target.output, output)?;
            }
            impact::ask(impact, output)?;
            is_confirmed = true;
        }
    }
    let concerns = difference.concerns(impact.as_ref());
    let needs_consent = !concerns.is_empty();
    if needs_consent && !args.yes && !is_confirmed {
        sent = None;
        if !Concerns::can_ask() {
            // Advising `--yes` would mislead if the node refuses the changes anyway, or if the comparison is outdated.
            check(difference, args, target, &mut io::sink())?;
            if let Some(impact) = impact.as_ref().filter(|_| !is_large) {
                show_with(impact, changes, registry, target.output, output)?;
            }
            return Err(concerns.refusal());
        }
        concerns.ask(errors)?;
    }
    Ok(Review {
        impact,
        sent,
        is_confirmed,
        has_consent: needs_consent,
    })
}

/// Returns whether the cluster is known to remember no change, and so no revoked credential.
fn has_no_history(target: &Target) -> bool {
    let page = target.get("/troop/history?size=1");
    page.is_ok_and(|page| page["data"].as_array().is_some_and(Vec::is_empty))
}

impl Review<'_> {
    /// Lists the applied changes and warns if they are harmful, unless the user has already seen them at the
    /// confirmation prompt.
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
        if format == Output::Text && changes.changes().len() <= LISTED_MAX_CHANGES {
            // The last line, which has the counts, is omitted because the final report prints them.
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
    announce_aborts(&difference.conflicting_rollouts, errors)?;
    if changes.is_empty() {
        return show(changes, registry, target.output, output);
    }
    let impact = difference.impact(target);
    show_with(&impact, changes, registry, target.output, output)?;
    impact::check(&impact, args)
}

fn announce_aborts(rollouts: &[u64], errors: &mut dyn Write) -> io::Result<()> {
    rollouts
        .iter()
        .try_for_each(|rollout| writeln!(errors, "troop: applying this would abort roll-out {rollout}"))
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

/// Returns the summary of the applied changes, both as a JSON document and as text.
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
