//! The immutable compiled configuration of one revision. It holds everything that a request needs, except consumers and
//! credentials.
//!
//! The next revision shares all unchanged data with this one, so adding a route to a hundred thousand others takes
//! microseconds.

use crate::{
    blocks::{BlockRecord, Blocks},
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
use imbl::{HashMap, OrdMap};
use std::sync::Arc;
use troop_backends::{TargetEntry, Upstream};
use troop_entities::UpstreamRecord;
use troop_model::Model;
use troop_router::Router;
use troop_store::Revision;
use troop_traffic::Routing;
use uuid::Uuid;

#[derive(Clone, Default)]
pub struct CompiledConfig {
    /// The last revision that changed this configuration.
    pub revision: Revision,
    /// The id of the roll-out whose pending change is applied on top of `revision`, if any.
    pub rollout: Option<u64>,
    /// The [`troop_store::Store::generation`] from which this configuration was built. Revisions from different
    /// generations cannot be compared.
    pub generation: u64,
    /// Whether no configuration has been loaded yet. If so, a request that matches no route may still have one in the
    /// store.
    pub is_missing: bool,
    /// The records that were compiled, and the references between them.
    pub model: Model,
    /// The router for the proxy ports from the node's settings. It has the routes that name no listener and whose
    /// service exists and is enabled.
    pub router: Router<Route>,
    pub listeners: Listeners,
    pub instances: PluginInstances,
    pub blocks: Blocks,
    /// The upstreams, by the name that services use as their host.
    pub upstreams: HashMap<Arc<str>, Arc<Upstream>>,
    /// The server certificates that are presented to clients.
    pub certificates: Certificates,
    /// Decides which clients are asked for a certificate in the TLS handshake.
    pub certificate_requests: CertificateRequests,
    /// Routes for TCP, TLS passthrough and UDP.
    pub streams: StreamRoutes,
    pub unusable: UnusableRecords,
    pub changes: RecentChanges,
    /// During a roll-out, a lookup that returns consumers and credentials with the pending change applied.
    pub lookup: Option<ConsumerLookup>,
    /// During a roll-out, the percentage of traffic that gets the pending change, and the configuration that includes
    /// it.
    pub share: Option<(u8, Arc<CompiledConfig>)>,
    pub services: OrdMap<Uuid, Arc<Service>>,
    /// All HTTP routes, including those that are not currently in a router.
    pub routes: OrdMap<Uuid, Arc<RouteEntry>>,
    pub(crate) upstream_records: HashMap<Uuid, Arc<UpstreamRecord>>,
    pub targets: OrdMap<Uuid, Arc<TargetEntry>>,
    pub vaults: Vaults,
    pub upstream_tls: UpstreamTlsCache,
    /// The keys that contain vault references. Only scripts use keys, so they are tracked here just to report
    /// unresolved references.
    pub keys: HashMap<Uuid, Arc<KeyRecord>>,
}

impl CompiledConfig {
    /// Returns a `Routing` with only this configuration's revision and roll-out, for counting requests that have no
    /// route.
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

    /// Returns whether there is exactly one service and every route leads to it.
    pub fn has_one_service(&self) -> bool {
        self.services.len() == 1 && self.routes.values().all(|route| route.service().is_some())
    }

    /// Returns the configuration that includes a roll-out's pending change, if any requests are served with one.
    pub fn pending(&self) -> Option<&CompiledConfig> {
        let of_share = self.share.as_ref().map(|(_, config)| &**config);
        of_share.or(self.rollout.map(|_| self))
    }

    /// Returns the roll-out configuration if this request is selected for it, based on the connection's serial number
    /// and the request's number on it, counted from 1. Selection is per request, so that both sides of a roll-out see
    /// the same clients, however few connections they open.
    #[inline]
    pub fn share_of(&self, connection: u64, request: u64) -> Option<&Arc<CompiledConfig>> {
        /// Multiplying by the golden ratio spreads any sequence of numbers evenly, including those of one client among
        /// several.
        const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;
        let (percent, config) = self.share.as_ref()?;
        let number = connection.wrapping_add(request.saturating_sub(1));
        (number.wrapping_mul(SPREAD) / (u64::MAX / 100) < u64::from(*percent)).then_some(config)
    }

    /// Returns the service with the given name or id.
    pub fn service_of(&self, name: &str) -> Option<&Arc<Service>> {
        self.services.get(&self.model.find("services", name)?)
    }

    pub fn upstream(&self, id: Uuid) -> Option<&Arc<Upstream>> {
        self.upstreams.get(&self.upstream_records.get(&id)?.name)
    }

    /// Adds a route to the routers of its listeners, or to the default router if it names no listener. A router that
    /// already has the route keeps its old match conditions, so a changed route must be withdrawn first.
    pub(crate) fn insert_route(&mut self, entry: &RouteEntry, route: Arc<Route>) {
        let Some(listeners) = entry.listeners() else {
            return self.router.insert_or_set_payload(Arc::clone(&entry.spec), route);
        };
        for name in listeners {
            self.listeners
                .insert_route(name, Arc::clone(&entry.spec), Arc::clone(&route));
        }
    }

    /// Adds blocks to both sides of a roll-out.
    pub(crate) fn add_blocks(&mut self, blocks: &[BlockRecord]) {
        blocks.iter().for_each(|block| self.blocks.put(*block));
        self.blocks.finish();
        if let Some((_, pending)) = &mut self.share {
            Arc::make_mut(pending).add_blocks(blocks);
        }
    }

    /// Removes a route from all of its routers.
    pub(crate) fn withdraw_route(&mut self, entry: &RouteEntry) {
        self.router.remove(entry.settings.id);
        for name in entry.listeners().unwrap_or_default() {
            self.listeners.remove_route(name, entry.settings.id);
        }
    }
}
