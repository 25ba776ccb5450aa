//! Routes, services, plugins, upstreams and targets, with the fields that say what becomes of a routed request. They
//! are read from the store and not compiled: configuring a plugin has effects, and a dry run must have none.

use bytes::Bytes;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use std::{
    cell::OnceCell,
    collections::{BTreeMap, HashMap, HashSet},
    hash::{DefaultHasher, Hash, Hasher},
    rc::Rc,
};
use thiserror::Error;
use troop_api_types::{impact::EVALUATED_ENTITIES, routing::NamedRecord};
use troop_schema::{Descriptor, Descriptors, Effect, Meaning};
use troop_store::{Key, Op, ReadView, ViewError, scan_all};
use uuid::Uuid;

const ROWS_PER_READ: usize = 1_000;

/// One record that is written or deleted.
#[derive(Clone)]
pub struct Change {
    pub entity: String,
    pub id: Uuid,
    /// The record as JSON, or `None` if it is deleted. Read only for [`EVALUATED_ENTITIES`].
    pub after: Option<Bytes>,
}

impl Change {
    /// The records that a transaction changes.
    pub fn of_ops(ops: &[Op]) -> impl Iterator<Item = Change> {
        ops.iter().filter_map(|op| {
            let (key, value) = match op {
                Op::Put { key, value } => (key, Some(value)),
                Op::Delete { key } => (key, None),
                _ => return None,
            };
            let (entity, id) = key.as_record()?;
            let is_read = EVALUATED_ENTITIES.contains(&entity);
            Some(Change {
                entity: entity.to_owned(),
                id: Uuid::from_slice(id).ok()?,
                after: value.map(|value| if is_read { value.clone() } else { Bytes::new() }),
            })
        })
    }

    pub fn key(&self) -> Key {
        Key::record(&self.entity, self.id.as_bytes())
    }

    pub fn is_evaluated(&self) -> bool {
        EVALUATED_ENTITIES.contains(&self.entity.as_str())
    }
}

#[derive(Debug, Error)]
pub enum ImpactError {
    #[error(transparent)]
    Store(#[from] ViewError),
    /// Without the reason, which may quote a secret.
    #[error("{entity}/{id} lacks a field, or has one of the wrong type")]
    Record { entity: String, id: Uuid },
}

#[derive(Clone, Copy, Deserialize)]
struct Reference {
    id: Uuid,
}

#[derive(Deserialize)]
pub(crate) struct Route {
    name: Option<String>,
    service: Option<Reference>,
    protocols: Vec<String>,
    pub(crate) headers: Option<BTreeMap<String, Vec<String>>>,
    sources: Option<Value>,
    listeners: Option<Value>,
    expression: Option<String>,
    r#match: Option<Value>,
    backends: Option<Vec<Backend>>,
    #[serde(default)]
    filters: Value,
    #[serde(default)]
    pub(crate) timeouts: Value,
    #[serde(default)]
    pub(crate) retry: Value,
    /// The same for routes that ask the same of the values that are not sampled.
    #[serde(skip)]
    pub(crate) conditions: u64,
    /// The revision of its last change.
    #[serde(skip)]
    pub(crate) modified: u64,
}

#[derive(Deserialize)]
struct Backend {
    service: Option<String>,
    weight: u32,
    status: u16,
    #[serde(default)]
    filters: Value,
}

/// The requests of a route that go to one service: all of them, or those of one of its backends.
#[derive(Clone, Copy)]
pub(crate) struct Share<'r> {
    pub(crate) route: Uuid,
    pub(crate) service: Option<Uuid>,
    /// Of all requests of the route, between 0 and 1.
    pub(crate) part: f64,
    /// For a request without a service.
    pub(crate) status: u16,
    /// Those of the route and of the backend.
    pub(crate) filters: [&'r Value; 2],
}

impl<'r> Share<'r> {
    /// That of the backend replaces that of the route.
    pub(crate) fn filter(&self, pointer: &str) -> Option<&'r Value> {
        let mut filters = self.filters.into_iter().rev();
        filters.find_map(|filters| filters.pointer(pointer).filter(|filter| !filter.is_null()))
    }
}

#[derive(Deserialize)]
pub(crate) struct Service {
    pub(crate) name: Option<String>,
    pub(crate) protocol: String,
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) enabled: bool,
    #[serde(skip)]
    pub(crate) modified: u64,
}

#[derive(Deserialize)]
pub(crate) struct Plugin {
    pub(crate) name: String,
    enabled: bool,
    protocols: Option<Vec<String>>,
    route: Option<Reference>,
    service: Option<Reference>,
    consumer: Option<Reference>,
    consumer_group: Option<Reference>,
    #[serde(skip)]
    record: Bytes,
    #[serde(skip)]
    descriptor: Descriptor,
    /// Parsed when it is needed, which is seldom.
    #[serde(skip)]
    settings: OnceCell<PluginSettings>,
}

#[derive(Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct PluginSettings {
    config: Value,
    partials: Value,
    ordering: Value,
}

#[derive(Deserialize)]
struct Upstream {
    name: String,
}

#[derive(Deserialize)]
struct Target {
    upstream: Reference,
    target: String,
    weight: u32,
}

/// The records by their ids.
#[derive(Clone, Default)]
pub(crate) struct Records {
    pub(crate) routes: HashMap<Uuid, Rc<Route>>,
    pub(crate) services: HashMap<Uuid, Rc<Service>>,
    plugins: HashMap<Uuid, Rc<Plugin>>,
    upstreams: HashMap<Uuid, Rc<Upstream>>,
    targets: HashMap<Uuid, Rc<Target>>,
    descriptors: Descriptors,
}

impl Records {
    pub(crate) fn read(view: &dyn ReadView, descriptors: &Descriptors) -> Result<Self, ViewError> {
        let mut records = Records {
            descriptors: descriptors.clone(),
            ..Records::default()
        };
        for entity in EVALUATED_ENTITIES {
            for row in scan_all(view, &Key::record(entity, &[]), ROWS_PER_READ) {
                let (key, row) = row?;
                if let Some(id) = key.as_record().and_then(|(_, id)| Uuid::from_slice(id).ok()) {
                    // The proxy skips a record that it cannot read, too.
                    let _ = records.set(entity, id, Some(&row.value), row.modified.get());
                }
            }
        }
        Ok(records)
    }

    pub(crate) fn changed(&self, changes: &[Change]) -> Result<Self, ImpactError> {
        let mut records = self.clone();
        for Change { entity, id, after } in changes {
            let set = records.set(entity, *id, after.as_ref(), u64::MAX);
            set.map_err(|_| ImpactError::Record {
                entity: entity.clone(),
                id: *id,
            })?;
        }
        Ok(records)
    }

    fn set(&mut self, entity: &str, id: Uuid, json: Option<&Bytes>, modified: u64) -> serde_json::Result<()> {
        match entity {
            "routes" => set(&mut self.routes, id, json, |route| {
                let mut hasher = DefaultHasher::new();
                let sources = route.sources.as_ref().map(Value::to_string);
                // Such a route also asks for the header `Upgrade`.
                let upgrade = has_only_websockets(&route.protocols);
                let rules = route.r#match.as_ref().map(|own| own["rules"].to_string());
                (&route.headers, sources, &route.expression, upgrade, rules).hash(&mut hasher);
                (route.conditions, route.modified) = (hasher.finish(), modified);
            }),
            "services" => set(&mut self.services, id, json, |service| {
                service.modified = modified
            }),
            "plugins" => set(&mut self.plugins, id, json, |plugin| {
                plugin.descriptor = self.descriptors.get(&plugin.name);
                plugin.record = json.filter(|_| plugin.is_for_all()).cloned().unwrap_or_default();
            }),
            "upstreams" => set(&mut self.upstreams, id, json, |_| {}),
            "targets" => set(&mut self.targets, id, json, |_| {}),
            _ => Ok(()),
        }
    }

    /// The services of the routes that are attached to listeners; nil for a route without one.
    pub(crate) fn services_of_listeners(&self) -> HashSet<Uuid> {
        let attached = self.routes.values().filter(|route| route.listeners.is_some());
        attached
            .map(|route| route.service.map_or(Uuid::nil(), |own| own.id))
            .collect()
    }

    /// What a record is, in the plural, if the sample says nothing about its requests. `attached` is the result of
    /// [`Records::services_of_listeners`].
    pub(crate) fn beyond_the_sample(
        &self,
        entity: &str,
        id: Uuid,
        attached: &HashSet<Uuid>,
    ) -> Option<&'static str> {
        const STREAMS: &str = "TCP, TLS and UDP proxying";
        const LISTENERS: &str = "routes of listeners";
        let is_stream_route = |id: &Uuid| self.routes.get(id).is_some_and(|own| !has_http(&own.protocols));
        let is_stream_service = |id: &Uuid| self.services.get(id).is_some_and(|own| !is_http(&own.protocol));
        let is_attached = |route: Option<Uuid>, service: Option<Uuid>| match route {
            Some(id) => self.routes.get(&id).is_some_and(|own| own.listeners.is_some()),
            None => service.map_or(!attached.is_empty(), |id| attached.contains(&id)),
        };
        match entity {
            "routes" if is_attached(Some(id), None) => Some(LISTENERS),
            "routes" => is_stream_route(&id).then_some(STREAMS),
            "services" if is_attached(None, Some(id)) => Some(LISTENERS),
            "services" => is_stream_service(&id).then_some(STREAMS),
            "upstreams" | "targets" => is_attached(None, None).then_some(LISTENERS),
            "plugins" => {
                let plugin = self.plugins.get(&id)?;
                let is_for_streams = !plugin.protocols.as_deref().is_none_or(has_http)
                    || plugin.route.is_some_and(|own| is_stream_route(&own.id))
                    || plugin.service.is_some_and(|own| is_stream_service(&own.id));
                let for_consumers = (!plugin.is_for_all()).then_some("plugins of consumers");
                let [route, service] = [plugin.route, plugin.service].map(|own| own.map(|own| own.id));
                let for_listeners = is_attached(route, service).then_some(LISTENERS);
                for_consumers
                    .or(is_for_streams.then_some(STREAMS))
                    .or(for_listeners)
            }
            _ => None,
        }
    }
}

fn set<T: DeserializeOwned>(
    records: &mut HashMap<Uuid, Rc<T>>,
    id: Uuid,
    json: Option<&Bytes>,
    complete: impl FnOnce(&mut T),
) -> serde_json::Result<()> {
    match json {
        None => drop(records.remove(&id)),
        Some(json) => {
            let mut record = serde_json::from_slice(json)?;
            complete(&mut record);
            records.insert(id, Rc::new(record));
        }
    }
    Ok(())
}

fn is_http(protocol: &str) -> bool {
    matches!(protocol, "http" | "https" | "grpc" | "grpcs") || is_websocket(protocol)
}

fn is_websocket(protocol: &str) -> bool {
    matches!(protocol, "ws" | "wss")
}

fn has_only_websockets(protocols: &[String]) -> bool {
    protocols
        .iter()
        .all(|protocol| is_websocket(protocol) || !is_http(protocol))
}

fn has_http(protocols: &[String]) -> bool {
    protocols.iter().any(|protocol| is_http(protocol))
}

impl Route {
    pub(crate) fn service(&self) -> Option<Uuid> {
        self.service.map(|service| service.id)
    }

    /// That it had a request, or had not, then says nothing about any one of them.
    pub(crate) fn has_several_rules(&self) -> bool {
        let rules = self.r#match.as_ref().and_then(|own| own["rules"].as_array());
        rules.is_some_and(|rules| rules.len() > 1)
    }
}

impl Plugin {
    fn is_for_all(&self) -> bool {
        self.consumer.is_none() && self.consumer_group.is_none()
    }

    pub(crate) fn settings(&self) -> &PluginSettings {
        self.settings
            .get_or_init(|| serde_json::from_slice(&self.record).unwrap_or_default())
    }

    fn has_text(&self, field: &str) -> bool {
        self.settings().config[field]
            .as_str()
            .is_some_and(|text| !text.is_empty())
    }

    pub(crate) fn kind(&self) -> Effect {
        let is_called = |word: &str| self.name.contains(word);
        match self.descriptor.effect {
            // It then responds only to requests that ask for it.
            Effect::Terminates if self.has_text("trigger") => Effect::Transforms,
            // A guess for the plugins of others. It can make a change harmful, never harmless.
            Effect::Unknown if ["auth", "jwt", "oidc", "openid"].into_iter().any(is_called) => {
                Effect::Authenticates
            }
            Effect::Unknown if is_called("rate-limiting") => Effect::Limits,
            effect => effect,
        }
    }

    pub(crate) fn is_unknown(&self) -> bool {
        self.descriptor.effect == Effect::Unknown
    }

    pub(crate) fn values(&self, meaning: Meaning) -> Vec<&Value> {
        if self.descriptor.paths(meaning).next().is_none() {
            // Without parsing the configuration.
            return Vec::new();
        }
        self.descriptor.values(meaning, &self.settings().config).collect()
    }

    /// Whether requests without valid credentials pass it.
    pub(crate) fn admits_anonymous(&self) -> bool {
        self.kind().controls_access() && self.has_text("anonymous")
    }
}

/// The weights of the targets that get requests, by their addresses.
pub(crate) type Targets<'r> = BTreeMap<&'r str, u32>;
/// The instance of each plugin that runs for a route before a consumer is known, by its name.
pub(crate) type Plugins<'r> = BTreeMap<&'r str, &'r Plugin>;

/// The records with the indexes that a request needs.
pub(crate) struct Configuration<'r> {
    pub(crate) records: &'r Records,
    /// By route and service.
    plugins: HashMap<(Option<Uuid>, Option<Uuid>), Vec<&'r Plugin>>,
    /// By the name of the upstream.
    targets: HashMap<&'r str, Targets<'r>>,
    /// By name.
    service_ids: HashMap<&'r str, Uuid>,
}

impl<'r> Configuration<'r> {
    pub(crate) fn of(records: &'r Records) -> Self {
        let mut plugins = HashMap::<_, Vec<&Plugin>>::new();
        for plugin in records.plugins.values() {
            if plugin.enabled && plugin.is_for_all() && plugin.protocols.as_deref().is_none_or(has_http) {
                let scope = (plugin.route.map(|own| own.id), plugin.service.map(|own| own.id));
                plugins.entry(scope).or_default().push(plugin);
            }
        }
        let names = records.upstreams.values().map(|upstream| upstream.name.as_str());
        let mut targets: HashMap<_, _> = names.map(|name| (name, Targets::new())).collect();
        for target in records.targets.values().filter(|target| target.weight > 0) {
            if let Some(upstream) = records.upstreams.get(&target.upstream.id) {
                let weights = targets.entry(upstream.name.as_str()).or_default();
                weights.insert(target.target.as_str(), target.weight);
            }
        }
        let named = records.services.iter();
        Configuration {
            records,
            plugins,
            targets,
            service_ids: named
                .filter_map(|(id, own)| Some((own.name.as_deref()?, *id)))
                .collect(),
        }
    }

    /// At least one.
    pub(crate) fn shares(&self, route: Uuid) -> Vec<Share<'r>> {
        const NOTHING: &Value = &Value::Null;
        let record = self.records.routes.get(&route);
        let backends = record.and_then(|own| own.backends.as_deref());
        let whole = Share {
            route,
            service: self.service_id(route),
            part: 1.0,
            status: if backends.is_some() { 500 } else { 503 },
            filters: [record.map_or(NOTHING, |own| &own.filters), NOTHING],
        };
        let weighted = backends.unwrap_or_default().iter().filter(|own| own.weight > 0);
        let total: f64 = weighted.clone().map(|own| f64::from(own.weight)).sum();
        let shares = weighted.map(|backend| Share {
            service: backend
                .service
                .as_deref()
                .and_then(|name| self.usable_service(name)),
            part: f64::from(backend.weight) / total,
            status: backend.status,
            filters: [whole.filters[0], &backend.filters],
            route,
        });
        let shares: Vec<_> = shares.collect();
        if shares.is_empty() { vec![whole] } else { shares }
    }

    fn usable_service(&self, name_or_id: &str) -> Option<Uuid> {
        let id = name_or_id.parse().ok().filter(|_| name_or_id.len() == 36);
        let id = id.or_else(|| self.service_ids.get(name_or_id).copied())?;
        let service = self.records.services.get(&id)?;
        (service.enabled && is_http(&service.protocol)).then_some(id)
    }

    fn service_id(&self, route: Uuid) -> Option<Uuid> {
        self.records.routes.get(&route)?.service()
    }

    pub(crate) fn service(&self, id: Option<Uuid>) -> Option<&'r Service> {
        self.records.services.get(&id?).map(|own| &**own)
    }

    /// Whether HTTP requests can match the route.
    pub(crate) fn serves(&self, route: Uuid) -> bool {
        let is_for_http = self
            .records
            .routes
            .get(&route)
            .is_some_and(|own| has_http(&own.protocols));
        is_for_http
            && self
                .service(self.service_id(route))
                .is_none_or(|service| service.enabled)
    }

    pub(crate) fn named(&self, route: Uuid) -> NamedRecord {
        let name = self.records.routes.get(&route).and_then(|own| own.name.clone());
        NamedRecord { id: route, name }
    }

    /// `None` if the host is not an upstream.
    pub(crate) fn targets(&self, host: &str) -> Option<&Targets<'r>> {
        self.targets.get(host)
    }

    pub(crate) fn upstreams(&self) -> impl Iterator<Item = &'r str> {
        self.targets.keys().copied()
    }

    pub(crate) fn plugins(&self, share: &Share<'_>) -> Plugins<'r> {
        let protocols = self.records.routes.get(&share.route).map(|own| &own.protocols);
        let takes_websockets = protocols.is_some_and(|all| all.iter().any(|one| is_websocket(one)));
        let (route, service) = (Some(share.route), share.service);
        // The more specific scope comes later, and replaces.
        let scopes = [(None, None), (None, service), (route, None), (route, service)];
        let instances = scopes
            .iter()
            .filter_map(|scope| self.plugins.get(scope))
            .flatten();
        let mut plugins = Plugins::new();
        for &plugin in instances {
            if takes_websockets || !plugin.protocols.as_deref().is_some_and(has_only_websockets) {
                plugins.insert(plugin.name.as_str(), plugin);
            }
        }
        plugins
    }
}
