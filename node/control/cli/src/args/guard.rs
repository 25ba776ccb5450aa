//! The arguments of `troop rollout`, and the flags that request an automatic rollback (`--guard`) or a staged roll-out
//! for a change.

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};

use crate::target_args::Target;

#[derive(Debug, Clone, Copy, Default, Args)]
#[command(group(ArgGroup::new("guarded").multiple(true)))]
pub(crate) struct GuardArgs {
    /// Monitor the affected routes for this long (5s to 30m), and undo the change automatically if their error rate
    /// rises. The command waits for the result.
    #[arg(long, value_name = "TIME", group = "guarded", help_heading = "Change options", value_parser = troop_stdx::parse_duration)]
    pub(crate) guard: Option<Duration>,
    /// Roll out the change in stages: one node, up to half of the nodes if that is more, and then all. TIME is the duration
    /// of each stage, from 5s to 30m. The cluster undoes the change if it makes requests fail. The command waits
    /// for the result.
    #[arg(long, value_name = "TIME", group = "guarded", help_heading = "Change options", conflicts_with = "guard", value_parser = troop_stdx::parse_duration)]
    pub(crate) rollout: Option<Duration>,
    /// Have the cluster undo the change unless `troop rollout confirm` is run within this time, up to 24h.
    #[arg(long, value_name = "TIME", group = "guarded", help_heading = "Change options", value_parser = troop_stdx::parse_duration)]
    pub(crate) confirm_within: Option<Duration>,
    /// Do not wait for the result of --guard or --rollout.
    #[arg(long, requires = "guarded", help_heading = "Change options")]
    pub(crate) detach: bool,
}

impl GuardArgs {
    pub(crate) fn is_any(self) -> bool {
        self.guard.or(self.rollout).or(self.confirm_within).is_some()
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum GuardCommand {
    /// List the changes made with --guard or --rollout that are pending or have recently ended.
    List {
        /// List only the changes that are still being monitored or are waiting for a confirmation.
        #[arg(long)]
        pending: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Show the progress or result of a configuration change that was made with --guard or --rollout.
    Show(OneGuard),
    /// Wait for the result of a change made with --guard or --rollout. The exit code is 0 (change kept), 10 (rolled
    /// back or aborted), 11 (rollback failed) or 12 (effect unknown).
    Follow(OneGuard),
    /// Confirm a pending change, so that it is not undone automatically. Confirming a staged roll-out applies its
    /// change to all nodes immediately.
    Confirm(OneGuard),
    /// Undo a configuration change that was made with --guard or --rollout and is still pending.
    Undo(OneGuard),
}

#[derive(Debug, Args)]
pub(crate) struct OneGuard {
    /// The revision of the change, as `rollout list` shows it.
    pub(crate) revision: u64,
    #[command(flatten)]
    pub(crate) target: Target,
}
