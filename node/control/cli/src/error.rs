//! Errors of commands, with their exit codes.

use std::time::Duration;

use thiserror::Error;
use troop_declarative::FilesError;
use troop_stdx::escaped;

use crate::connect::AdminAddress;
use crate::exit;
use crate::start::SettingsFailure;

#[derive(Debug, Error)]
pub enum CommandError {
    #[error("no node answers at {address} ({source}); check that it runs and that --admin is right")]
    Unreachable {
        address: AdminAddress,
        source: std::io::Error,
    },
    /// A write request was sent to the node but no response arrived, so its outcome is unknown.
    #[error(
        "no response from {address} to the change ({source}): it may have been made; check before you repeat it"
    )]
    Unknown {
        address: AdminAddress,
        source: std::io::Error,
    },
    /// The outcome of `config apply` is unknown. `id` identifies the change set for `troop config result`.
    #[error("the outcome of the changes is unknown: run `troop config result {id}` within an hour")]
    UnknownChanges { id: String },
    /// The node forwarded the change to the cluster but does not know whether it was committed.
    #[error("the node at {address} answered with 504: {message}; check before you repeat it")]
    NotConfirmed { address: AdminAddress, message: String },
    #[error("the response of {address} ended early ({source}): repeat the command")]
    CutOff {
        address: AdminAddress,
        source: std::io::Error,
    },
    #[error(
        "the node at {address} runs a release before 0.6.0, which this command does not work with: upgrade it through 0.6.0, and use its own command until then"
    )]
    OldNode { address: AdminAddress },
    #[error("the TLS handshake with {address} failed: {reason}")]
    NoTls { address: AdminAddress, reason: String },
    /// The command line, the environment or a setting is invalid, so the command did not start its work.
    #[error("{0}")]
    Usage(String),
    #[error("no Kong answers at {address} ({source}); repeat the import to continue it")]
    NoSource {
        address: AdminAddress,
        source: std::io::Error,
    },
    /// The Postgres database to import from is unreachable or temporarily unavailable. A retry may succeed.
    #[error("no Postgres answers at {database} ({reason}); check that it runs, then repeat the import")]
    NoDatabase { database: String, reason: String },
    #[error("cannot import {database}: {reason}")]
    Database { database: String, reason: String },
    #[error("{database} has no tables of Kong in the schema {schema}; name another database or schema")]
    NoTables { database: String, schema: String },
    #[error("{} could not be copied; the report shows which and why", troop_stdx::counted(*count as u64, "entity"))]
    Incomplete { count: usize },
    #[error("{address} does not respond like an Admin API: {reason}")]
    Unexpected { address: String, reason: String },
    #[error("the node at {address} refused with {status}: {message}")]
    Refused {
        address: String,
        status: u16,
        message: String,
        /// If an operation of a batch violates its schema, its error, with `message` and `fields`. Otherwise it is null.
        violations: serde_json::Value,
    },
    /// The node responds, but is not healthy.
    #[error("the node at {address} is not healthy: {reason}")]
    Unhealthy {
        address: AdminAddress,
        reason: String,
        /// Exit code of the failed check.
        code: u8,
    },
    #[error(
        "the node at {address} still runs after {waited:?}; it ends with its longest open request, at the latest after drain_timeout (--timeout sets how long to wait)"
    )]
    StillRunning { address: AdminAddress, waited: Duration },
    /// A node in the background did not become ready.
    #[error("{reason}")]
    NotStarted {
        reason: String,
        /// The exit code for this command. If the node exited on its own, this is the node's exit code.
        code: u8,
    },
    #[error(transparent)]
    Settings(#[from] SettingsFailure),
    #[error("{path}: {reason}")]
    File { path: String, reason: String },
    /// Declarative files are invalid. The message has one line per error, and each line names its file.
    #[error(transparent)]
    Invalid(FilesError),
    /// The warnings that fail a command because of `--fail-on-warnings`. Their control characters are already escaped.
    #[error("{} warning(s) with --fail-on-warnings\n  {}", .0.len(), .0.join("\n  "))]
    Warnings(Vec<String>),
    #[error("{0}")]
    Document(String),
    #[error("{0}; nothing was changed")]
    Inapplicable(String),
    /// Another client changed an entity between the command's read and its write.
    #[error("others keep changing the same entities; nothing was changed")]
    ConcurrentChange,
    #[error("the change would do harm; nothing was changed")]
    HarmfulImpact,
    #[error("the impact of the change is unknown; nothing was changed (--allow-unknown-impact goes on)")]
    UnknownImpact,
    /// A file, a snapshot or an import needs a consent that nobody can give at a prompt.
    #[error("{reason}; nothing was changed. If that is intended, add --yes{other_way}")]
    NoConsent {
        reason: String,
        other_way: &'static str,
        code: u8,
    },
    #[error(
        "the report may lack requests; start or remove the nodes that do not respond, and accept lost counts with --acknowledge"
    )]
    Gaps,
    /// Backups cannot be listed or read.
    #[error("{0}")]
    Backups(String),
    /// An import has reached its time limit.
    #[error("the time is over")]
    OutOfTime,
    /// The command stopped waiting before the work was finished. The cluster continues the work on its own.
    #[error("{0}")]
    Unfinished(String),
    /// A change made with `--guard` or `--rollout` did not pass: it was undone, could not be undone, or had an
    /// inconclusive result.
    #[error("{message}")]
    Guard { message: String, code: u8 },
    #[error("cannot write the output: {0}")]
    Output(#[from] std::io::Error),
}

impl CommandError {
    /// Returns the message with control characters escaped, so that it is one line. Errors that are multi-line lists
    /// are returned as they are, because their lines were escaped when they were built.
    pub(crate) fn printable(&self) -> String {
        match self {
            CommandError::Invalid(FilesError::Invalid(_) | FilesError::Unknown(_))
            | CommandError::Warnings(_)
            | CommandError::Settings(SettingsFailure::InvalidSettings(_))
            | CommandError::NotStarted { .. } => self.to_string(),
            _ => escaped(&self.to_string()).into_owned(),
        }
    }

    /// Converts an "outcome unknown" error into a plain failure. This is for dry runs, which never change anything.
    pub(crate) fn of_dry_run(self) -> Self {
        match self {
            CommandError::Unknown { address, source } => CommandError::CutOff { address, source },
            CommandError::NotConfirmed { address, message } => CommandError::Refused {
                address: address.to_string(),
                status: 504,
                message,
                violations: serde_json::Value::Null,
            },
            other => other,
        }
    }

    pub fn exit_code(&self) -> u8 {
        match self {
            CommandError::Unreachable { .. }
            | CommandError::CutOff { .. }
            | CommandError::NoTls { .. }
            | CommandError::NoSource { .. }
            | CommandError::NoDatabase { .. } => exit::UNREACHABLE,
            CommandError::Unknown { .. }
            | CommandError::UnknownChanges { .. }
            | CommandError::NotConfirmed { .. }
            | CommandError::StillRunning { .. }
            | CommandError::Unfinished(_) => exit::UNKNOWN,
            CommandError::Gaps => exit::GAPS,
            CommandError::HarmfulImpact => exit::HARMFUL_IMPACT,
            CommandError::UnknownImpact => exit::UNKNOWN_IMPACT,
            CommandError::Settings(_) | CommandError::Usage(_) => exit::USAGE,
            CommandError::Guard { code, .. } | CommandError::NoConsent { code, .. } => *code,
            CommandError::Unhealthy { code, .. } | CommandError::NotStarted { code, .. } => *code,
            CommandError::Unexpected { .. }
            | CommandError::Refused { .. }
            | CommandError::Incomplete { .. }
            | CommandError::Database { .. }
            | CommandError::NoTables { .. }
            | CommandError::File { .. }
            | CommandError::Invalid(_)
            | CommandError::Warnings(_)
            | CommandError::Document(_)
            | CommandError::Inapplicable(_)
            | CommandError::OldNode { .. }
            | CommandError::ConcurrentChange
            | CommandError::Backups(_)
            | CommandError::OutOfTime
            | CommandError::Output(_) => exit::FAILED,
        }
    }
}
