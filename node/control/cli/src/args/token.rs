//! The arguments of `troop token`.

use std::time::Duration;

use clap::{Subcommand, ValueEnum};

use super::id::id;
use crate::target_args::Target;

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a join token, and print the command to run on the new node.
    Create {
        /// Role of the new node.
        #[arg(long, value_enum, default_value_t)]
        role: Role,
        /// How long the token is valid: seconds, or a number with s, m, h or d.
        #[arg(long, alias = "for", value_name = "TIME", default_value = "1h", value_parser = troop_stdx::parse_duration)]
        ttl: Duration,
        /// How many nodes may join with the token.
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
        uses: u32,
        #[command(flatten)]
        target: Target,
    },
    /// List the join tokens that are still valid.
    List(Target),
    /// Revoke a token.
    Revoke {
        /// Id of the token, as `token list` prints it.
        #[arg(value_parser = id)]
        id: String,
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Role {
    /// The node votes in Raft once it has caught up with the log.
    #[default]
    Voter,
    /// The node replicates the Raft log and proxies requests, but does not vote until it is promoted.
    Learner,
    /// The node receives the configuration and proxies requests without joining Raft. Use this role to grow a
    /// cluster to tens or hundreds of nodes.
    Edge,
}

impl Role {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Role::Voter => "voter",
            Role::Learner => "learner",
            Role::Edge => "edge",
        }
    }
}
