//! Routes for TCP, TLS passthrough and UDP.
//!
//! They are few, so a change rebuilds their whole router; the rest of the configuration is not touched.

use crate::{
    compile::{Service, endpoints},
    plugins::PluginInstances,
    policy::{Backend, weighted::Weighted},
    records::{CompileError, RouteRecord},
};
use imbl::OrdMap;
use std::{collections::HashMap, sync::Arc};
use troop_expression::{Expression, Flavor, Subsystem};
use troop_model::Model;
use troop_plugin_api::Matched;
use troop_router::{Protocols, StreamFields, StreamRouter, StreamSpec};
use uuid::Uuid;

/// A compiled route with its service.
#[derive(Clone, Debug)]
pub struct StreamRoute {
    pub id: Uuid,
    pub name: Option<Arc<str>>,
    pub service: Option<Arc<Service>>,
    /// Whether the service gets the client's server name.
    pub preserves_host: bool,
    /// The application protocols that the TLS handshake may agree to.
    pub alpn: Option<Arc<[String]>>,
    /// Instead of `service`.
    backends: Option<Weighted<Option<Arc<Service>>>>,
}

/// A route without its service; kept to rebuild the [`StreamRoute`] when the service changes.
#[derive(Clone, Debug)]
pub struct StreamEntry {
    spec: StreamSpec,
    id: Uuid,
    name: Option<Arc<str>>,
    service: Option<Uuid>,
    preserves_host: bool,
    alpn: Option<Arc<[String]>>,
    /// Their names; `None` for the ports of the settings.
    listeners: Option<Vec<Arc<str>>>,
    backends: Vec<Backend>,
    is_ingress: bool,
}

/// All stream routes, and the plugin instances for their sessions.
#[derive(Clone, Default)]
pub struct StreamRoutes {
    /// For the ports of the settings.
    pub router: Arc<StreamRouter<StreamRoute>>,
    /// For the TLS ports of `proxy_listen`, if Ingresses have hosts that are passed through.
    pub of_ingresses: Option<Arc<StreamRouter<StreamRoute>>>,
    /// By the name of the listener.
    pub of_listeners: Arc<HashMap<Arc<str>, StreamRouter<StreamRoute>>>,
    pub instances: PluginInstances,
    entries: OrdMap<Uuid, Arc<StreamEntry>>,
}

impl StreamRoute {
    /// The route of one session, with one of the backends as its service.
    pub fn for_session(&self) -> StreamRoute {
        let backends = self.backends.as_ref();
        StreamRoute {
            id: self.id,
            name: self.name.clone(),
            preserves_host: self.preserves_host,
            alpn: self.alpn.clone(),
            service: backends
                .map_or(&self.service, |own| own.pick(rand::random()))
                .clone(),
            backends: None,
        }
    }

    /// The entity as plugins see it.
    pub fn matched(&self) -> Matched<'_> {
        Matched {
            id: self.id,
            name: self.name.as_deref(),
            host: None,
        }
    }
}

impl StreamEntry {
    /// `None` for HTTP routes, and for expressions if the router flavor does not support them.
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
                    // That of an Ingress only keeps earlier versions from serving it on `stream_listen`.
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
            // Without the unsupported fields such a route would match every connection.
            (Some(_), _) => return Ok(None),
        };
        Ok(Some(StreamEntry {
            spec,
            id: record.id,
            name: record.name.clone(),
            preserves_host: record.preserve_host == Some(true),
            alpn: record.alpn.clone(),
            service: record.service.map(|service| service.id),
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

    /// Returns whether the route was there.
    pub fn remove(&mut self, id: Uuid) -> bool {
        self.entries.remove(&id).is_some()
    }

    /// Those that have routes.
    pub fn listener_names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.of_listeners.keys()
    }

    /// The id of each route, with the names of its listeners.
    pub fn attachments(&self) -> impl Iterator<Item = (Uuid, &[Arc<str>])> {
        let entries = self.entries.values();
        entries.map(|entry| (entry.id, entry.listeners.as_deref().unwrap_or_default()))
    }

    pub fn has(&self, id: Uuid) -> bool {
        self.entries.contains_key(&id)
    }

    /// Kong: routes of a service that is disabled are not there.
    pub fn rebuild_router(&mut self, model: &Model, services: &imbl::HashMap<Uuid, Arc<Service>>) {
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
                preserves_host: entry.preserves_host,
                alpn: entry.alpn.clone(),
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
