//! The command-line interface: argument parsing, and the commands that call a running node's Admin API. `start` and
//! `recover` need the Raft store, so this crate only parses them and the main binary runs them (see [`Begin`]).
//!
//! The flags of `start` are generated from the table of settings, so a new setting automatically becomes a flag. Exit
//! codes (see [`exit`]) are stable.

mod args;
mod batch;
mod client;
mod columns;
mod command;
mod confirm;
mod connect;
mod consent;
mod daemon;
mod download;
mod edit;
mod error;
mod escaping;
pub mod exit;
mod help;
mod http;
mod import;
mod kong;
mod listeners;
mod listing;
mod node_name;
mod old_node;
mod progress;
mod records;
mod start;
mod start_document;
mod starter;
mod target_args;
mod tell_ready;
mod typed;

use std::ffi::OsString;
use std::io::{IsTerminal, Write};
use std::path::PathBuf;

pub use args::{KnownPlugins, Tables};
use clap::{CommandFactory, Parser, error::ErrorKind};
pub use command::{FoundPlugin, Inspect, LOG_FILE, Need, PluginCheck, PluginNeeds, set_commit};
pub use connect::AdminAddress;
pub use error::CommandError;
pub use import::{ImportRun, LocalAdminApi, Report, import_database, import_from_api};
pub use start::{SettingsFailure, StartArgs, environment};
pub use start_document::StartDocument;
pub use starter::Starter;
use troop_stdx::escaped;

use args::{AuditCommand, Cli, Command, PluginCommand, SnapshotCommand};
use escaping::Escaping;

/// The action that the main binary must perform after this crate has handled the command line.
#[derive(Debug)]
pub enum Begin {
    Start(StartArgs),
    Recover {
        start: StartArgs,
        yes: bool,
    },
    /// Make a new cluster from the snapshot in `file`.
    Restore {
        file: PathBuf,
        start: StartArgs,
    },
    /// Save the state of a stopped node to `file`.
    Salvage {
        file: PathBuf,
        start: StartArgs,
    },
    /// Run the start-up checks on these settings. `troop settings` has already printed their values.
    Check(StartArgs),
    /// Run `troop plugin check`, which needs the Lua runtime to load the plugins.
    CheckPlugins(PluginCheck),
    Done(u8),
}

/// Parses the command line, whose first item is the executable name, and runs the command unless it needs the Raft
/// store.
pub fn begin(args: impl IntoIterator<Item = OsString>, tables: Tables<'_>) -> Begin {
    columns::fit_to_terminal();
    confirm::detect_terminal();
    let mut output = std::io::stdout().lock();
    // Standard error is not locked, because another thread may draw the progress.
    let mut errors = std::io::stderr();
    begin_with(args, tables, &mut output, &mut errors)
}

fn begin_with(
    args: impl IntoIterator<Item = OsString>,
    tables: Tables<'_>,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Begin {
    let (output, errors) = (&mut Escaping::new(output), &mut Escaping::new(errors));
    let args: Vec<OsString> = args.into_iter().collect();
    if args.first().is_some_and(|program| kong::is_called(program)) {
        return kong::run(args, tables, output, errors).map_or_else(Begin::Done, Begin::Start);
    }
    let command = match Cli::try_parse_from(&args) {
        Ok(Cli {
            command:
                Command::Start {
                    detach: false,
                    report_ready,
                    mut start,
                },
        }) => {
            if report_ready {
                start.starter = Starter::Detach;
            }
            return Begin::Start(start);
        }
        Ok(Cli {
            command: Command::Recover { start, yes },
        }) => return Begin::Recover { start, yes },
        Ok(Cli {
            command: Command::Snapshot(SnapshotCommand::Restore { file, start }),
        }) => return Begin::Restore { file, start },
        Ok(Cli {
            command: Command::Snapshot(SnapshotCommand::Salvage { file, start }),
        }) => return Begin::Salvage { file, start },
        Ok(Cli {
            command: Command::Plugin(PluginCommand::Check(args)),
        }) => return Begin::CheckPlugins(PluginCheck(args)),
        Ok(Cli { command }) => command,
        Err(usage) => {
            // Parse again with the full help definition. It is built only here, so that normal commands do not pay for
            // rendering it.
            let grouped = help::with_help(Cli::command()).try_get_matches_from(&args);
            let usage = with_escaped_arguments(grouped.err().unwrap_or(usage), &args);
            let usage = help::with_right_command(&Cli::command(), usage, &args);
            let is_help = usage.kind() == ErrorKind::DisplayHelp;
            let fields = is_help.then(|| help::plugin_fields(&args, tables)).flatten();
            return Begin::Done(print_usage(&usage, fields, output, errors));
        }
    };
    let printed = match &command {
        Command::Settings(args) if !args.reference => Some(args.start.clone()),
        _ => None,
    };
    let output: &mut dyn Write = match &command {
        // The audit log is written unescaped, because its lines are hashed and older versions did not escape them.
        Command::Audit(AuditCommand::Export { directory: None, .. }) => {
            output.exact_unless(std::io::stdout().is_terminal())
        }
        _ => output,
    };
    match command::run(command, tables, output, errors) {
        Ok(code) => printed.map_or(Begin::Done(code), Begin::Check),
        Err(error) => {
            // If standard error is closed, there is no place left to report to.
            let _ = errors.write_all(format!("troop: {}\n", error.printable()).as_bytes());
            Begin::Done(error.exit_code())
        }
    }
}

/// Rebuilds a usage error with the newlines in arguments escaped. clap quotes arguments in its multi-line message,
/// where such newlines would look like part of the message.
fn with_escaped_arguments(usage: clap::Error, args: &[OsString]) -> clap::Error {
    if !args.iter().any(|arg| arg.as_encoded_bytes().contains(&b'\n')) {
        return usage;
    }
    let escaped_args = args
        .iter()
        .map(|arg| escaped(&arg.to_string_lossy()).into_owned());
    Cli::try_parse_from(escaped_args).err().unwrap_or_else(|| {
        let line = format!(
            "{}\n",
            escaped(usage.to_string().trim_start_matches("error: ").trim_end())
        );
        clap::Error::raw(usage.kind(), line)
    })
}

/// Prints help and version to standard output, or a usage error to standard error, and returns the exit code. `fields`,
/// the help on a plugin's fields, is inserted before the options.
fn print_usage(
    usage: &clap::Error,
    fields: Option<String>,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> u8 {
    let mut text = usage.render().to_string();
    if let Some(fields) = fields {
        let options = text.find("\nOptions:").unwrap_or(text.len());
        text.insert_str(options, &format!("\n{fields}"));
    }
    let (result, code) = if usage.use_stderr() {
        (errors.write_all(text.as_bytes()), exit::USAGE)
    } else {
        (output.write_all(text.as_bytes()), exit::OK)
    };
    // If the stream is closed, there is no place left to report to.
    drop(result);
    code
}

#[cfg(test)]
mod tests;
