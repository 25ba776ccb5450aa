//! `troop config history`: who changed what, and what differs between two revisions.

use std::fmt::Write as _;
use std::io;
use std::io::{IsTerminal, Write};

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use troop_api_types::history::{
    ChangeList, Counts, DiffHead, Entry, FieldChange, HistoryPage, Operation, Purged, RecordChange,
    RevisionHead,
};
use troop_stdx::escaped;

use super::pending;
use super::referred_names::ReferredNames;
use crate::args::{HistoryArgs, HistoryCommand, Target};
use crate::columns::{Column, print, render, shortened};
use crate::error::CommandError;

/// The maximum number of revisions per request that the Admin API allows.
const PAGE_MAX: u32 = 1_000;
/// The maximum number of entities that are named in one row of the history table.
const NAMED_MAX: usize = 2;
/// The maximum length of a field value in a diff. Longer values are truncated.
const SHOWN_MAX_CHARS: usize = 120;

const REVISIONS: [Column; 5] = [
    ("REVISION", "revision"),
    ("TIME (UTC)", "when"),
    ("BY", "actor"),
    ("CHANGES", "what"),
    ("COMMENT", "comment"),
];

/// The output of `troop config history`, merged from several pages of the Admin API.
#[derive(Serialize, Deserialize)]
struct Listed<E> {
    revisions: Vec<E>,
    first_revision: Option<u64>,
}

pub(super) fn run(
    args: HistoryArgs,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    let Some(command) = args.command else {
        let mut listed = json!(list(&args)?);
        let pending = pending::Pending::fetch(&args.target, false);
        pending.add_to(&mut listed);
        let text = |listed: &Listed<Entry>| table(&listed.revisions) + &pending.lines();
        return args.target.print(&listed, text, output);
    };
    match command {
        HistoryCommand::Show {
            revision,
            secrets,
            target,
        } => {
            let path = format!("/troop/history/{revision}?secrets={}", u8::from(secrets));
            let document = target.get(&path)?;
            let revision = complete(&target, &document)?;
            print(target.output, &document, |_| shown(&revision, &target), output)
        }
        HistoryCommand::Diff {
            from,
            to,
            entity,
            secrets,
            target,
        } => {
            let secrets = if secrets { "1" } else { "0" };
            let path = format!("/troop/history/{}/diff?secrets={secrets}", percent_encoded(&from));
            let path = with_options(path, &[("to", to.as_deref()), ("entity", entity.as_deref())]);
            let document = target.get(&path)?;
            let difference = complete::<DiffHead>(&target, &document)?;
            print(
                target.output,
                &document,
                |_| changes(&difference, Some(&target)),
                output,
            )
        }
        HistoryCommand::Purge { before, yes, target } => {
            let path = format!("/troop/history?before={}", percent_encoded(&before));
            let planned: Purged = target.parse(&target.delete(&format!("{path}&dry_run=1"))?)?;
            let question = format!(
                "Remove all revisions before {}? A rollback to them is then impossible. [y/N] ",
                planned.first_revision
            );
            if !yes && !is_confirmed(&question, errors)? {
                return Err(CommandError::Inapplicable("not confirmed".to_owned()));
            }
            target.print(&target.delete(&path)?, purged, output)
        }
    }
}

fn purged(purged: &Purged) -> String {
    format!(
        "removed {} events; the history starts at revision {}\n",
        purged.removed_events, purged.first_revision
    )
}

/// Asks a yes/no question on stderr, so that it does not mix with the result. Fails without a terminal, so scripts must
/// pass `--yes`.
pub(super) fn is_confirmed(question: &str, errors: &mut dyn Write) -> Result<bool, CommandError> {
    if !io::stdin().is_terminal() {
        return Err(CommandError::Inapplicable(
            "no terminal to confirm it: add --yes".to_owned(),
        ));
    }
    errors.write_all(question.as_bytes())?;
    errors.flush()?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

/// Fetches pages of the history until it has `--limit` revisions. Each revision is returned as the node's unmodified
/// JSON.
fn list(args: &HistoryArgs) -> Result<Listed<Value>, CommandError> {
    let limit = args.limit as usize;
    let path = format!(
        "/troop/history?size={}&run_time={}",
        args.limit.min(PAGE_MAX),
        u8::from(args.run_time)
    );
    let options = [
        ("entity", args.entity.as_deref()),
        ("since", args.since.as_deref()),
    ];
    let mut next = Some(with_options(path, &options));
    let (mut revisions, mut first_revision) = (Vec::new(), None);
    while let Some(path) = next.take().filter(|_| revisions.len() < limit) {
        let page: HistoryPage<Value> = args.target.parse(&args.target.get(&path)?)?;
        revisions.extend(page.data);
        (first_revision, next) = (Some(page.first_revision), page.next);
    }
    revisions.truncate(limit);
    Ok(Listed {
        revisions,
        first_revision,
    })
}

/// Parses a list of changes. Fails if the list has an `error` field, which the node appends when it cannot finish the
/// list.
pub(super) fn complete<Head: DeserializeOwned>(
    target: &Target,
    document: &Value,
) -> Result<ChangeList<Head>, CommandError> {
    let list: ChangeList<Head> = target.parse(document)?;
    match list.error {
        Some(error) => Err(CommandError::Document(error)),
        None => Ok(list),
    }
}

fn percent_encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

fn with_options(path: String, options: &[(&str, Option<&str>)]) -> String {
    let given = options.iter().filter_map(|(name, value)| Some((name, (*value)?)));
    given.fold(path, |path, (name, value)| {
        format!("{path}&{name}={}", percent_encoded(value))
    })
}

fn table(entries: &[Entry]) -> String {
    let rows = entries.iter().map(|entry| {
        let head = &entry.head;
        json!({"revision": head.revision, "when": when(head), "actor": head.actor, "what": what(entry), "comment": head.comment})
    });
    render(&REVISIONS, &rows.collect::<Vec<_>>())
}

/// Formats the time of a revision, as in `2026-12-24 10:00:00`.
fn when(head: &RevisionHead) -> String {
    let time = head.time.as_ref().and_then(|time| time.get(..19));
    time.unwrap_or("-").replace('T', " ")
}

/// Summarizes the changes of a revision, as in `+ services orders, ~ routes orders, 3 more`.
fn what(entry: &Entry) -> String {
    let named = entry.records.iter().take(NAMED_MAX).map(|record| {
        let name = record.name.as_deref().or(record.id.as_deref());
        heading(record.operation, &record.entity, name.unwrap_or("-"))
    });
    let mut parts: Vec<String> = named.collect();
    match entry.changes.saturating_sub(parts.len() as u64) {
        0 => {}
        more => parts.push(format!("{more} more")),
    }
    parts.join(", ")
}

/// Formats the heading for one changed entity, as in `~ routes orders`.
fn heading(operation: Operation, entity: &str, name: &str) -> String {
    let sign = match operation {
        Operation::Create => '+',
        Operation::Delete => '-',
        Operation::Update => '~',
    };
    format!("{sign} {} {}", escaped(entity), escaped(name))
}

fn shown(revision: &ChangeList<RevisionHead>, target: &Target) -> String {
    let head = &revision.head;
    let comment = head
        .comment
        .as_ref()
        .map(|comment| format!(": {}", escaped(comment)));
    format!(
        "revision {}, {} UTC, by {}{}\n{}",
        head.revision,
        escaped(&when(head)),
        escaped(head.actor.as_deref().unwrap_or("-")),
        comment.unwrap_or_default(),
        changes(revision, Some(target))
    )
}

/// Formats changes that have been made, with their counts in the last line.
fn changes<Head>(list: &ChangeList<Head>, target: Option<&Target>) -> String {
    let Counts {
        create,
        update,
        delete,
    } = list.counts;
    format!(
        "{}{create} created, {update} updated, {delete} deleted\n",
        change_lines(list, target)
    )
}

/// Formats a list of changes with one line per entity and one line per changed field.
/// Values are escaped here, so pass the original list and not the already escaped copy that `print` provides.
pub(super) fn change_lines<Head>(list: &ChangeList<Head>, target: Option<&Target>) -> String {
    let names = ReferredNames::new(target, list.changes.iter().map(RecordChange::newest));
    let mut text = String::new();
    // Writing to a string does not fail.
    for record in &list.changes {
        let heading = |name| heading(record.operation, &record.entity, name);
        let _infallible = match record.name() {
            None => writeln!(text, "{}", heading(&record.id)),
            Some(name) => writeln!(text, "{} ({})", heading(name), escaped(&record.id)),
        };
        for field in record.fields() {
            let value = |value: &Value| shortened(&escaped(&value.to_string()), SHOWN_MAX_CHARS);
            let _infallible = match field {
                FieldChange::Secret { field, .. } => {
                    writeln!(text, "    {}: changed, not shown", escaped(field))
                }
                FieldChange::Shown { field, before, after } => {
                    let (field, [before, after]) = &names.shown(&record.entity, field, [before, after]);
                    writeln!(
                        text,
                        "    {}: {} -> {}",
                        escaped(field),
                        value(before),
                        value(after)
                    )
                }
            };
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_names_the_first_records_and_counts_the_others() {
        let record = |operation: &str, name: Value| json!({"operation": operation, "entity": "routes", "id": "x-1", "name": name});
        let revision = json!({
            "revision": 7, "time": "2026-12-24T10:00:00.123+00:00", "actor": "ann", "comment": null, "changes": 5,
            "records": [record("create", json!("a")), record("delete", Value::Null), record("update", json!("c"))],
        });
        let text = table(&[serde_json::from_value(revision).unwrap()]);
        let line = text.lines().nth(1).unwrap();
        assert!(
            line.contains("7  2026-12-24 10:00:00  ann  + routes a, - routes x-1, 3 more"),
            "{text}"
        );
    }

    #[test]
    fn changed_fields_are_listed_without_secrets() {
        let document = json!({"from": 1, "to": 2, "changes": [{
            "operation": "update", "entity": "plugins", "id": "x", "name": "rate-limiting", "before": {}, "after": {},
            "fields": [{"field": "config.minute", "before": 5, "after": 10}, {"field": "config.redis.password", "secret": true}],
        }], "create": 0, "update": 1, "delete": 0});
        let expected = "~ plugins rate-limiting (x)\n    config.minute: 5 -> 10\n    \
                        config.redis.password: changed, not shown\n0 created, 1 updated, 0 deleted\n";
        assert_eq!(
            changes::<DiffHead>(&serde_json::from_value(document).unwrap(), None),
            expected
        );
    }
}
