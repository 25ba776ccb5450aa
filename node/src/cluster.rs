//! Connects the cluster with the crates that cannot import it.

pub mod backups;
pub mod config_budget;
pub mod encryption;
pub mod endpoints;
pub mod kubernetes;
pub mod leadership;
pub mod node_versions;
