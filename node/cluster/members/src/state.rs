//! The handle of a running node, its in-memory state about itself and the other nodes, and its reports.

pub(crate) mod aligned_timer;
pub(crate) mod callers;
pub mod cluster;
pub(crate) mod cluster_time;
pub(crate) mod edge_leases;
pub(crate) mod freshness_marks;
pub(crate) mod last_contacts;
pub(crate) mod missing_edges;
pub(crate) mod own_report;
pub(crate) mod probes;
pub(crate) mod process;
pub(crate) mod query;
pub(crate) mod read_index;
pub(crate) mod reports;
pub(crate) mod trusted_clock;
