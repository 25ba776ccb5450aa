//! The arguments of the commands for voters, for certificates of nodes and for encryption at rest.

use clap::Subcommand;

use crate::target_args::Target;

/// Two nodes may have the same name, so a name is refused.
pub(crate) fn node_id(text: &str) -> Result<u64, String> {
    text.parse()
        .map_err(|_| "a node is named by its id, the number that `troop node list` prints first".to_owned())
}

/// Variants of `troop node`.
#[derive(Debug, Subcommand)]
pub(crate) enum VoterCommand {
    /// Give learners a vote. The number of voters must stay odd, so name two, or one that others wait for.
    Promote {
        /// Their ids, as `node list` prints them.
        #[arg(required = true, value_parser = node_id)]
        ids: Vec<u64>,
        #[command(flatten)]
        target: Target,
    },
    /// Make voters learners. They continue to proxy.
    Demote {
        /// Their ids, as `node list` prints them.
        #[arg(required = true, value_parser = node_id)]
        ids: Vec<u64>,
        #[command(flatten)]
        target: Target,
    },
    /// Give the vote of a member to a learner, and remove that member permanently, in one step.
    Replace {
        /// Id of the member that leaves.
        #[arg(value_parser = node_id)]
        old: u64,
        /// Id of the learner that takes its place.
        #[arg(value_parser = node_id)]
        new: u64,
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum CertCommand {
    /// List the certificates with which the nodes authenticate each other.
    List(Target),
    /// Give the nodes new certificates. They also do this by themselves, long before one expires.
    Renew {
        /// Id of a node; default: all nodes.
        #[arg(value_parser = node_id)]
        id: Option<u64>,
        #[command(flatten)]
        target: Target,
    },
    /// Replace the CA that signs the certificates of the nodes, for instance after its key was stolen.
    /// Returns when the old one is no longer trusted. Join tokens made before become invalid.
    RotateAuthority(Target),
}

#[derive(Debug, Subcommand)]
pub(crate) enum EncryptionCommand {
    /// Show whether the configuration is encrypted, and which nodes could not read it.
    Status(Target),
    /// Encrypt the stored configuration. All nodes need the same `encryption_key`. Returns when it is done.
    On(Target),
    /// Store the configuration in plain text again. Returns when it is done.
    Off(Target),
    /// Encrypt everything with a new data key. Returns when it is done.
    NewDataKey(Target),
}
