//! One side of an impact comparison: the configuration model before or after a change, with queries about how it
//! handles a routed request. Nothing is compiled, because configuring a plugin has side effects, and a dry run must
//! have none.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, HashMap},
    hash::{DefaultHasher, Hash, Hasher},
};
use troop_api_types::routing::NamedRecord;
use troop_entities::{ServiceRecord, TargetRecord, UpstreamRecord};
use troop_model::{Model, Plugin, Server, Traffic};
use uuid::Uuid;

/// The weights of an upstream's targets, keyed by address. Targets with weight 0 are left out.
pub(crate) type Targets<'r> = BTreeMap<&'r str, u64>;
/// The plugin instances that run for a route's requests without a consumer, keyed by plugin name.
pub(crate) type Plugins<'r> = BTreeMap<&'r str, &'r Plugin>;

pub(crate) struct Side<'r> {
    pub(crate) model: &'r Model,
    /// The names of the upstreams that the change edits in a way which may affect requests.
    pub(crate) changed_upstreams: BTreeSet<String>,
    /// The cached results of [`Side::conditions`].
    conditions: RefCell<HashMap<Uuid, u64>>,
}

impl<'r> Side<'r> {
    pub(crate) fn of(model: &'r Model) -> Self {
        Side {
            model,
            changed_upstreams: BTreeSet::new(),
            conditions: RefCell::default(),
        }
    }

    /// Returns a hash of the route's conditions on values that are not sampled, such as header values. Routes with the
    /// same conditions have the same hash.
    pub(crate) fn conditions(&self, id: Uuid) -> u64 {
        *self.conditions.borrow_mut().entry(id).or_insert_with(|| {
            let mut hasher = DefaultHasher::new();
            if let Some(route) = self.model.route(id) {
                (
                    route.matched_headers(),
                    &route.sources,
                    &route.expression,
                    route.rules(),
                )
                    .hash(&mut hasher);
            }
            hasher.finish()
        })
    }

    /// Returns whether the entity exists and has not been modified after revision `since`.
    pub(crate) fn is_unchanged(&self, entity: &'static str, id: Uuid, since: u64) -> bool {
        self.model
            .modified((entity, id))
            .is_some_and(|modified| modified <= since)
    }

    pub(crate) fn service(&self, id: Option<Uuid>) -> Option<&'r ServiceRecord> {
        self.model.service(id?)
    }

    /// Whether HTTP requests can match the route.
    pub(crate) fn serves(&self, route: Uuid) -> bool {
        self.model.route(route).is_some_and(|found_route| {
            found_route.traffic() != Traffic::Stream && self.model.is_served(found_route)
        })
    }

    pub(crate) fn named(&self, route: Uuid) -> NamedRecord {
        NamedRecord {
            id: route,
            name: self.model.name(("routes", route)).map(str::to_owned),
        }
    }

    /// Returns the targets of the upstream named `host`, or `None` if there is no such upstream.
    pub(crate) fn targets(&self, host: &str) -> Option<Targets<'r>> {
        let targets = self.model.targets_of(self.model.find("upstreams", host)?);
        Some(
            targets
                .filter(|(_, target)| target.weight > 0)
                .map(|(_, target)| (target.target.as_str(), target.weight.into()))
                .collect(),
        )
    }

    pub(crate) fn upstream(&self, host: &str) -> Option<&'r UpstreamRecord> {
        self.model.upstream(self.model.find("upstreams", host)?)
    }

    /// Returns whether an upstream with this name exists, and no service names it.
    pub(crate) fn is_only_for_plugins(&self, name: &str) -> bool {
        let referrers = self.model.referrers("upstreams", name);
        self.upstream(name).is_some() && referrers.iter().all(|(entity, _)| *entity != "services")
    }

    /// Returns the servers of a service, each with the fraction of the requests that it gets while all of them work.
    pub(crate) fn shares_of_servers(&self, service: &ServiceRecord) -> BTreeMap<Server, f64> {
        let Some(upstream) = self.upstream(&service.host) else {
            return BTreeMap::from([(Server::new(&service.host, service.port), 1.0)]);
        };
        let targets = || {
            self.model
                .targets_of(upstream.id)
                .map(|(_, target)| target)
                .filter(|target| target.weight > 0)
        };
        let has_regular = targets().any(|target| !target.failover);
        let weight = |target: &TargetRecord| {
            if target.failover && has_regular {
                0.0
            } else {
                f64::from(target.weight)
            }
        };
        let total: f64 = targets().map(weight).sum();
        let mut shares = BTreeMap::new();
        for target in targets() {
            *shares.entry(Server::of_target(&target.target)).or_default() += weight(target) / total;
        }
        shares
    }

    /// If the request sample does not cover an entity's traffic, returns a plural description of such entities for the
    /// report, such as "routes of listeners".
    pub(crate) fn unsampled_traffic_kind(&self, entity: &str, id: Uuid) -> Option<&'static str> {
        const STREAMS: &str = "TCP, TLS and UDP proxying";
        const LISTENERS: &str = "routes of listeners";
        let model = self.model;
        let is_stream_route = |id: Uuid| {
            model
                .route(id)
                .is_some_and(|found| found.traffic() == Traffic::Stream)
        };
        let is_stream_service = |id: Uuid| {
            model
                .service(id)
                .is_some_and(|found| found.traffic() == Traffic::Stream)
        };
        let is_attached = |route: Option<Uuid>, service: Option<Uuid>| match route {
            Some(id) => model.route(id).is_some_and(|found| found.listeners.is_some()),
            None => {
                let is_attached = |id| model.route(id).is_some_and(|found| found.listeners.is_some());
                model.has_attached_routes() && service.is_none_or(|id| model.routes_of(id).any(is_attached))
            }
        };
        match entity {
            "routes" if is_attached(Some(id), None) => Some(LISTENERS),
            "routes" => is_stream_route(id).then_some(STREAMS),
            "services" if is_attached(None, Some(id)) => Some(LISTENERS),
            "services" => is_stream_service(id).then_some(STREAMS),
            "upstreams" | "targets" => is_attached(None, None).then_some(LISTENERS),
            "plugins" => {
                let Plugin { scope, traffic, .. } = model.plugin(id)?;
                let is_for_streams = traffic.traffic() == Traffic::Stream
                    || scope.route.is_some_and(is_stream_route)
                    || scope.service.is_some_and(is_stream_service);
                // The counts of consumers cover the routes of listeners too.
                let for_listeners =
                    (scope.is_for_all() && is_attached(scope.route, scope.service)).then_some(LISTENERS);
                is_for_streams.then_some(STREAMS).or(for_listeners)
            }
            _ => None,
        }
    }
}
