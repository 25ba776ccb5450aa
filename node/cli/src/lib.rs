//! The command line: its arguments, and the commands that talk to a running node's Admin API. `start` and
//! `recover` need the store, so they are only parsed here; the program runs them ([`Begin`]).
//!
//! The flags of `start` come from the table of settings, so a new setting is a flag at once. Exit codes (see
//! [`exit`]) are stable.

mod access_args;
mod args;
mod client;
mod columns;
mod command;
mod connect;
mod daemon;
mod download;
mod error;
pub mod exit;
mod history_args;
mod http;
mod import;
mod kong;
mod listeners;
mod member_args;
mod progress;
mod route_args;
mod snapshot_args;
mod start;
mod start_document;
mod starter;
mod target_args;

use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;

pub use args::{KnownPlugins, Tables};
use clap::Parser;
pub use command::LOG_FILE;
pub use connect::AdminAddress;
pub use error::CommandError;
pub use import::{OwnAdminApi, Report, import_database, import_from_api};
pub use start::{SettingsFailure, StartArgs, environment};
pub use start_document::StartDocument;
pub use starter::Starter;

use args::{Cli, Command};
use snapshot_args::SnapshotCommand;

/// What is left to do after the command line was handled.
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
    /// Check these settings as a start does. They are printed already.
    Check(StartArgs),
    Done(u8),
}

/// Reads the arguments (program name first) and runs every command that needs no store.
pub fn begin(args: impl IntoIterator<Item = OsString>, tables: Tables<'_>) -> Begin {
    columns::fit_to_terminal();
    let mut output = std::io::stdout().lock();
    let mut errors = std::io::stderr().lock();
    begin_with(args, tables, &mut output, &mut errors)
}

fn begin_with(
    args: impl IntoIterator<Item = OsString>,
    tables: Tables<'_>,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Begin {
    let args: Vec<OsString> = args.into_iter().collect();
    if args.first().is_some_and(|program| kong::is_called(program)) {
        return kong::run(args, tables, output, errors).map_or_else(Begin::Done, Begin::Start);
    }
    let command = match Cli::try_parse_from(args) {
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
        Ok(Cli { command }) => command,
        Err(usage) => return Begin::Done(print_usage(&usage, output, errors)),
    };
    let printed = match &command {
        Command::Settings(args) if !args.reference => Some(args.start.clone()),
        _ => None,
    };
    match command::run(command, tables, output, errors) {
        Ok(code) => printed.map_or(Begin::Done(code), Begin::Check),
        Err(error) => {
            // If standard error is closed, there is no place left to report to.
            let _ = writeln!(errors, "troop: {error}");
            Begin::Done(error.exit_code())
        }
    }
}

/// Help and version go to standard output, errors to standard error.
fn print_usage(usage: &clap::Error, output: &mut dyn Write, errors: &mut dyn Write) -> u8 {
    let (result, code) = if usage.use_stderr() {
        (write!(errors, "{}", usage.render()), exit::USAGE)
    } else {
        (write!(output, "{}", usage.render()), exit::OK)
    };
    // If the stream is closed, there is no place left to report to.
    drop(result);
    code
}

#[cfg(test)]
mod tests;
