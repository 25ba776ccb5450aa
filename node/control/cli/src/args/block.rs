//! The arguments of `troop block`.

use clap::{Args, Subcommand};
use troop_stdx::Network;

use super::change::ChangeArgs;
use super::key::seconds;
use crate::target_args::Target;

#[derive(Debug, Subcommand)]
pub(crate) enum BlockCommand {
    /// Refuse an address, a network or a consumer on all routes and nodes, and show how much of the recent traffic is
    /// theirs.
    Add {
        /// How long the block lasts, such as 1h. By default, it lasts until it is lifted.
        #[arg(long = "for", alias = "ttl", value_name = "TIME", value_parser = lifetime)]
        lifetime_s: Option<u64>,
        #[command(flatten)]
        block: BlockArgs,
    },
    /// List the blocks, the oldest first.
    List(Target),
    /// End a block.
    Lift(BlockArgs),
}

#[derive(Debug, Args)]
pub(crate) struct BlockArgs {
    /// An IP address, or a network such as 203.0.113.0/24.
    #[arg(required_unless_present = "consumer", conflicts_with = "consumer", value_parser = network)]
    pub(crate) network: Option<Network>,
    /// Name or id of a consumer, in place of an address.
    #[arg(long, value_name = "NAME")]
    pub(crate) consumer: Option<String>,
    /// Show the change without applying it.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask before a block that covers most of the recent traffic, or a large part of the Internet.
    #[arg(long)]
    yes: bool,
    /// Reason for the change. The text is recorded in the history, and `block list` shows it.
    #[arg(long, short = 'm', value_name = "TEXT")]
    pub(crate) comment: Option<String>,
    #[command(flatten)]
    pub(crate) target: Target,
}

impl BlockArgs {
    /// Returns the change options for this command. A block is not part of the configuration, so the options for
    /// automatic rollback (`--guard`) and staged roll-out stay unset.
    pub(crate) fn change(&self) -> ChangeArgs {
        ChangeArgs {
            dry_run: self.dry_run,
            yes: self.yes,
            comment: self.comment.clone(),
            ..ChangeArgs::default()
        }
    }
}

fn network(text: &str) -> Result<Network, String> {
    text.parse()
        .map_err(|expected| format!("{expected}; for a consumer, use --consumer NAME"))
}

/// Parses the duration of a block, in seconds. Zero is rejected, because the Admin API would treat it as a block that
/// never expires.
fn lifetime(text: &str) -> Result<u64, String> {
    match seconds(text)? {
        0 => Err("expected at least 1s; without --for, a block lasts until it is lifted".to_owned()),
        seconds => Ok(seconds),
    }
}
