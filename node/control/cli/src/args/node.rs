//! The arguments of `troop node`.

use clap::Subcommand;

use crate::node_name::NodeName;
use crate::target_args::Target;

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// List each node's role, replication lag and active configuration revision.
    List {
        /// Show only what this node knows, without asking the other nodes.
        #[arg(long)]
        local: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Transfer leadership to another node, for instance before maintenance of the leader.
    TransferLeader {
        /// Id or name of the new leader, as `node list` prints it. The default is the most up-to-date voter.
        id: Option<NodeName>,
        #[command(flatten)]
        target: Target,
    },
    /// Promote learners to voters. The number of voters must stay odd, so specify two learners. If you specify only
    /// one, the command also promotes a learner that is waiting for automatic promotion, or fails if there is none.
    Promote {
        /// Ids or names of the nodes, as `node list` prints them.
        #[arg(required = true)]
        ids: Vec<NodeName>,
        #[command(flatten)]
        target: Target,
    },
    /// Demote voters to learners. They continue to proxy requests.
    Demote {
        /// Ids or names of the nodes, as `node list` prints them.
        #[arg(required = true)]
        ids: Vec<NodeName>,
        #[command(flatten)]
        target: Target,
    },
    /// Replace a voter with a learner in one step. The learner is promoted, and the voter is removed permanently.
    Replace {
        /// Id or name of the voter to remove.
        old: NodeName,
        /// Id or name of the learner to promote.
        new: NodeName,
        #[command(flatten)]
        target: Target,
    },
    /// Remove a node from the cluster permanently. You can remove even the leader, or the node that the command
    /// connects to.
    Remove {
        /// Id or name of the node, as `node list` prints it.
        id: NodeName,
        /// Do not ask for confirmation. The prompt appears only when the command runs in a terminal.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        target: Target,
    },
}
