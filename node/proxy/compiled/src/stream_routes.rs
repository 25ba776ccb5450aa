//! Stream routes, for TCP, TLS passthrough and UDP.
//!
//! There are few of them, so a change rebuilds their whole router. The rest of the configuration is not touched.

use crate::{
    compile::{Service, endpoints},
    plugins::PluginInstances,
    policy::weighted::Weighted,
    records::CompileError,
};
use imbl::OrdMap;
use std::{collections::HashMap, sync::Arc};
use troop_entities::{AccessLogMode, BackendRecord, RouteRecord};
use troop_expression::{Expression, Flavor, Subsystem};
use troop_model::Model;
use troop_plugin_api::Matched;
use troop_router::{Protocols, RouteHosts, StreamFields, StreamRouter, StreamSpec};
use uuid::Uuid;

/// A compiled stream route with its service.
#[derive(Clone, Debug)]
pub struct StreamRoute {
    pub id: Uuid,
    pub name: Option<Arc<str>>,
    pub service: Option<Arc<Service>>,
    /// The route's `snis`, if the client's SNI is passed on to the upstream.
    pub preserved_hosts: Option<RouteHosts>,
    /// The ALPN protocols that the TLS handshake may negotiate.
    pub alpn: Option<Arc<[String]>>,
    pub access_log: AccessLogMode,
    /// Weighted services, from which each session picks one. If set, they replace `service`.
    backends: Option<Weighted<Option<Arc<Service>>>>,
}

/// A compiled stream route without its service. It is stored so that the [`StreamRoute`] can be rebuilt when the
/// service changes.
#[derive(Clone, Debug)]
pub struct StreamEntry {
    spec: StreamSpec,
    id: Uuid,
    name: Option<Arc<str>>,
    service: Option<Uuid>,
    preserved_hosts: Option<RouteHosts>,
    alpn: Option<Arc<[String]>>,
    access_log: AccessLogMode,
    /// The names of the route's listeners, or `None` if it is served on the stream ports from the node's settings.
    listeners: Option<Vec<Arc<str>>>,
    backends: Vec<BackendRecord>,
    is_ingress: bool,
}

/// All stream routes, and the plugin instances for their sessions.
#[derive(Clone, Default)]
pub struct StreamRoutes {
    /// The router for the stream ports from the node's settings.
    pub router: Arc<StreamRouter<StreamRoute>>,
    /// The router for TLS passthrough on the TLS ports of `proxy_listen`. It exists only if an Ingress has passthrough
    /// hosts.
    pub of_ingresses: Option<Arc<StreamRouter<StreamRoute>>>,
    /// The stream router of each listener, by listener name.
    pub of_listeners: Arc<HashMap<Arc<str>, StreamRouter<StreamRoute>>>,
    pub instances: PluginInstances,
    entries: OrdMap<Uuid, Arc<StreamEntry>>,
}

impl StreamRoute {
    /// Returns a copy of the route for one session, with one of the weighted backends picked as its service.
    pub fn for_session(&self) -> StreamRoute {
        let backends = self.backends.as_ref();
        StreamRoute {
            id: self.id,
            name: self.name.clone(),
            preserved_hosts: self.preserved_hosts.clone(),
            alpn: self.alpn.clone(),
            access_log: self.access_log,
            service: backends
                .map_or(&self.service, |weighted| weighted.pick(rand::random()))
                .clone(),
            backends: None,
        }
    }

    /// Returns the view of this route that plugins get.
    pub fn matched(&self) -> Matched<'_> {
        Matched {
            id: self.id,
            name: self.name.as_deref(),
            host: None,
        }
    }
}

impl StreamEntry {
    /// Compiles a stream route. Returns `None` for an HTTP route, and for an expression route if the router flavor does
    /// not support expressions.
    pub fn compile(record: &RouteRecord, flavor: Flavor) -> Result<Option<StreamEntry>, CompileError> {
        let has = |name: &str| record.protocols.iter().any(|protocol| protocol == name);
        let protocols = Protocols {
            tcp: has("tcp"),
            tls: has("tls"),
            tls_passthrough: has("tls_passthrough"),
            udp: has("udp"),
        };
        if protocols == Protocols::default() {
            return Ok(None);
        }
        let spec = match (&record.expression, flavor) {
            (None, _) => {
                let fields = StreamFields {
                    id: record.id,
                    protocols,
                    sources: endpoints(record.sources.as_deref())?,
                    // Ignore the `destinations` of an Ingress route. Releases up to 0.6.0 store a dummy one.
                    destinations: endpoints(record.destinations.as_deref().filter(|_| !record.is_ingress()))?,
                    snis: record.snis.as_deref().unwrap_or_default(),
                    flavor,
                    created_at: record.made_at(),
                };
                match &record.r#match {
                    Some(matching) => {
                        StreamSpec::ordered(fields, matching.order.as_deref().unwrap_or_default())
                    }
                    None => StreamSpec::new(fields),
                }
            }
            (Some(text), Flavor::Expressions) => {
                let expression = Arc::new(Expression::parse(text, Subsystem::Stream)?);
                StreamSpec::of_expression(record.id, protocols, expression, record.priority.unwrap_or(0))
            }
            // Without its expression, such a route would match every connection.
            (Some(_), _) => return Ok(None),
        };
        Ok(Some(StreamEntry {
            spec,
            id: record.id,
            name: record.name.clone(),
            preserved_hosts: (record.preserve_host == Some(true))
                .then(|| RouteHosts::from_names(record.snis.as_deref().unwrap_or_default())),
            alpn: record.alpn.clone(),
            access_log: record.access_log.unwrap_or_default(),
            service: record.service,
            listeners: record.listeners.clone(),
            is_ingress: record.is_ingress(),
            backends: record.backends.clone().unwrap_or_default(),
        }))
    }
}

impl StreamRoutes {
    pub fn put(&mut self, entry: StreamEntry) {
        self.entries.insert(entry.id, Arc::new(entry));
    }

    /// Removes a route, and returns whether it existed.
    pub fn remove(&mut self, id: Uuid) -> bool {
        self.entries.remove(&id).is_some()
    }

    /// Returns the names of the listeners that have stream routes.
    pub fn listener_names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.of_listeners.keys()
    }

    /// Returns the id of each stream route, with the names of its listeners.
    pub fn attachments(&self) -> impl Iterator<Item = (Uuid, &[Arc<str>])> {
        let entries = self.entries.values();
        entries.map(|entry| (entry.id, entry.listeners.as_deref().unwrap_or_default()))
    }

    pub fn has(&self, id: Uuid) -> bool {
        self.entries.contains_key(&id)
    }

    /// Rebuilds all stream routers. Kong: routes of a disabled service are left out.
    pub fn rebuild_router(&mut self, model: &Model, services: &imbl::OrdMap<Uuid, Arc<Service>>) {
        let find = |id: Uuid| services.get(&id).cloned();
        let route_of = |entry: &Arc<StreamEntry>| {
            let service = match entry.service {
                None => None,
                Some(id) => Some(find(id).filter(|service| service.enabled)?),
            };
            let shares = entry.backends.iter().map(|backend| {
                let service = backend
                    .service
                    .as_ref()
                    .and_then(|name| find(model.find("services", name)?));
                (
                    backend.weight,
                    service.filter(|service| service.enabled && service.raw),
                )
            });
            let route = StreamRoute {
                id: entry.id,
                name: entry.name.clone(),
                preserved_hosts: entry.preserved_hosts.clone(),
                alpn: entry.alpn.clone(),
                access_log: entry.access_log,
                service,
                backends: Weighted::new(shares),
            };
            Some((entry.spec.clone(), route))
        };
        let (mut unattached, mut attached) = (Vec::new(), HashMap::<_, Vec<_>>::new());
        let of_ingresses = self.entries.values().filter(|entry| entry.is_ingress);
        let passed: Vec<_> = of_ingresses.filter_map(route_of).collect();
        self.of_ingresses = (!passed.is_empty()).then(|| Arc::new(StreamRouter::new(passed)));
        for entry in self.entries.values().filter(|entry| !entry.is_ingress) {
            let route = route_of(entry);
            let Some(listeners) = &entry.listeners else {
                unattached.extend(route);
                continue;
            };
            for name in listeners {
                attached
                    .entry(Arc::clone(name))
                    .or_default()
                    .extend(route.clone());
            }
        }
        self.router = Arc::new(StreamRouter::new(unattached));
        let routers = attached
            .into_iter()
            .map(|(name, routes)| (name, StreamRouter::new(routes)));
        self.of_listeners = Arc::new(routers.collect());
    }
}
