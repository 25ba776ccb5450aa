//! A node without its proxy and listeners: the replicated store, cluster membership, encryption, maintenance of the
//! configuration, and the Admin API on top of them. Both the `troop` binary and the simulation [`start()`] a node through
//! this crate.
//!
//! Their differences are passed as arguments: a [`Process`] has the settings and the runtime, and a [`Program`]
//! supplies the plugins and the proxy.

pub mod admin_cluster;
mod admin_members;
pub mod backups;
mod cluster_tasks;
mod config_budget;
mod diverged_edge;
mod encryption;
mod endpoints;
pub mod leadership;
pub mod ledger;
mod lost_fields;
mod node_versions;
mod options;
mod process;
pub mod recover;
mod replica;
pub mod restore;
mod start;
mod store_handle;
mod without_proxy;

pub use process::{ExitReason, Process};
pub use replica::{Replica, STOP_TIMEOUT};
pub use start::{Joining, Program, Schemas, Started, start};
pub use store_handle::StoreHandle;
pub use without_proxy::WithoutProxy;
