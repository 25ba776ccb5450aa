//! `troop config history`: who changed what, and what differs between two revisions.

use std::fmt::Write as _;
use std::io;
use std::io::{IsTerminal, Write};

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use troop_stdx::escaped;

use crate::args::{HistoryArgs, HistoryCommand, Target};
use crate::columns::{Column, cell, print, render, shortened};
use crate::error::CommandError;

/// Revisions per request, which is the limit of the API.
const PAGE_MAX: u32 = 1_000;
/// Records that a line of the list names.
const NAMED_MAX: usize = 2;
/// Longer values are cut off.
const SHOWN_MAX_CHARS: usize = 120;

const REVISIONS: [Column; 5] = [
    ("REVISION", "revision"),
    ("TIME (UTC)", "when"),
    ("BY", "actor"),
    ("CHANGES", "what"),
    ("COMMENT", "comment"),
];

pub(super) fn run(
    args: HistoryArgs,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    let Some(command) = args.command else {
        let document = list(&args)?;
        return print(args.target.output, &document, table, output);
    };
    match command {
        HistoryCommand::Show {
            revision,
            secrets,
            target,
        } => {
            let path = format!("/troop/history/{revision}?secrets={}", u8::from(secrets));
            let revision = complete(&target, &path)?;
            print(target.output, &revision, |_| shown(&revision), output)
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
            let difference = complete(&target, &path)?;
            print(target.output, &difference, |_| changes(&difference), output)
        }
        HistoryCommand::Purge { before, yes, target } => {
            let path = format!("/troop/history?before={}", percent_encoded(&before));
            let planned = target.delete(&format!("{path}&dry_run=1"))?;
            let question = format!(
                "Remove all revisions before {}? A rollback to them is then impossible. [y/N] ",
                cell(planned.get("first_revision"))
            );
            if !yes && !is_confirmed(&question, errors)? {
                return Err(CommandError::Inapplicable("not confirmed".to_owned()));
            }
            print(target.output, &target.delete(&path)?, purged, output)
        }
    }
}

fn purged(document: &Value) -> String {
    format!(
        "removed {} events; the history starts at revision {}\n",
        cell(document.get("removed_events")),
        cell(document.get("first_revision"))
    )
}

/// Asks on the terminal, apart from the result. Scripts must say `--yes`.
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

/// All pages until there are enough revisions.
fn list(args: &HistoryArgs) -> Result<Value, CommandError> {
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
    let (mut revisions, mut first) = (Vec::new(), Value::Null);
    while let Some(path) = next.take().filter(|_| revisions.len() < limit) {
        let mut page = args.target.get(&path)?;
        if let Some(Value::Array(entries)) = page.get_mut("data").map(Value::take) {
            revisions.extend(entries);
        }
        first = page["first_revision"].take();
        next = page["next"].as_str().map(str::to_owned);
    }
    revisions.truncate(limit);
    Ok(json!({ "revisions": revisions, "first_revision": first }))
}

/// A list that the node could not finish ends with an error.
pub(super) fn complete(target: &Target, path: &str) -> Result<Value, CommandError> {
    checked(target.get(path)?)
}

pub(super) fn checked(document: Value) -> Result<Value, CommandError> {
    match document["error"].as_str() {
        Some(error) => Err(CommandError::Document(error.to_owned())),
        None => Ok(document),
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

fn table(document: &Value) -> String {
    let revisions = document["revisions"].as_array().map_or(&[][..], Vec::as_slice);
    let rows: Vec<Value> = revisions
        .iter()
        .map(|revision| {
            let mut row = revision.clone();
            row["when"] = when(revision);
            row["what"] = what(revision).into();
            row
        })
        .collect();
    render(&REVISIONS, &rows)
}

/// `2026-12-24 10:00:00`
fn when(revision: &Value) -> Value {
    let time = revision["time"].as_str().and_then(|time| time.get(..19));
    time.map_or(Value::Null, |time| time.replace('T', " ").into())
}

/// `+ services orders, ~ routes orders, 3 more`
fn what(revision: &Value) -> String {
    let records = revision["records"].as_array().map_or(&[][..], Vec::as_slice);
    let mut parts: Vec<String> = records.iter().take(NAMED_MAX).map(heading).collect();
    let all = revision["changes"].as_u64().unwrap_or_default();
    match all.saturating_sub(parts.len() as u64) {
        0 => {}
        more => parts.push(format!("{more} more")),
    }
    parts.join(", ")
}

/// `~ routes orders`; without a name its id.
fn heading(record: &Value) -> String {
    let sign = match record["operation"].as_str() {
        Some("create") => '+',
        Some("delete") => '-',
        _ => '~',
    };
    let name = record.get("name").filter(|name| name.is_string());
    format!(
        "{sign} {} {}",
        cell(record.get("entity")),
        cell(name.or(record.get("id")))
    )
}

fn shown(document: &Value) -> String {
    let comment = document["comment"]
        .as_str()
        .map(|comment| format!(": {}", escaped(comment)));
    format!(
        "revision {}, {} UTC, by {}{}\n{}",
        document["revision"],
        cell(Some(&when(document))),
        cell(document.get("actor")),
        comment.unwrap_or_default(),
        changes(document)
    )
}

/// One line per record, one line per field that changes, and the counts. Values are shown as JSON, so the document
/// must be the original one, and not the escaped one of `print`.
pub(super) fn changes(document: &Value) -> String {
    let mut text = String::new();
    // Writing to a string does not fail.
    for record in document["changes"].as_array().into_iter().flatten() {
        let id = cell(record.get("id"));
        let _infallible = if record["name"].is_null() {
            writeln!(text, "{}", heading(record))
        } else {
            writeln!(text, "{} ({id})", heading(record))
        };
        for field in record["fields"].as_array().into_iter().flatten() {
            let name = cell(field.get("field"));
            let _infallible = if field["secret"] == true {
                writeln!(text, "    {name}: changed, not shown")
            } else {
                let value = |side: &str| shortened(&escaped(&field[side].to_string()), SHOWN_MAX_CHARS);
                writeln!(text, "    {name}: {} -> {}", value("before"), value("after"))
            };
        }
    }
    let count = |name: &str| document[name].as_u64().unwrap_or_default();
    let (created, updated, deleted) = (count("create"), count("update"), count("delete"));
    let _infallible = writeln!(text, "{created} created, {updated} updated, {deleted} deleted");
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
        let text = table(&json!({ "revisions": [revision] }));
        let line = text.lines().nth(1).unwrap();
        assert!(
            line.contains("7  2026-12-24 10:00:00  ann  + routes a, - routes x-1, 3 more"),
            "{text}"
        );
    }

    #[test]
    fn changed_fields_are_listed_without_secrets() {
        let document = json!({"changes": [{
            "operation": "update", "entity": "plugins", "id": "x", "name": "rate-limiting",
            "fields": [{"field": "config.minute", "before": 5, "after": 10}, {"field": "config.redis.password", "secret": true}],
        }], "create": 0, "update": 1, "delete": 0});
        let expected = "~ plugins rate-limiting (x)\n    config.minute: 5 -> 10\n    \
                        config.redis.password: changed, not shown\n0 created, 1 updated, 0 deleted\n";
        assert_eq!(changes(&document), expected);
    }
}
