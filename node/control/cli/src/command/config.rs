//! `troop config validate | diff | apply | export`: the configuration as a declarative file. The CLI computes the diff
//! itself: it downloads the entities from the node and sends back a list of changes. The node applies them only if none
//! of the compared entities has changed since the download. Otherwise the file is compared again.

pub(super) mod apply;
mod compare;
mod excerpt;
mod export;
mod file;
mod folder;
mod from_openapi;
pub(super) mod inventory;
mod left_out;
mod messages;
mod secrets_file;
mod send;

use std::io::Write;

use serde_json::{Value, json};
use troop_api_types::changes::ChangeSetState;
use troop_declarative::Document;
use troop_schema::{Flavor, Registry};

use self::apply::{apply, preview, warn_of_refusal};
use self::compare::compare;
use self::file::Texts;
use self::messages::warn;
use crate::args::{ConfigCommand, DocumentArgs, KnownPlugins, Output, Tables, Target, TextFormat};
use crate::columns::print;
use crate::error::CommandError;
use crate::exit;

/// The warning that `config validate` prints for expression routes, because it does not know the cluster's
/// `router_flavor`.
const EXPRESSIONS: &str = "routes with an `expression` need nodes with `router_flavor = expressions`";

/// The message that `config validate` prints if the file refers to environment variables that are not set.
const VALID_SO_FAR: &str = "valid, as far as can be seen without the missing variables\n";

pub(super) fn run(
    command: ConfigCommand,
    tables: Tables<'_>,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<u8, CommandError> {
    match command {
        ConfigCommand::Validate { file, output: format } => {
            let (texts, missing) = Texts::read_to_validate(&file, errors)?;
            warn(&missing, errors)?;
            // The cluster's router flavor is unknown, so the file is validated with the flavor that accepts the most.
            let registry =
                tables(Flavor::Expressions, KnownPlugins::Bundled).map_err(CommandError::Document)?;
            let (document, warnings) = texts.validate(&registry)?;
            warn(&warnings, errors)?;
            let Some(document) = document else {
                let report = json!({"valid": true});
                print(format, &report, |_| VALID_SO_FAR.to_owned(), output)?;
                return Ok(exit::OK);
            };
            if has_expressions(&document) {
                warn(&[EXPRESSIONS], errors)?;
            }
            let count = document.records().len();
            let report = json!({"valid": true, "records": count});
            let entities = if count == 1 { "entity" } else { "entities" };
            print(
                format,
                &report,
                |_| format!("valid: {count} {entities}\n"),
                output,
            )?;
            Ok(exit::OK)
        }
        ConfigCommand::Diff {
            file,
            keep_others,
            skip_consumers,
            impact,
            target,
        } => {
            let texts = Texts::read(&file, errors)?;
            let (difference, warnings) = compare(&texts, tables, &target, keep_others, skip_consumers)?;
            warn(&warnings, errors)?;
            let previewed = preview(&difference, impact, &target, output, errors);
            warn_of_refusal(&difference, &target, errors)?;
            previewed?;
            Ok(
                if difference.changes.is_empty() && difference.conflicting_rollouts.is_empty() {
                    exit::OK
                } else {
                    exit::DIFFERS
                },
            )
        }
        ConfigCommand::Apply {
            file,
            keep_others,
            skip_consumers,
            change,
            target,
        } => {
            let texts = Texts::read(&file, errors)?;
            let mut has_warned = false;
            let compare = |errors: &mut dyn Write| {
                let (difference, warnings) = compare(&texts, tables, &target, keep_others, skip_consumers)?;
                if !std::mem::replace(&mut has_warned, true) {
                    warn(&warnings, errors)?;
                }
                Ok(difference)
            };
            apply(&change, &target, output, errors, compare, |_, _| Ok(()))?;
            Ok(exit::OK)
        }
        ConfigCommand::FromOpenapi {
            file,
            url,
            validate_requests,
            output: format,
        } => from_openapi::run(&file, (url.as_deref(), validate_requests), format, output, errors),
        ConfigCommand::Schema { output: format } => schema(tables, format, output),
        ConfigCommand::History(_) | ConfigCommand::Rollback(_) => {
            unreachable!("invariant: these have files of their own")
        }
        ConfigCommand::Result { id, target } => result(&id, &target, output),
        ConfigCommand::Export {
            minimal,
            excerpt,
            secrets_file,
            local,
            select_tags,
            run_time,
            skip_consumers,
            file,
            format,
            target,
        } => {
            let selection = export::Selection {
                excerpt: excerpt.is_wanted().then_some(&excerpt),
                local,
                select_tags: &select_tags,
                run_time,
                skip_consumers,
            };
            let format = format.unwrap_or(match target.output {
                Output::Json => TextFormat::Json,
                Output::Text | Output::Yaml | Output::Csv => TextFormat::Yaml,
            });
            let destination = export::Destination {
                file: file.as_deref(),
                format,
                minimal: minimal || excerpt.is_wanted(),
                secrets_file: secrets_file.as_deref(),
            };
            export::run(selection, destination, tables, &target, output, errors)?;
            Ok(exit::OK)
        }
    }
}

/// Reads declarative files without a cluster, for a command that needs only their entities.
pub(super) fn read_files(
    args: &DocumentArgs,
    registry: &Registry,
    errors: &mut dyn Write,
) -> Result<Document, CommandError> {
    let (texts, missing) = Texts::read_to_validate(args, errors)?;
    warn(&missing, errors)?;
    let unknown =
        || CommandError::Inapplicable("the files cannot be read without the missing variables".to_owned());
    texts.validate(registry)?.0.ok_or_else(unknown)
}

fn has_expressions(document: &Document) -> bool {
    let mut routes = document.records().of("routes");
    routes.any(|(_, route)| route.get("expression").is_some_and(Value::is_string))
}

fn schema(tables: Tables<'_>, format: Output, output: &mut dyn Write) -> Result<u8, CommandError> {
    let registry = tables(Flavor::Expressions, KnownPlugins::Bundled).map_err(CommandError::Document)?;
    let schema = troop_declarative::file_schema(&registry);
    print(format, &schema, |_| format!("{schema:#}\n"), output)?;
    Ok(exit::OK)
}

fn result(id: &str, target: &Target, output: &mut dyn Write) -> Result<u8, CommandError> {
    let document = target.get(&format!("/troop/changes/{id}"))?;
    let (code, text) = match target.parse(&document)? {
        ChangeSetState::Made { revision } => (exit::OK, format!("made at revision {revision}\n")),
        ChangeSetState::Unknown => (exit::FAILED, "not made in the last hour\n".to_owned()),
        ChangeSetState::Open | ChangeSetState::Committing => (exit::UNKNOWN, "not made yet\n".to_owned()),
    };
    print(target.output, &document, |_| text, output)?;
    Ok(code)
}
