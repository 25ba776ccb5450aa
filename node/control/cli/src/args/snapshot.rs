//! The arguments of `troop snapshot`.

use std::path::PathBuf;
use std::sync::Arc;

use clap::{Args, Subcommand};
use troop_encryption::Keys;

use crate::error::CommandError;
use crate::start::{StartArgs, environment};
use crate::target_args::{Output, Target};

/// Where the key of an encrypted snapshot is.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct KeyArgs {
    /// Settings file with `encryption_key`, for an encrypted snapshot; default: the one that `start` would read.
    #[arg(long, short = 'c', value_name = "FILE")]
    conf: Option<PathBuf>,
}

impl KeyArgs {
    pub(crate) fn load(&self) -> Result<Arc<Keys>, CommandError> {
        let start = StartArgs {
            conf: self.conf.clone(),
            ..StartArgs::default()
        };
        Ok(Keys::of(&start.load(&environment())?.settings))
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Write the state of a running cluster to a file: configuration, history and RBAC roles, with secrets.
    Save {
        /// The file. It appears when it is complete and verified.
        file: PathBuf,
        /// Save the state of this node, even without a quorum.
        #[arg(long)]
        local: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Make a new cluster with one node from a file, in an empty data directory. For when all nodes are lost.
    Restore {
        /// The file, or the name of a backup in `backup_target`, as `snapshot list` prints it.
        file: PathBuf,
        #[command(flatten)]
        start: StartArgs,
    },
    /// Replace the running cluster's configuration with that of a file: all of it at one revision, or nothing.
    Apply {
        /// The file.
        file: PathBuf,
        /// Show what would change, and change nothing.
        #[arg(long)]
        dry_run: bool,
        /// Do not ask before most of the configuration is deleted. The command asks only in a terminal.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        key: KeyArgs,
        #[command(flatten)]
        target: Target,
    },
    /// Show what a file is and how many entities it has.
    Inspect {
        /// The file.
        file: PathBuf,
        /// Output format.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Read a file to its end and check that nothing is missing or damaged. Exit code 1 if not.
    Verify {
        /// The files.
        #[arg(required = true)]
        files: Vec<PathBuf>,
        /// Output format.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Show how the configuration changed from one file to another, or to that of the running cluster. Exit code 0:
    /// not at all; 2: it did.
    Diff {
        /// The older file.
        from: PathBuf,
        /// The newer file; default: the running cluster.
        to: Option<PathBuf>,
        #[command(flatten)]
        key: KeyArgs,
        #[command(flatten)]
        target: Target,
    },
    /// List the backups in `backup_target`. Needs no running node.
    List {
        /// Output format.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        #[command(flatten)]
        start: StartArgs,
    },
    /// Copy a backup from `backup_target` to a file. Needs no running node.
    Fetch {
        /// Its name, as `snapshot list` prints it.
        name: String,
        /// The file; default: its name in the working directory.
        file: Option<PathBuf>,
        #[command(flatten)]
        start: StartArgs,
    },
    /// Make a backup in `backup_target` now. Returns when it was verified.
    Backup(Target),
    /// Save what can be read in the data directory of a stopped node, even if it does not start because its
    /// log is damaged. `restore` makes a cluster of it.
    Salvage {
        /// The file.
        file: PathBuf,
        #[command(flatten)]
        start: StartArgs,
    },
}
