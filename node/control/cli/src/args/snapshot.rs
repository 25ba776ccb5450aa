//! The arguments of `troop snapshot`.

use std::path::PathBuf;
use std::sync::Arc;

use clap::{Args, Subcommand};
use troop_encryption::Keys;

use super::change::ChangeArgs;
use crate::error::CommandError;
use crate::start::{StartArgs, environment};
use crate::target_args::{Output, Target};

/// Where the key of an encrypted snapshot is.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct KeyArgs {
    /// Settings file with `encryption_key`, for an encrypted snapshot. The default is the file that `troop start`
    /// would read.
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
    /// Write the state of a running cluster to a file. The file contains the configuration, its history and the
    /// RBAC roles. It includes secrets.
    Save {
        /// The snapshot file to write. The file is created under this name only after the snapshot is complete and
        /// verified.
        file: PathBuf,
        /// Save this node's local copy of the data, even if the cluster has no quorum.
        #[arg(long)]
        local: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Create a new single-node cluster from a snapshot file, in an empty data directory. Use this when all nodes
    /// are lost.
    Restore {
        /// Path of a snapshot file, or the name of a backup in `backup_target`, as `snapshot list` prints it.
        file: PathBuf,
        #[command(flatten)]
        start: StartArgs,
    },
    /// Replace the running cluster's configuration with the configuration in a snapshot file, in one atomic change.
    Apply {
        /// The snapshot file.
        file: PathBuf,
        #[command(flatten)]
        key: KeyArgs,
        #[command(flatten)]
        usage: UsageChoice,
        #[command(flatten)]
        change: ChangeArgs,
        #[command(flatten)]
        target: Target,
    },
    /// Show the metadata of a snapshot file and how many entities it contains.
    Inspect {
        /// The snapshot file.
        file: PathBuf,
        /// Output format.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Check that snapshot files are complete and undamaged. The exit code is 1 if the check fails.
    Verify {
        /// The snapshot files.
        #[arg(required = true)]
        files: Vec<PathBuf>,
        /// Output format.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Compare the configuration in a snapshot file with another snapshot or with the running cluster. The exit
    /// code is 0 if they are equal, and 2 if they differ.
    Diff {
        /// The older file.
        from: PathBuf,
        /// The newer snapshot file. If you omit it, the first snapshot is compared with the running cluster.
        to: Option<PathBuf>,
        #[command(flatten)]
        key: KeyArgs,
        #[command(flatten)]
        target: Target,
    },
    /// List the backups in `backup_target`. The command does not need a running node.
    List {
        /// Output format.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        #[command(flatten)]
        start: StartArgs,
    },
    /// Copy a backup from `backup_target` to a file. The command does not need a running node.
    Fetch {
        /// Name of the backup, as `snapshot list` prints it.
        name: String,
        /// The file to write. The default is a file with the backup's name in the working directory.
        file: Option<PathBuf>,
        #[command(flatten)]
        start: StartArgs,
    },
    /// Make a backup in `backup_target` now. The command waits until the backup has been verified.
    Backup(Target),
    /// Write a snapshot of the readable data in a stopped node's data directory, even if its Raft log is damaged.
    /// `snapshot restore` creates a cluster from that snapshot.
    Salvage {
        /// The snapshot file.
        file: PathBuf,
        #[command(flatten)]
        start: StartArgs,
    },
}

/// Whether `snapshot apply` also brings back quotas, budgets and usage.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct UsageChoice {
    /// Add the snapshot's quotas, budgets, usage and blocks to those of the cluster. This is the default for an empty cluster.
    #[arg(long, conflicts_with = "without_usage")]
    pub(crate) with_usage: bool,
    /// Apply only the configuration, even to an empty cluster.
    #[arg(long)]
    pub(crate) without_usage: bool,
}
