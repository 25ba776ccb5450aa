//! The handle of a running node, and what it keeps in memory about itself and the other nodes.

pub(crate) mod beat;
pub(crate) mod callers;
pub mod cluster;
pub(crate) mod cluster_time;
pub(crate) mod edge_leases;
pub(crate) mod freshness_marks;
pub(crate) mod missing_edges;
pub(crate) mod probes;
pub(crate) mod process;
pub(crate) mod reports;
pub(crate) mod sightings;
