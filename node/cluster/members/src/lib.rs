//! Cluster membership: how nodes join, authenticate each other, and leave.
//!
//! Each folder imports only the folders above it in this table. The public modules are exported without their folder.
//!
//! [`cluster::Cluster`] holds the shared state, and has methods only in `state`. Every other area is a wrapper type
//! that borrows it, as in `Members(&cluster).status()`, or a function that takes it. So the imports of a file show what
//! it calls.
//!
//! | folder | subject | types |
//! |---|---|---|
//! | `credentials` | certificates, keys, tokens and secrets, their verification in TLS, and the data directory |
//! | `records` | the cluster's rows in the store, and what can be derived from them alone |
//! | `transport` | connections between nodes, and the authentication of their calls |
//! | `state` | the handle of a running node, its in-memory state about itself and the other nodes, and its reports | `Cluster`, `Reporter`, `ReadIndex` |
//! | `membership` | members and connected edges, voters and leadership | `Members`, `EdgeTracker`, `Leadership`, `Voters`, `VoterSteps`, `NodeRemoval` |
//! | `duties` | cluster-wide maintenance: feature level, certificates, history, backups, clocks and settings | `Pki` |
//! | `joining` | how a node finds, creates or joins a cluster, and how the cluster admits it | `Announcer`, `Registration`, `JoinTokens`, `AdmitService`, `EphemeralNode` |
//! | `edge` | nodes that follow the log without being members, and the distribution of upstream endpoints | `EdgeFollower`, `EdgeList`, `EndpointRelay`, `EdgeService` |
//! | `recovery` | recovery from the permanent loss of members, and of members that have lost their cluster | `DeadNodes`, `RestoreCheck` |
//! | `health` | the observations from which `troop_health` computes the health verdict | `ClusterHealth`, `FreshnessWatch` |
//! | `services` | the peer port, and its gRPC calls that manage the cluster | `ClusterService` |
//! | [`startup`] | connects a node that has started to its cluster, as a member or as an edge |
//! | [`maintenance`] | runs the periodic work of the other folders |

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
pub mod startup;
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
pub use duties::{backup_duty, certificates, clocks, flavor_check, memory_limits, retention};
pub use edge::{absent_edges, endpoint_file, endpoint_relay};
pub use health::{freshness, observe};
pub use joining::{admit, announce, bootstrap, catch_up, counter_secret, ephemeral, tokens};
pub use membership::{edges, leadership, members, removal, voters};
pub use records::{authority_records, member_records, stopped_edges, writer};
pub use recovery::recover;
pub use services::{port, service};
pub use state::cluster;
pub use transport::{advertise, connect, listen, require_member, sockets};
