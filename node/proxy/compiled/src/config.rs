//! The immutable compiled configuration of one revision: all that a request needs to know, except consumers
//! and credentials.
//!
//! The next revision shares with this one whatever the change did not touch, so a new route among a hundred
//! thousand costs microseconds.

use crate::{
    blocks::Blocks,
    certificate_requests::CertificateRequests,
    certificates::Certificates,
    changes::RecentChanges,
    compile::{Route, RouteEntry, Service},
    listeners::Listeners,
    lookup::ConsumerLookup,
    plugins::PluginInstances,
    records::KeyRecord,
    stream_routes::StreamRoutes,
    tls_clients::UpstreamTlsCache,
    unusable::UnusableRecords,
    vaults::Vaults,
};
use imbl::HashMap;
use std::sync::Arc;
use troop_backends::{TargetEntry, Upstream, UpstreamRecord};
use troop_model::Model;
use troop_router::Router;
use troop_store::Revision;
use troop_traffic::Routing;
use uuid::Uuid;

#[derive(Clone, Default)]
pub struct CompiledConfig {
    /// The last revision that changed any of the fields below.
    pub revision: Revision,
    /// The roll-out whose pending change is laid over that revision.
    pub rollout: Option<u64>,
    /// The [`troop_store::Store::generation`] of its state. Revisions of different ones cannot be compared.
    pub generation: u64,
    /// Nothing was loaded yet, so a request without a route may have one in the store.
    pub is_missing: bool,
    /// The records that were compiled, and the references between them.
    pub model: Model,
    /// Routes without listeners whose service exists and is enabled.
    pub router: Router<Route>,
    pub listeners: Listeners,
    pub instances: PluginInstances,
    pub blocks: Blocks,
    /// Upstreams by the name that services use as host.
    pub upstreams: HashMap<Arc<str>, Arc<Upstream>>,
    /// Certificates for clients.
    pub certificates: Certificates,
    /// Which clients are asked for a certificate.
    pub certificate_requests: CertificateRequests,
    /// Routes for TCP, TLS passthrough and UDP.
    pub streams: StreamRoutes,
    pub unusable: UnusableRecords,
    pub changes: RecentChanges,
    /// For consumers and credentials as the change of a roll-out leaves them.
    pub lookup: Option<ConsumerLookup>,
    /// The percentage of connections that get the change of a roll-out, and their configuration.
    pub share: Option<(u8, Arc<CompiledConfig>)>,
    pub services: HashMap<Uuid, Arc<Service>>,
    /// All routes, including those that cannot be matched now.
    pub routes: HashMap<Uuid, Arc<RouteEntry>>,
    pub(crate) upstream_records: HashMap<Uuid, Arc<UpstreamRecord>>,
    pub targets: HashMap<Uuid, Arc<TargetEntry>>,
    pub vaults: Vaults,
    pub upstream_tls: UpstreamTlsCache,
    /// Keys with vault references. Only scripts use keys; they are here to be reported.
    pub keys: HashMap<Uuid, Arc<KeyRecord>>,
}

impl CompiledConfig {
    /// For what is counted without a route.
    pub fn routing(&self) -> Routing {
        Routing {
            revision: self.revision.get(),
            rollout: self.rollout.unwrap_or(0),
            ..Routing::default()
        }
    }

    pub fn service(&self, id: Uuid) -> Option<&Service> {
        self.services.get(&id).map(Arc::as_ref)
    }

    pub fn route_name(&self, id: Uuid) -> Option<&str> {
        self.routes.get(&id)?.settings.name.as_deref()
    }

    /// Whether all routes lead to the same service.
    pub fn has_one_service(&self) -> bool {
        self.services.len() == 1 && self.routes.values().all(|route| route.service.is_some())
    }

    /// The configuration with the change of a roll-out, if any request gets one.
    pub fn pending(&self) -> Option<&CompiledConfig> {
        let of_share = self.share.as_ref().map(|(_, config)| &**config);
        of_share.or(self.rollout.map(|_| self))
    }

    /// What a request gets instead, by the number of its connection and its own number there, which starts at 1. Requests
    /// are drawn one by one, so that both sides of a roll-out have the same clients, however few connections they open.
    #[inline]
    pub fn share_of(&self, connection: u64, request: u64) -> Option<&Arc<CompiledConfig>> {
        /// The golden ratio spreads any run of numbers evenly, also that of one client among several.
        const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;
        let (percent, config) = self.share.as_ref()?;
        let number = connection.wrapping_add(request.saturating_sub(1));
        (number.wrapping_mul(SPREAD) / (u64::MAX / 100) < u64::from(*percent)).then_some(config)
    }

    /// The service with this name or id.
    pub fn service_of(&self, name: &str) -> Option<&Arc<Service>> {
        self.services.get(&self.model.find("services", name)?)
    }

    pub fn upstream(&self, id: Uuid) -> Option<&Arc<Upstream>> {
        self.upstreams.get(&self.upstream_records.get(&id)?.name)
    }

    /// Adds a route to the routers of its listeners, or else to that for the ports of the settings. If they have it,
    /// it matches as before: a route that has changed must be withdrawn first.
    pub(crate) fn insert_route(&mut self, entry: &RouteEntry, route: Arc<Route>) {
        let Some(listeners) = &entry.listeners else {
            return self.router.insert_or_set_payload(entry.spec.clone(), route);
        };
        for name in listeners {
            self.listeners
                .insert_route(name, entry.spec.clone(), Arc::clone(&route));
        }
    }

    /// Takes a route out of its routers.
    pub(crate) fn withdraw_route(&mut self, entry: &RouteEntry) {
        self.router.remove(entry.settings.id);
        for name in entry.listeners.iter().flatten() {
            self.listeners.remove_route(name, entry.settings.id);
        }
    }
}
