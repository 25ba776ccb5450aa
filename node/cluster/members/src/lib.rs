//! Cluster membership: how nodes join, authenticate each other, and leave.
//!
//! Each folder imports only those above it in this table. The public modules are exported without their folder.
//!
//! | folder | subject |
//! |---|---|
//! | `credentials` | who a node is: certificates, keys, tokens and secrets, their checks in TLS, and the directory that keeps them |
//! | `records` | the cluster's own rows in the store, and what follows from them alone |
//! | `transport` | connections between nodes, and the authentication of their calls |
//! | `state` | the handle of a running node, and what it keeps in memory about itself and the other nodes |
//! | `membership` | who is a member, who votes and who leads |
//! | `duties` | what the nodes keep in order together: feature level, certificates, history, backups, clocks and settings |
//! | `joining` | how a node finds, creates or joins a cluster, and how the cluster admits it |
//! | `edge` | nodes that follow the log without being members, and the endpoints that travel the same way |
//! | `recovery` | a cluster that has lost members for good, and members that have lost their cluster |
//! | `health` | the observations from which `troop_health` draws the verdict |
//! | `services` | the peer port, and the calls on it that manage the cluster |
//! | [`maintenance`] | runs the periodic work of the others |

mod credentials;
mod duties;
mod edge;
mod health;
mod joining;
pub mod maintenance;
mod membership;
mod records;
mod recovery;
mod services;
mod state;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod transport;

pub use credentials::{
    authority, cluster_secret, current_identity, data_dir, durable, fingerprint, identity, peer, secret, tls,
    token, trust,
};
pub use duties::{backup_duty, certificates, clocks, feature_levels, flavor_check, retention};
pub use edge::{edges, endpoint_file, stopped_edges};
pub use joining::{admit, bootstrap, tokens};
pub use membership::{leadership, members, voters};
pub use records::{authority_records, member_records, writer};
pub use recovery::recover;
pub use services::{port, query, service};
pub use state::cluster;
pub use transport::{advertise, connect, listen, require_member};
