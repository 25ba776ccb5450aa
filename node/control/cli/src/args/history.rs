//! The arguments of `troop config history` and `troop config rollback`.

use clap::{Args, Subcommand};

use super::change::ChangeArgs;
use crate::target_args::Target;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct HistoryArgs {
    #[command(subcommand)]
    pub(crate) command: Option<HistoryCommand>,
    /// List only changes to one entity type (for example `routes`) or one entity (for example `routes/NAME` or
    /// `routes/ID`).
    #[arg(long, value_name = "ENTITY")]
    pub(crate) entity: Option<String>,
    /// List only changes after this point, which is a revision, a time such as 2026-12-24T10:00:00Z, or an age such
    /// as 2d.
    #[arg(long, value_name = "WHEN")]
    pub(crate) since: Option<String>,
    /// How many revisions to list, the newest first.
    #[arg(long, value_name = "COUNT", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) limit: u32,
    /// Also list revisions that changed only run-time data, such as OAuth 2.0 tokens.
    #[arg(long)]
    pub(crate) run_time: bool,
    #[command(flatten)]
    pub(crate) target: Target,
}

#[derive(Debug, Subcommand)]
pub(crate) enum HistoryCommand {
    /// Show all changes made in one revision.
    Show {
        /// The revision, as `config history` lists it.
        revision: u64,
        /// Show the values of secrets.
        #[arg(long = "show-secrets")]
        secrets: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Show how the configuration changed from one revision to another.
    Diff {
        /// The earlier revision. A time, or an age such as 2d, is accepted too.
        from: String,
        /// The later revision. The default is the current revision.
        to: Option<String>,
        /// Compare only one entity type (for example `routes`) or one entity (for example `routes/NAME` or
        /// `routes/ID`).
        #[arg(long, value_name = "ENTITY")]
        entity: Option<String>,
        /// Show the values of secrets.
        #[arg(long = "show-secrets")]
        secrets: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Permanently remove old revisions from the configuration history, including the secrets that they contain.
    /// The current configuration stays as it is, but a rollback to a removed revision is no longer possible.
    Purge {
        /// Remove the revisions before this revision or time. An age such as 2d means two days ago.
        #[arg(long, value_name = "WHEN")]
        before: String,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Debug, Args)]
pub(crate) struct RollbackArgs {
    /// Restore the configuration as it was at this revision or time. An age such as 2d means two days ago.
    #[arg(
        long,
        value_name = "WHEN",
        conflicts_with = "only",
        required_unless_present = "only"
    )]
    pub(crate) to: Option<String>,
    /// Undo only the change made at this revision, and keep later ones.
    #[arg(long, value_name = "REVISION")]
    pub(crate) only: Option<u64>,
    /// Restore only one entity type (for example `routes`) or one entity (for example `routes/NAME` or
    /// `routes/ID`); may be repeated.
    #[arg(long = "entity", value_name = "ENTITY")]
    pub(crate) entities: Vec<String>,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
    #[command(flatten)]
    pub(crate) target: Target,
}
