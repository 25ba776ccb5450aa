//! Edges, which are nodes that follow the log without being Raft members, and the distribution of upstream endpoints
//! between nodes.

pub mod absent_edges;
pub(crate) mod duplicate_edges;
pub(crate) mod edge_service;
pub(crate) mod endpoint_feed;
pub mod endpoint_file;
pub mod endpoint_relay;
pub(crate) mod follow;
pub(crate) mod replace_state;
pub(crate) mod restarted_edges;
pub(crate) mod source;
pub(crate) mod zone_search;
