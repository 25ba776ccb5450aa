//! The arguments of `troop cert`.

use clap::Subcommand;

use crate::node_name::NodeName;
use crate::target_args::Target;

#[derive(Debug, Subcommand)]
pub(crate) enum CertCommand {
    /// List the certificates with which the nodes authenticate each other.
    List(Target),
    /// Renew the certificates with which the nodes authenticate each other. Nodes also renew these certificates
    /// automatically, long before they expire.
    Renew {
        /// Id or name of a node. By default, all nodes get new certificates.
        id: Option<NodeName>,
        #[command(flatten)]
        target: Target,
    },
    /// Replace the CA that signs the certificates of the nodes, for instance after its key was stolen. The command
    /// waits until the old CA is no longer trusted. Existing join tokens become invalid.
    RotateAuthority(Target),
}
