//! `troop config export`. A full export is streamed to the output while it is serialized. The entities are held in
//! memory in packed form, because the node sends them grouped by type, whereas the document nests them under their
//! parents.

use std::fs::{File, Permissions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

use serde_json::Value;
use troop_api_types::changes::RecordsQuery;
use troop_declarative::limits::DOCUMENT_MAX_BYTES;
use troop_declarative::{Dialect, Excerpt, Export, Format, Loader, MinimalExport, Outside, environment};
use troop_schema::{MASK, has_mask};

use super::excerpt;
use super::file::with_context;
use super::inventory::{Extent, Inventory};
use super::left_out;
use super::messages::{unusable, warn};
use super::secrets_file;
use crate::args::{ExcerptArgs, Tables, Target, TextFormat};
use crate::error::CommandError;

/// The warning for an export that contains masked secrets. The user may intend the file as a backup, which it cannot
/// be.
const MASKED: &str = "the role of this token does not see secrets: the file has ****** in their place, and no cluster accepts these as secrets";

const TOO_LARGE: &str = "the export is larger than `troop config apply` reads; export parts with --select-tag, or save a snapshot";

const DIFFERS: &str = "applying this export would fail or change something, for example because a stored entity is no longer valid; `troop config diff` shows why";

const FILE_MODE: u32 = 0o600;

/// The options that select which entities are exported.
#[derive(Clone, Copy)]
pub(super) struct Selection<'a> {
    pub(super) excerpt: Option<&'a ExcerptArgs>,
    pub(super) local: bool,
    pub(super) select_tags: &'a [String],
    pub(super) run_time: bool,
    pub(super) skip_consumers: bool,
}

/// Where the export is written, and in which form.
#[derive(Clone, Copy)]
pub(super) struct Destination<'a> {
    pub(super) file: Option<&'a Path>,
    pub(super) format: TextFormat,
    pub(super) minimal: bool,
    pub(super) secrets_file: Option<&'a Path>,
}

pub(super) fn run(
    selection: Selection<'_>,
    destination: Destination<'_>,
    tables: Tables<'_>,
    target: &Target,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    let Destination { file, format, .. } = destination;
    if let Some(name @ ("json" | "yaml")) = file.and_then(Path::to_str) {
        return Err(CommandError::Usage(format!(
            "-o names the output file: write --format {name} for the format, or -o ./{name} for a file of this name"
        )));
    }
    if let Some((file, secrets)) = file.zip(destination.secrets_file)
        && std::path::absolute(file)? == std::path::absolute(secrets)?
    {
        return Err(CommandError::Usage(
            "--file and --secrets-file must name different files".to_owned(),
        ));
    }
    let mut inventory = download(selection, tables, target, errors)?;
    if let Some(args) = selection.excerpt {
        let cut = excerpt::of(args, &inventory.registry, inventory.records)?;
        inventory.records = cut.records;
        warn(&cut.warnings, errors)?;
        return write_minimal(&inventory, (&[], Some(&cut.info)), destination, output, errors);
    }
    if !selection.select_tags.is_empty() {
        left_out::report(&inventory, selection.select_tags, errors)?;
    }
    if destination.minimal {
        return write_minimal(
            &inventory,
            (selection.select_tags, None),
            destination,
            output,
            errors,
        );
    }
    let records = inventory
        .records
        .owned_by(&inventory.registry, selection.select_tags);
    let registry = inventory.registry;
    drop(inventory.records);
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

fn write_minimal(
    inventory: &Inventory,
    (select_tags, excerpt): (&[String], Option<&Excerpt>),
    destination: Destination<'_>,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    refuse_masks(inventory, select_tags)?;
    let mut export = MinimalExport::new(&inventory.registry, &inventory.records, select_tags);
    if let Some(excerpt) = excerpt {
        export = export.into_excerpt(excerpt);
    }
    let text = match destination.format {
        TextFormat::Yaml => export.to_yaml(),
        TextFormat::Json => export.to_json(),
    };
    let save = |path: &Path, text: &str| {
        create_private(path)
            .and_then(|mut file| file.write_all(text.as_bytes()))
            .map_err(|error| unusable(path, &error.to_string()))
    };
    match (destination.secrets_file, export.secrets().len()) {
        (Some(path), _) => save(path, &secrets_file::text(export.secrets()))?,
        (None, 0) => {}
        (None, count) => {
            let text = format!(
                "{count} secret(s) were replaced by variables; add --secrets-file FILE to save their values"
            );
            warn(&[text], errors)?;
        }
    }
    match destination.file {
        Some(path) => save(path, &text)?,
        None => output.write_all(text.as_bytes())?,
    }
    if text.len() > DOCUMENT_MAX_BYTES {
        warn(&[TOO_LARGE], errors)?;
    } else if changes_nothing(&text, &export, inventory) != Some(true) {
        warn(&[DIFFERS], errors)?;
    }
    Ok(output.flush()?)
}

/// Fails if a selected entity contains a masked secret. The mask may hide a vault reference or a hash, and a minimal
/// export must treat those differently from other secrets.
fn refuse_masks(inventory: &Inventory, select_tags: &[String]) -> Result<(), CommandError> {
    let (registry, selected) = (
        &inventory.registry,
        inventory.records.owned_by(&inventory.registry, select_tags),
    );
    for (name, id, record) in selected.iter() {
        if let Some(entity) = registry.entity(name)
            && let Some(field) = registry.mask_sent_back(entity, &record, None)
        {
            return Err(CommandError::Document(format!(
                "--minimal needs a token whose role sees secrets, but the node sent {MASK} for {field} of {name} {id}"
            )));
        }
    }
    Ok(())
}

/// Returns whether applying the exported `text` would leave the cluster's entities unchanged, or `None` if the text
/// cannot be applied.
fn changes_nothing(text: &str, export: &MinimalExport, inventory: &Inventory) -> Option<bool> {
    let Inventory {
        registry, records, ..
    } = inventory;
    let filled = environment::fill(text, &|name| export.secrets().get(name).cloned()).ok()?;
    let outside = Outside::Cluster {
        records,
        keeps_others: false,
    };
    let loader = Loader::new(registry).dialect(Dialect::Deck).outside(outside);
    with_context(|context| {
        let document = loader.load_text(&filled, Format::Either, context).ok()?;
        Some(document.changes(registry, records, context).ok()?.is_empty())
    })
}

/// Downloads the entities to export. The result also includes entities without the `--select-tag` tags, because
/// selected entities may refer to them.
fn download(
    selection: Selection<'_>,
    tables: Tables<'_>,
    target: &Target,
    errors: &mut dyn Write,
) -> Result<Inventory, CommandError> {
    let take = |local| {
        let extent = Extent {
            local,
            skips_consumers: selection.skip_consumers,
            query: None,
        };
        if let Some(args) = selection.excerpt {
            return excerpt::download(args, target, tables, extent);
        }
        if selection.select_tags.is_empty() {
            return Inventory::of(target, tables, extent);
        }
        let query = RecordsQuery {
            select_tags: selection.select_tags.to_vec(),
            ..RecordsQuery::default()
        };
        Inventory::probe(target, tables, extent)?.selecting(target, tables, query)
    };
    let mut inventory = match take(selection.local) {
        Err(CommandError::Refused { status: 503, .. }) if !selection.local => {
            target.warn_without_quorum(&Value::Bool(false), errors)?;
            take(true)
        }
        result => result,
    }?;
    if !selection.run_time {
        inventory.records.drop_made_at_run_time(&inventory.registry);
    }
    if selection.skip_consumers {
        inventory.records.drop_consumers(&inventory.registry);
    }
    Ok(inventory)
}

/// Creates or truncates a file and makes it readable only by its owner, because an export contains credentials and
/// keys.
fn create_private(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    let file = options
        .write(true)
        .create(true)
        .truncate(true)
        .mode(FILE_MODE)
        .open(path)?;
    // The permissions of a pipe or a terminal are left unchanged.
    if file.metadata()?.is_file() {
        file.set_permissions(Permissions::from_mode(FILE_MODE))?;
    }
    Ok(file)
}

/// Writes the export in the given format, and returns the number of bytes written.
fn write(export: &Export<'_>, format: TextFormat, output: &mut dyn Write) -> io::Result<usize> {
    let mut buffered = BufWriter::new(CountingWriter { output, bytes: 0 });
    match format {
        TextFormat::Yaml => export.write_yaml(&mut buffered),
        TextFormat::Json => export.write_json(&mut buffered),
    }?;
    buffered.flush()?;
    Ok(buffered.get_ref().bytes)
}

struct CountingWriter<'a> {
    output: &'a mut dyn Write,
    bytes: usize,
}

impl Write for CountingWriter<'_> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        let written = self.output.write(buffer)?;
        self.bytes += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}
