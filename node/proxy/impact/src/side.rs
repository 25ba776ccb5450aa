//! One side of an impact comparison: the configuration model before or after a change, with queries about how it
//! handles a routed request. Nothing is compiled, because configuring a plugin has side effects, and a dry run must
//! have none.

use serde_json::Value;
use std::{
    cell::RefCell,
    collections::{BTreeMap, HashMap, HashSet},
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};
use troop_api_types::routing::NamedRecord;
use troop_entities::{FiltersRecord, ServiceRecord};
use troop_model::{Model, Plugin, Scope, Traffic};
use troop_schema::Meaning;
use uuid::Uuid;

/// The portion of a route's requests that goes to one service. This is either all of its requests, or those of one
/// weighted backend.
pub(crate) struct Share {
    pub(crate) route: Uuid,
    pub(crate) service: Option<Uuid>,
    /// The fraction of the route's requests in this portion, between 0 and 1.
    pub(crate) part: f64,
    /// The status that these requests get if there is no service to send them to.
    pub(crate) status: u16,
    /// The filters of the route, followed by the filters of the backend.
    pub(crate) filters: [Option<Arc<FiltersRecord>>; 2],
}

impl Share {
    /// Returns the filter that `part` selects. A backend's filter overrides the route's filter.
    pub(crate) fn filter<T>(&self, part: fn(&FiltersRecord) -> &Option<Box<T>>) -> Option<&T> {
        let mut filters = self.filters.iter().rev().flatten();
        filters.find_map(|filters| part(filters).as_deref())
    }

    pub(crate) fn path_template(&self) -> Option<&str> {
        let mut filters = self.filters.iter().rev().flatten();
        filters.find_map(|filters| filters.rewrite.as_ref()?.path.as_ref()?.template.as_deref())
    }
}

/// The weights of an upstream's targets, keyed by address. Targets with weight 0 are left out.
pub(crate) type Targets<'r> = BTreeMap<&'r str, u64>;
/// The plugin instances that run for a route's requests without a consumer, keyed by plugin name.
pub(crate) type Plugins<'r> = BTreeMap<&'r str, &'r Plugin>;

pub(crate) struct Side<'r> {
    pub(crate) model: &'r Model,
    /// The cached results of [`Side::conditions`].
    conditions: RefCell<HashMap<Uuid, u64>>,
    /// The services of all routes that are attached to specific listeners. The nil id stands for such a route without a
    /// service.
    attached: HashSet<Uuid>,
}

impl<'r> Side<'r> {
    pub(crate) fn of(model: &'r Model) -> Self {
        let attached = model.routes().filter(|(_, route)| route.listeners.is_some());
        let services = attached.flat_map(|(_, route)| model.services_of(route));
        Side {
            model,
            conditions: RefCell::default(),
            attached: services.map(Option::unwrap_or_default).collect(),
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

    /// Returns how a route's requests are divided among services. The list always has at least one item.
    pub(crate) fn shares(&self, id: Uuid) -> Vec<Share> {
        let route = self.model.route(id);
        let own = route.and_then(|route| route.filters.as_ref());
        let backends = route.map_or(&[][..], |route| route.backends());
        let total: u64 = backends.iter().map(|entry| u64::from(entry.weight)).sum();
        let weighted = backends.iter().filter(|entry| entry.weight > 0);
        let shares = weighted.map(|backend| Share {
            route: id,
            service: route.and_then(|route| self.model.backend_service(route, backend.service.as_deref())),
            part: f64::from(backend.weight) / total as f64,
            status: backend.status,
            filters: [own.cloned(), backend.filters.clone()],
        });
        let whole = (total == 0).then(|| Share {
            route: id,
            service: route.and_then(|route| route.service),
            part: 1.0,
            status: if backends.is_empty() { 503 } else { 500 },
            filters: [own.cloned(), None],
        });
        shares.chain(whole).collect()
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

    pub(crate) fn upstreams(&self) -> impl Iterator<Item = &'r str> {
        let model = self.model;
        model
            .ids("upstreams")
            .filter_map(|id| model.name(("upstreams", id)))
    }

    pub(crate) fn plugins(&self, share: &Share) -> Plugins<'r> {
        let traffic = self
            .model
            .route(share.route)
            .map_or(Traffic::Http, |route| route.traffic());
        self.model
            .plugins_of(Scope::of(Some(share.route), share.service), &[], traffic)
    }

    /// Returns the values of the fields in a plugin instance's configuration that its descriptor marks with `meaning`.
    pub(crate) fn values(&self, plugin: &Plugin, meaning: Meaning) -> Vec<Value> {
        if plugin.descriptor.paths(meaning).next().is_none() {
            return Vec::new();
        }
        plugin
            .descriptor
            .values(meaning, &plugin.config.get())
            .cloned()
            .collect()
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
            None => service.map_or(!self.attached.is_empty(), |id| self.attached.contains(&id)),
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
                let for_consumers = (!scope.is_for_all()).then_some("plugins of consumers");
                let for_listeners = is_attached(scope.route, scope.service).then_some(LISTENERS);
                for_consumers
                    .or(is_for_streams.then_some(STREAMS))
                    .or(for_listeners)
            }
            _ => None,
        }
    }
}
