//! Turns the events of the log into the immutable configuration of a revision, which is all that a request reads.
//!
//! [`watcher`] follows the store, `builder` applies each changed record, and [`config`] is the result. Consumers and
//! credentials are not compiled: [`lookup`] reads and caches them on demand.

mod blame;
mod builder;
pub mod causes;
mod certificate_requests;
pub mod certificate_sources;
mod certificates;
pub mod changes;
pub mod client_certificates;
pub mod compile;
pub mod config;
mod first_reads;
pub mod listener_tls;
pub mod listeners;
pub mod load_guard;
pub mod lookup;
pub mod metrics;
mod ordering;
mod overlay;
pub mod plugin_set;
pub mod plugins;
pub mod policy;
mod preview;
pub mod recorder;
pub(crate) mod records;
pub mod rollout;
mod route_backends;
pub mod sites;
pub mod size;
pub mod stream_routes;
mod tls_clients;
mod unusable;
mod vaults;
pub mod watcher;
