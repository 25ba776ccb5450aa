//! Compiles the events of the Raft log into the immutable configuration of a revision, which is all that a request
//! reads.
//!
//! [`watcher`] follows the store, `builder` applies each changed record, and [`config`] is the result. Consumers and
//! credentials are not compiled: [`lookup`] reads and caches them on demand.

mod blame;
mod blocks;
mod builder;
mod by_scope;
mod causes;
mod certificate_requests;
mod certificate_sources;
mod certificates;
mod changes;
mod client_certificates;
pub mod compile;
mod config;
mod deletions;
mod first_reads;
mod listener_tls;
mod listeners;
mod load_guard;
pub mod lookup;
mod metrics;
mod ordering;
mod overlay;
mod plugin_registry;
mod plugin_set;
mod plugins;
pub mod policy;
mod preview;
pub mod recorder;
mod records;
mod retired;
mod revocations;
mod rollout;
mod route_backends;
pub mod sites;
pub mod size;
mod stream_routes;
mod tls_clients;
mod unusable;
mod vaults;
mod watcher;

pub use blocks::Blocks;
pub use causes::Causes;
pub use certificate_sources::CertificateSources;
pub use changes::Touched;
pub use client_certificates::AnyCertificate;
pub use compile::{Route, RouteEntry, RouteProtocols, Service, ServiceHost};
pub use config::CompiledConfig;
pub use deletions::{Deletions, RecentDeletions};
pub use listener_tls::ListenerTls;
pub use listeners::{
    listener::{Listener, Protocol, PublicScheme},
    ports::{PortKind, PortNumber, PortSettings, Ports},
};
pub use load_guard::LoadGuard;
pub use lookup::{
    ConsumerLookup, HasUpstream, background_tasks::TaskSpawner, cache::LookupCache, pending::PendingRecords,
    record_writer::RecordWriter,
};
pub use metrics::ConfigMetrics;
pub use plugin_registry::PluginRegistry;
pub use plugin_set::{PluginList, Plugins};
pub use plugins::{PluginEntry, PluginInstances, Position};
pub use policy::{
    Policy,
    headers::HeaderFilter,
    path::{NewPath, NewTarget, OldTarget},
    redirect::{Origin, Redirect},
};
pub use recorder::{Recorder, Records, secrets::TraceSecrets, snapshot::Snapshot};
pub use rollout::{RolloutContext, RolloutOptions, RolloutSource, RolloutStage, RolloutStatus};
pub use sites::Site;
pub use stream_routes::StreamRoute;
pub use troop_entities::{AccessLogMode, Retry};
pub use watcher::{Broadcast, ConfigWatcher};
