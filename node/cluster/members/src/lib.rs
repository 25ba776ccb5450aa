//! Cluster membership: how nodes join, authenticate each other, and leave.
//!
//! | modules | subject |
//! |---|---|
//! | [`authority`], [`identity`], [`current_identity`], [`peer`], [`fingerprint`], [`secret`] | certificates and keys |
//! | [`certificates`], [`authority_records`] | renewal of certificates, and a new authority |
//! | [`token`], [`admit`], `address_claims`, [`tokens`] | join tokens |
//! | [`cluster_secret`], `discovery`, `empty_node` | nodes that find each other before there is a cluster |
//! | [`tls`], [`trust`], `refusals`, [`require_member`] | authentication of connections and calls |
//! | [`data_dir`], [`durable`] | the node's directory, and small files in it |
//! | [`bootstrap`], `start_files`, `register`, `catch_up`, `freshness`, [`recover`], `former_members`, `restored_twice`, `ephemeral` | creating, joining and recovering a cluster |
//! | [`cluster`], [`members`], [`member_records`], [`leadership`], [`maintenance`], `state_log`, [`retention`], [`clocks`], `cluster_time` | the running cluster |
//! | `observe`, `own_state`, `reports`, `watch`, `sightings`, `missing_edges` | the observations from which `troop_health` draws the verdict |
//! | [`voters`], `dead_nodes`, `callers`, `absent_edges`, [`stopped_edges`], `exclusion`, [`feature_levels`] | who votes, who is removed, what all nodes know |
//! | [`edges`], `duplicate_edges`, `edge_leases`, `edge_service`, `follow`, `source`, `replace_state`, `start_anew` | nodes that follow the log without being members |
//! | `endpoint_feed`, `endpoint_relay`, [`endpoint_file`] | endpoints, which are not in the log, on their way to other nodes and to the disk |
//! | [`backup_duty`], [`flavor_check`] | settings that nodes ask each other for |
//! | [`advertise`], [`port`], [`listen`], [`service`], [`connect`], `peer_names`, `probes`, [`query`], [`writer`] | calls between nodes, and writes |

mod absent_edges;
mod address_claims;
pub mod admit;
pub mod advertise;
mod announce;
pub mod authority;
pub mod authority_records;
pub mod backup_duty;
mod beat;
pub mod bootstrap;
mod callers;
mod catch_up;
pub mod certificates;
pub mod clocks;
pub mod cluster;
pub mod cluster_secret;
mod cluster_time;
pub mod connect;
pub mod current_identity;
pub mod data_dir;
mod dead_nodes;
mod discovery;
mod duplicate_edges;
pub mod durable;
mod edge_leases;
mod edge_service;
pub mod edges;
mod empty_members;
mod empty_node;
mod endpoint_feed;
pub mod endpoint_file;
mod endpoint_relay;
mod ephemeral;
mod epoch;
mod exclusion;
pub mod feature_levels;
pub mod fingerprint;
pub mod flavor_check;
mod follow;
mod former_members;
mod freshness;
mod freshness_marks;
pub mod identity;
pub mod leadership;
pub mod listen;
mod liveness;
pub mod maintenance;
pub mod member_records;
pub mod members;
mod memory_limits;
mod missing_edges;
mod observe;
mod own_state;
pub mod peer;
mod peer_names;
pub mod port;
mod probes;
mod process;
pub mod query;
pub mod recover;
mod refusals;
mod register;
mod replace_state;
mod reports;
pub mod require_member;
mod restored_twice;
pub mod retention;
pub mod secret;
pub mod service;
mod sightings;
mod source;
mod start_anew;
mod start_files;
mod state_log;
pub mod stopped_edges;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
pub mod tls;
pub mod token;
pub mod tokens;
pub mod trust;
mod voter_intent;
mod voter_steps;
pub mod voters;
mod watch;
pub mod writer;
