//! `troop config export`. The text is written while it is made. The records stay in memory, packed: a node sends them
//! by type, and the document nests them in their parents.

use std::fs::{File, Permissions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

use serde_json::Value;
use troop_declarative::Export;
use troop_declarative::limits::DOCUMENT_MAX_BYTES;
use troop_schema::MASK;

use super::inventory::Inventory;
use super::messages::{unusable, warn};
use crate::args::{Tables, Target, TextFormat};
use crate::error::CommandError;

/// The file may be meant as a backup.
const MASKED: &str = "the role of this token does not see secrets: the file has ****** in their place, and no cluster accepts these as secrets";

const TOO_LARGE: &str = "the export is larger than `troop config apply` reads; export parts with --select-tag, or save a snapshot";

const FILE_MODE: u32 = 0o600;

/// Which records are exported.
#[derive(Clone, Copy)]
pub(super) struct Selection<'a> {
    pub(super) local: bool,
    pub(super) select_tags: &'a [String],
    pub(super) run_time: bool,
    pub(super) skip_consumers: bool,
}

pub(super) fn run(
    selection: Selection<'_>,
    (file, format): (Option<&Path>, TextFormat),
    tables: Tables<'_>,
    target: &Target,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    if let Some(name @ ("json" | "yaml")) = file.and_then(Path::to_str) {
        return Err(CommandError::Usage(format!(
            "-o names the output file: write --format {name} for the format, or -o ./{name} for a file of this name"
        )));
    }
    let Inventory {
        registry, records, ..
    } = selected(selection, tables, target, errors)?;
    if records.iter().any(|(_, _, record)| record.values().any(has_mask)) {
        warn(&[MASKED], errors)?;
    }
    let export = Export::nested(&registry, &records).selecting(selection.select_tags);
    let bytes = match file {
        Some(path) => create_private(path)
            .and_then(|mut file| write(&export, format, &mut file))
            .map_err(|error| unusable(path, &error.to_string()))?,
        None => write(&export, format, output)?,
    };
    if bytes > DOCUMENT_MAX_BYTES {
        warn(&[TOO_LARGE], errors)?;
    }
    Ok(())
}

fn selected(
    selection: Selection<'_>,
    tables: Tables<'_>,
    target: &Target,
    errors: &mut dyn Write,
) -> Result<Inventory, CommandError> {
    let mut inventory = match Inventory::take(target, tables, selection.local) {
        Err(CommandError::Refused { status: 503, .. }) if !selection.local => {
            target.warn_without_quorum(&Value::Bool(false), errors)?;
            Inventory::take(target, tables, true)
        }
        result => result,
    }?;
    if !selection.run_time {
        inventory.records.drop_made_at_run_time(&inventory.registry);
    }
    if selection.skip_consumers {
        inventory.records.drop_consumers(&inventory.registry);
    }
    inventory.records = inventory.records.tagged(selection.select_tags);
    Ok(inventory)
}

fn has_mask(value: &Value) -> bool {
    match value {
        Value::String(text) => text.contains(MASK),
        Value::Array(list) => list.iter().any(has_mask),
        Value::Object(members) => members.values().any(has_mask),
        _ => false,
    }
}

/// An export holds credentials and keys: only the file's owner may read it, also if the file existed before.
fn create_private(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    let file = options
        .write(true)
        .create(true)
        .truncate(true)
        .mode(FILE_MODE)
        .open(path)?;
    // Not on a pipe or a terminal.
    if file.metadata()?.is_file() {
        file.set_permissions(Permissions::from_mode(FILE_MODE))?;
    }
    Ok(file)
}

/// Returns the number of bytes.
fn write(export: &Export<'_>, format: TextFormat, output: &mut dyn Write) -> io::Result<usize> {
    let mut buffered = BufWriter::new(Counted { output, bytes: 0 });
    match format {
        TextFormat::Yaml => export.write_yaml(&mut buffered),
        TextFormat::Json => export.write_json(&mut buffered),
    }?;
    buffered.flush()?;
    Ok(buffered.get_ref().bytes)
}

struct Counted<'a> {
    output: &'a mut dyn Write,
    bytes: usize,
}

impl Write for Counted<'_> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        let written = self.output.write(buffer)?;
        self.bytes += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}
