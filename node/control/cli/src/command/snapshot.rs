//! `troop snapshot`: works with files that contain the state of a cluster. `restore` and `salvage` need the Raft store,
//! so the main binary implements them.

mod changes;
mod counts;
mod files;
mod records;
mod stored;

use std::io::Write;
use std::path::Path;

use serde_json::{Value, json};
use troop_api_types::backups::Backup;
use troop_backup::{SnapshotReader, verify};

use crate::args::{Output, SnapshotCommand, Tables, Target};
use crate::columns::{cell, print};
use crate::command::status::scoped;
use crate::error::CommandError;
use crate::exit;
use files::{open, report, saved, unusable, write_verified};
use records::{EntityCounts, SnapshotRecords};

pub(super) fn run(
    command: SnapshotCommand,
    tables: Tables<'_>,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<u8, CommandError> {
    match command {
        SnapshotCommand::Restore { .. } | SnapshotCommand::Salvage { .. } => {
            unreachable!("invariant: commands that need the store never get here")
        }
        SnapshotCommand::Save { file, local, target } => save(&file, local, &target, output, errors),
        SnapshotCommand::Apply {
            file,
            key,
            usage,
            change,
            target,
        } => changes::apply(
            &SnapshotRecords::read(&file, &key)?,
            &counts::Counts {
                file: &file,
                key: &key,
                choice: usage,
            },
            &change,
            tables,
            &target,
            output,
            errors,
        ),
        SnapshotCommand::Inspect { file, output: format } => inspect(&file, format, output),
        SnapshotCommand::Verify {
            files,
            output: format,
        } => {
            for (at, file) in files.iter().enumerate() {
                let contents = open(file).and_then(|input| verify(input).map_err(|e| unusable(file, &e)))?;
                let report = report(file, &contents);
                if at > 0 && format == Output::Yaml {
                    output.write_all(b"---\n")?;
                }
                print(
                    format,
                    &report,
                    |report| format!("{}: complete\n", cell(report.get("file"))),
                    output,
                )?;
            }
            Ok(exit::OK)
        }
        SnapshotCommand::Diff {
            from,
            to,
            key,
            target,
        } => {
            let older = SnapshotRecords::read(&from, &key)?;
            let newer = to.map(|to| SnapshotRecords::read(&to, &key)).transpose()?;
            changes::diff(&older, newer, tables, &target, output, errors)
        }
        SnapshotCommand::List {
            output: format,
            start,
        } => stored::list(&start, format, output),
        SnapshotCommand::Fetch { name, file, start } => stored::fetch(&name, file, &start, output),
        SnapshotCommand::Backup(target) => {
            let made = target.post("/troop/backups", &json!({}))?;
            let text = |made: &Backup| format!("{} in {}\n", made.name, made.target);
            target.print(&made, text, output)?;
            Ok(exit::OK)
        }
    }
}

fn save(
    file: &Path,
    local: bool,
    target: &Target,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<u8, CommandError> {
    let mut body = match target.download(&scoped("/troop/snapshot", local)) {
        Err(CommandError::Refused { status: 503, .. }) if !local => {
            let body = target.download(&scoped("/troop/snapshot", true))?;
            target.warn_without_quorum(&Value::Bool(false), errors)?;
            body
        }
        body => body?,
    };
    let contents = write_verified(file, &mut body, |error| target.cut_off(error))?;
    let report = report(file, &contents);
    print(target.output, &report, saved, output)?;
    Ok(exit::OK)
}

fn inspect(file: &Path, format: Output, output: &mut dyn Write) -> Result<u8, CommandError> {
    let mut reader = SnapshotReader::open(open(file)?).map_err(|error| unusable(file, &error))?;
    let mut counts = EntityCounts::default();
    let contents = loop {
        match reader.next_block().map_err(|error| unusable(file, &error))? {
            Some((table, pairs)) => counts.add(table, &pairs),
            None => break reader.contents(),
        }
    };
    let contents = contents.expect("invariant: a file whose blocks ended is complete");
    let mut report = report(file, contents);
    report["records"] = json!(counts.by_entity());
    print(format, &report, inspected, output)?;
    Ok(exit::OK)
}

fn inspected(report: &Value) -> String {
    const FIELDS: [(&str, &str); 8] = [
        ("cluster", "cluster"),
        ("revision", "revision"),
        ("taken at", "taken_at"),
        ("version", "version"),
        ("bytes", "bytes"),
        ("sha256", "sha256"),
        ("events", "events"),
        ("since", "events_from"),
    ];
    let mut text: String = FIELDS
        .iter()
        .map(|(name, field)| format!("{name:<9} {}\n", cell(report.get(*field))))
        .collect();
    for (entity, count) in report["records"].as_object().into_iter().flatten() {
        text.push_str(&format!("{count:>9} {entity}\n"));
    }
    text
}
