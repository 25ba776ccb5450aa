//! The code path through which commands change entities. It sends the batch as a dry run, shows the planned changes,
//! asks for confirmation if they are harmful, and commits. If another client changes one of the entities in the
//! meantime, the command restarts from the new state, so that the other change is not overwritten.

mod difference;

use std::io::Write;
use std::rc::Rc;

use serde_json::{Value, json};
use troop_api_types::changes::BatchResponse;
use troop_api_types::impact::Impact;
use troop_schema::{CALLER_BLOCKS, Registry};

use self::difference::Difference;
use super::{guard, impact, pending, schemas};
use crate::args::{ChangeArgs, Output, Tables, Target};
use crate::batch::{Batch, Sent};
use crate::columns::print;
use crate::confirm;
use crate::error::CommandError;

/// The maximum number of attempts when a command conflicts with concurrent changes. One of the competing commands
/// succeeds in each round, so this many commands can change the same entity at once.
const ATTEMPTS_MAX: usize = 32;

/// The context with which a command previews and commits a configuration change.
pub(super) struct Changer<'a> {
    pub(super) args: &'a ChangeArgs,
    pub(super) target: &'a Target,
    pub(super) output: &'a mut dyn Write,
    pub(super) errors: &'a mut dyn Write,
    tables: Tables<'a>,
    /// The schema registry including plugin schemas, which identifies the fields that are secrets. It is loaded on
    /// first use, because plugin schemas are slow to load.
    with_plugins: Option<Rc<Registry>>,
    /// Whether standard output is reserved for a newly generated secret, so that a script can capture it.
    prints_secret: bool,
}

pub(super) struct Committed {
    pub(super) response: BatchResponse,
    guard: Option<u64>,
    is_unchanged: bool,
}

impl<'a> Changer<'a> {
    pub(super) fn new(
        args: &'a ChangeArgs,
        target: &'a Target,
        tables: Tables<'a>,
        output: &'a mut dyn Write,
        errors: &'a mut dyn Write,
    ) -> Self {
        Changer {
            args,
            target,
            output,
            errors,
            tables,
            with_plugins: None,
            prints_secret: false,
        }
    }

    /// Runs a command that reads entities and commits a batch, and repeats it after a concurrent change.
    pub(super) fn run(
        mut self,
        mut command: impl FnMut(&mut Self) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        for _ in 1..ATTEMPTS_MAX {
            match command(&mut self) {
                Err(CommandError::ConcurrentChange) => {}
                ended => return ended,
            }
        }
        command(&mut self)
    }

    pub(super) fn reserve_output_for_secret(&mut self) {
        self.prints_secret = true;
    }

    /// Asks whether to go on despite `danger`, or only warns of it if nobody can answer.
    pub(super) fn warn_or_ask(&mut self, danger: &str) -> Result<(), CommandError> {
        if self.args.yes
            || self.args.dry_run
            || self.target.output != Output::Text
            || !confirm::is_interactive()
        {
            return Ok(writeln!(self.errors, "troop: warning: {danger}")?);
        }
        confirm::ask(&format!("{danger}. Make this change?"), self.output)
    }

    /// Returns a registry with the schemas of all entities and, if `plugin` is given, the schema of that plugin.
    pub(super) fn registry(&mut self, plugin: Option<&str>) -> Result<Rc<Registry>, CommandError> {
        if let (None, Some(plugin)) = (&self.with_plugins, plugin) {
            self.with_plugins = Some(Rc::new(schemas::with_plugin(plugin, self.tables, self.target)?));
        }
        Ok(self
            .with_plugins
            .clone()
            .unwrap_or_else(|| Rc::new(schemas::built_in())))
    }

    /// Previews the batch, asks for confirmation if necessary, and commits it. With `--dry-run`, it only prints the
    /// plan and returns `None`.
    pub(super) fn commit(&mut self, mut batch: Batch) -> Result<Option<Committed>, CommandError> {
        let (args, target) = (self.args, self.target);
        let registry = self.registry(plugin_of(&batch))?;
        let query = guard::query(args.guard, target)?;
        let (mut plan, impact) = self.plan(&mut batch, &query)?;
        let planned = Difference::of(&batch, &plan.response, &registry, target);
        // The impact preview covers only configuration, not blocks. `troop block` prints its own estimate of the
        // refused traffic.
        let is_block = batch
            .operations
            .iter()
            .all(|operation| operation.entity == CALLER_BLOCKS);
        let impact = (!planned.is_empty() && !is_block).then_some(impact);
        let allowed = impact
            .as_ref()
            .map_or(Ok(()), |impact| impact::check(impact, args.impact));
        if args.dry_run || allowed.is_err() {
            self.print_warnings_and_notes(&plan.warnings, &batch.notes)?;
            show_plan(&planned, impact.as_ref(), target.output, self.output)?;
            return allowed.map(|()| None);
        }
        // A write that changes no value is skipped only if no roll-out is pending, because it would still abort a
        // pending roll-out of different values.
        if planned.is_empty() && pending::Pending::fetch(target, false).is_empty() {
            self.print_warnings_and_notes(&plan.warnings, &[])?;
            for (result, operation) in plan.response.results.iter_mut().zip(&batch.operations) {
                result.body = json!(operation.before.as_ref().map(|stored| &stored.record));
            }
            return Ok(Some(Committed {
                response: plan.response,
                guard: None,
                is_unchanged: true,
            }));
        }
        let question = impact
            .as_ref()
            .filter(|impact| impact::needs_question(impact, args, target.output));
        if let Some(impact) = question {
            self.output.write_all(planned.text().as_bytes())?;
            self.output.flush()?;
            self.print_warnings_and_notes(&plan.warnings, &batch.notes)?;
            impact::ask(impact, self.output)?;
        }
        let mut made = batch.send(target, &query, args.comment.as_deref())?;
        if question.is_some() {
            made.warnings.retain(|warning| !plan.warnings.contains(warning));
            self.print_warnings_and_notes(&made.warnings, &[])?;
        } else {
            // The diff is computed again from the real response, because new entities had different ids in the dry run.
            self.show(&Difference::of(&batch, &made.response, &registry, target))?;
            self.print_warnings_and_notes(&made.warnings, &batch.notes)?;
            impact
                .iter()
                .try_for_each(|impact| impact::warn(impact, self.errors))?;
        }
        Ok(Some(Committed {
            response: made.response,
            guard: made.guard,
            is_unchanged: false,
        }))
    }

    /// Prints the result of the command: `document` for JSON or YAML output, otherwise `text`. With `--guard` or
    /// `--rollout`, it also waits for the outcome of the change.
    pub(super) fn finish(
        &mut self,
        committed: &Committed,
        document: Value,
        text: String,
    ) -> Result<(), CommandError> {
        let (args, target) = (self.args.guard, self.target);
        let text = if committed.is_unchanged {
            "nothing to change\n".to_owned()
        } else {
            text
        };
        let Some(revision) = committed.guard else {
            return print(target.output, &document, |_| text, self.output);
        };
        if !self.prints_secret || target.output != Output::Text {
            return guard::finish(args, target, revision, (document, text), self.output, self.errors);
        }
        print(target.output, &document, |_| text, self.output)?;
        let mut state = Vec::new();
        let ended = guard::finish(
            args,
            target,
            revision,
            (document, String::new()),
            &mut state,
            self.errors,
        );
        self.errors.write_all(&state)?;
        ended
    }

    /// Returns whether the change may still be a pending roll-out after [`Changer::finish`] has succeeded.
    pub(super) fn may_be_pending(&self) -> bool {
        let guard = self.args.guard;
        guard.rollout.is_some() && (guard.detach || guard.confirm_within.is_some())
    }

    /// Prints sentences about the effect of the change. With JSON or YAML output, they go to standard error.
    pub(super) fn explain(&mut self, lines: &[String]) -> Result<(), CommandError> {
        for line in lines {
            match self.target.output {
                Output::Text => writeln!(self.output, "{line}")?,
                _ => writeln!(self.errors, "troop: note: {line}")?,
            }
        }
        Ok(())
    }

    /// Sends the batch as a dry run, and returns the result with the change's impact on recent requests. If the nodes
    /// cannot compute the impact, it is reported as unknown rather than as an error, because the change may be the fix
    /// for those nodes.
    fn plan(&self, batch: &mut Batch, query: &str) -> Result<(Sent, Impact), CommandError> {
        let dry_run = format!("{query}{}dry_run=1", if query.is_empty() { '?' } else { '&' });
        let mut send = |query: &str| {
            let sent = batch.send(self.target, query, self.args.comment.as_deref());
            sent.map_err(CommandError::of_dry_run)
        };
        match send(&format!("{dry_run}&impact=1")) {
            Ok(plan) => {
                let impact = impact::in_response(self.target, &plan.document);
                Ok((plan, impact))
            }
            Err(CommandError::Refused {
                status: 429 | 500..,
                message,
                ..
            }) => Ok((send(&dry_run)?, Impact::unknown(&message))),
            Err(error) => Err(error),
        }
    }

    /// Prints the diff in text mode only. With JSON or YAML output, the command prints nothing but its result document.
    fn show(&mut self, difference: &Difference<'_>) -> Result<(), CommandError> {
        match (self.target.output, self.prints_secret) {
            (Output::Text, true) => self.errors.write_all(difference.text().as_bytes())?,
            (Output::Text, false) => self.output.write_all(difference.text().as_bytes())?,
            _ => {}
        }
        Ok(self.output.flush()?)
    }

    fn print_warnings_and_notes(
        &mut self,
        warnings: &[String],
        notes: &[String],
    ) -> Result<(), CommandError> {
        for warning in warnings {
            writeln!(self.errors, "troop: warning: {warning}")?;
        }
        for note in notes {
            writeln!(self.errors, "troop: note: {note}")?;
        }
        Ok(())
    }
}

/// The name of the plugin that the batch configures. No command configures two plugins.
fn plugin_of(batch: &Batch) -> Option<&str> {
    let operation = batch
        .operations
        .iter()
        .find(|operation| operation.entity == "plugins")?;
    let stored = operation.before.as_ref().map(|stored| &stored.record);
    stored.or(operation.body.as_ref())?["name"].as_str()
}

/// Prints the planned changes and their impact in the same format as `troop config diff`.
fn show_plan(
    planned: &Difference<'_>,
    impact: Option<&Impact>,
    format: Output,
    output: &mut dyn Write,
) -> Result<(), CommandError> {
    let (mut document, mut text) = (planned.to_json(), planned.text() + &planned.counts());
    if let Some(impact) = impact {
        document["impact"] = json!(impact);
        text = impact::before_counts(&text, impact);
    }
    print(format, &document, |_| text, output)
}
