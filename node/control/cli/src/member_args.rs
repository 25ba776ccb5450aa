//! The arguments of the commands for voters, for certificates of nodes and for encryption at rest.

use clap::Subcommand;

use crate::node_name::NodeName;
use crate::target_args::Target;

/// Variants of `troop node`.
#[derive(Debug, Subcommand)]
pub(crate) enum VoterCommand {
    /// Give learners a vote. The number of voters must stay odd, so name two, or one that others wait for.
    Promote {
        /// Their ids or names, as `node list` prints them.
        #[arg(required = true)]
        ids: Vec<NodeName>,
        #[command(flatten)]
        target: Target,
    },
    /// Make voters learners. They continue to proxy.
    Demote {
        /// Their ids or names, as `node list` prints them.
        #[arg(required = true)]
        ids: Vec<NodeName>,
        #[command(flatten)]
        target: Target,
    },
    /// Give the vote of a member to a learner, and remove that member permanently, in one step.
    Replace {
        /// Id or name of the member that leaves.
        old: NodeName,
        /// Id or name of the learner that takes its place.
        new: NodeName,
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
        /// Id or name of a node; default: all nodes.
        id: Option<NodeName>,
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
