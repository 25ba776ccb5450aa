//! `kong config`: the commands for declarative files, implemented with `troop config`. As in Kong, `db_import` deletes
//! nothing. Unlike in Kong, it needs `--yes` for a file that opens access.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Parser;

use super::error::KongError;
use super::running::find;
use super::start::{Environment, Instance, file_error, settings};
use crate::args::{Cli, KnownPlugins, Tables};
use crate::command;
use crate::error::CommandError;
use crate::start_document::StartDocument;

const DEFAULT_FILE: &str = "kong.yml";

/// The example file that `kong config init` writes.
const EXAMPLE: &str = "\
# A declarative configuration: all services, routes, plugins and consumers of the gateway.
# `kong config parse kong.yml` validates it, KONG_DECLARATIVE_CONFIG=/path/to/kong.yml loads it at the start.
_format_version: \"3.0\"

# services:
# - name: example
#   url: http://httpbin.example:8080
#   routes:
#   - name: example
#     paths: [/example]
#   plugins:
#   - name: key-auth
#
# consumers:
# - username: alice
#   keyauth_credentials:
#   - key: choose-a-long-random-key
";

pub(super) fn run(
    words: &[&str],
    has_consent: bool,
    instance: &Instance,
    environment: &Environment,
    tables: Tables<'_>,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), KongError> {
    let prefix = &instance.prefix;
    let parse =
        |file: &str, errors: &mut dyn Write| parse(Path::new(file), instance, environment, tables, errors);
    match words {
        ["parse", file, ..] => {
            parse(file, errors)?;
            writeln!(output, "parse successful")?;
        }
        ["db_import", file, ..] => {
            parse(file, errors)?;
            writeln!(output, "parse successful, beginning import")?;
            // With JSON output, a question goes to standard error and not into the discarded output.
            let mut apply = vec!["config", "apply", "--keep-others", "--output=json"];
            apply.extend(has_consent.then_some("--yes"));
            apply.extend(["--", file]);
            on_node(&apply, prefix, tables, &mut io::sink(), errors)?;
            writeln!(output, "import successful")?;
        }
        ["db_export", rest @ ..] => {
            let file = new_file(rest)?;
            let mut text = Vec::new();
            on_node(&["config", "export"], prefix, tables, &mut text, errors)?;
            write_new(&file, &text)?;
        }
        ["init", rest @ ..] => write_new(&new_file(rest)?, EXAMPLE.as_bytes())?,
        ["parse" | "db_import"] => {
            return Err(KongError::Usage(
                "expected a declarative configuration file".to_owned(),
            ));
        }
        _ => {
            return Err(KongError::Usage(format!(
                "unknown command config {}",
                words.join(" ")
            )));
        }
    }
    Ok(())
}

/// Validates a declarative file exactly as a node with the same settings does at start-up.
fn parse(
    file: &Path,
    instance: &Instance,
    environment: &Environment,
    tables: Tables<'_>,
    errors: &mut dyn Write,
) -> Result<(), KongError> {
    let settings = settings(instance.conf.as_deref(), environment)?;
    let text = StartDocument::File(file.to_owned()).read();
    let text = text.map_err(|source| file_error(file, source))?;
    let registry =
        tables(settings.router_flavor, KnownPlugins::OfNode(&settings)).map_err(KongError::Unparsable)?;
    let document = StartDocument::validate(&text, &registry);
    let document = document.map_err(|error| KongError::Unparsable(error.report()))?;
    for warning in document.warnings() {
        writeln!(errors, "warning: {warning}")?;
    }
    Ok(())
}

/// Runs a `troop` command against the node in `TROOP_ADMIN`, or else against the node that runs in the Kong prefix
/// directory.
fn on_node(
    arguments: &[&str],
    prefix: &Path,
    tables: Tables<'_>,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), KongError> {
    let local = find(prefix).and_then(|node| node.admin);
    let local = local.filter(|_| std::env::var_os("TROOP_ADMIN").is_none());
    let mut arguments = arguments.to_vec();
    if let Some(admin) = &local {
        arguments.splice(2..2, ["--admin", admin]);
    }
    troop(&arguments, tables, output, errors).map_err(|error| match error {
        source @ CommandError::Unreachable { .. } => KongError::NoNode { source },
        error => error.into(),
    })
}

fn troop(
    arguments: &[&str],
    tables: Tables<'_>,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    let cli = Cli::try_parse_from(["troop"].iter().chain(arguments));
    let cli = cli.map_err(|error| CommandError::Usage(error.to_string()))?;
    command::run(cli.command, tables, output, errors).map(drop)
}

fn new_file(words: &[&str]) -> Result<PathBuf, KongError> {
    let path = PathBuf::from(words.first().unwrap_or(&DEFAULT_FILE));
    if path.exists() {
        return Err(KongError::Exists(path));
    }
    Ok(path)
}

/// Creates a new file that only its owner may read, because an export contains credentials and keys.
fn write_new(path: &Path, text: &[u8]) -> Result<(), KongError> {
    use std::os::unix::fs::OpenOptionsExt;
    let mut options = File::options();
    let written = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
        .and_then(|mut file| file.write_all(text));
    written.map_err(|source| file_error(path, source))
}
