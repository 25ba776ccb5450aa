//! How a node finds, creates or joins a cluster, and how the cluster admits it.

pub(crate) mod address_claims;
pub mod admit;
pub mod announce;
pub mod bootstrap;
pub mod catch_up;
pub mod counter_secret;
pub(crate) mod discovery;
pub(crate) mod empty_node;
pub mod ephemeral;
pub(crate) mod former_state;
pub(crate) mod old_cluster;
pub(crate) mod register;
pub(crate) mod start_files;
pub mod tokens;
