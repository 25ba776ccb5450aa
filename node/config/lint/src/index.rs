//! What has to be known of other entities to check one. It changes entity by entity, and finds the few that matter
//! without a look at the rest. It holds no secret and no compiled regex.

use crate::{
    route::{self, Matching},
    values::{filters, has_health_checks, list, of_record, texts},
    warning::{Subject, Warning, label},
};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    ops::Bound,
};
use troop_schema::{Effect, InstanceLint, Meaning, Privilege, Property, Registry, values_at};
use uuid::Uuid;

/// Thousands of routes may differ only in a header; comparing all pairs would take minutes.
const RIVALS_MAX: usize = 32;
/// Each is parsed while a write waits for its response.
const AFFECTED_MAX: usize = 64;

/// Thousands of sites may have the path `/`.
const HOSTS_MAX: usize = 256;

/// The scope of global plugins.
pub(crate) const GLOBAL: Uuid = Uuid::nil();
/// The service of routes with `backends`.
pub(crate) const ANY_SERVICE: Uuid = Uuid::max();

#[derive(Clone, Default)]
pub(crate) struct Index {
    pub(crate) routes: HashMap<Uuid, Route>,
    /// Those that are enabled.
    pub(crate) plugins: HashMap<Uuid, Plugin>,
    /// Only for entities that have some.
    pub(crate) own: HashMap<Subject, Vec<Warning>>,
    pub(crate) names: HashMap<Subject, Vec<Name>>,
    disabled_services: HashSet<Uuid>,
    /// The labels of the others, and the reverse.
    services: HashMap<Uuid, Box<str>>,
    services_by_label: BTreeSet<(Box<str>, Uuid)>,
    /// Hosts and routes by path: see [`route::keys`].
    by_path: BTreeMap<Box<str>, BTreeSet<(Box<str>, Uuid)>>,
    /// By [`route::stream_key`].
    streams: BTreeSet<(Box<str>, Uuid)>,
    routes_by_service: BTreeSet<(Uuid, Uuid)>,
    plugins_by_scope: BTreeSet<(Uuid, Uuid)>,
    /// Those of them that may say who is calling. A scope can have a plugin for each consumer, too many to search.
    pub(crate) naming_callers: BTreeSet<(Uuid, Uuid)>,
    /// The plugins with an anonymous consumer.
    pub(crate) anonymous: HashSet<Uuid>,
    /// The upstream of each target with `failover`.
    pub(crate) failovers: HashMap<Uuid, Uuid>,
    /// The upstreams without health checks.
    pub(crate) unchecked: HashSet<Uuid>,
    /// Their labels and [`family`], and the reverse.
    listeners: HashMap<Uuid, (Box<str>, &'static str)>,
    listeners_by_label: BTreeSet<(Box<str>, Uuid)>,
    /// The HTTP routes that may match paths which do not begin with their keys.
    irregular: HashSet<Uuid>,
}

#[derive(Clone)]
pub(crate) struct Route {
    pub(crate) label: String,
    pub(crate) service: Option<Uuid>,
    pub(crate) matching: Option<Matching>,
    pub(crate) has_rules: bool,
    /// Whether its methods have OPTIONS; `None` if it takes any.
    pub(crate) lists_options: Option<bool>,
    pub(crate) has_cors: bool,
    /// Names or ids of the services that get a share.
    pub(crate) backends: Vec<String>,
    /// The [`family`] of each protocol.
    families: Vec<&'static str>,
    stream_key: Option<Box<str>>,
    keys: Vec<(Box<str>, Box<str>)>,
}

#[derive(Clone)]
pub(crate) struct Plugin {
    pub(crate) name: String,
    pub(crate) route: Option<Uuid>,
    pub(crate) service: Option<Uuid>,
    /// The consumer or group that it is limited to.
    pub(crate) caller: Option<Uuid>,
    pub(crate) effect: Effect,
    pub(crate) before: Vec<String>,
    pub(crate) after: Vec<String>,
    pub(crate) may_name_caller: bool,
    pub(crate) needs_caller: bool,
    pub(crate) needs_preflight: bool,
    pub(crate) lint: InstanceLint,
}

/// A reference by name or id that the store does not check.
#[derive(Clone)]
pub(crate) struct Name {
    pub(crate) field: String,
    pub(crate) entity: &'static str,
    pub(crate) name: String,
}

impl Index {
    pub(crate) fn put(&mut self, registry: &Registry, subject: Subject, record: &Value) {
        self.remove(subject);
        let own = of_record(registry, subject, record);
        if !own.is_empty() {
            self.own.insert(subject, own);
        }
        match (subject.0, record["enabled"] != false) {
            ("routes", _) => self.put_route(registry, subject, record),
            ("plugins", true) => self.put_plugin(registry, subject, record),
            ("services", false) => self.disabled_services.extend([subject.1]),
            ("services", true) => {
                let name = label(subject, record).into_boxed_str();
                self.services_by_label.insert((name.clone(), subject.1));
                self.services.insert(subject.1, name);
            }
            ("upstreams", _) if !has_health_checks(record) => self.unchecked.extend([subject.1]),
            ("targets", _) if record["failover"] == true => {
                self.failovers
                    .extend(referred(&record["upstream"]).map(|upstream| (subject.1, upstream)));
            }
            ("listeners", _) => {
                let name = label(subject, record).into_boxed_str();
                self.listeners_by_label.insert((name.clone(), subject.1));
                self.listeners.insert(
                    subject.1,
                    (name, family(record["protocol"].as_str().unwrap_or(""))),
                );
            }
            _ => {}
        }
    }

    pub(crate) fn remove(&mut self, subject: Subject) {
        let (entity, id) = subject;
        self.own.remove(&subject);
        self.names.remove(&subject);
        if entity == "services" {
            self.disabled_services.remove(&id);
            if let Some(name) = self.services.remove(&id) {
                self.services_by_label.remove(&(name, id));
            }
        } else if entity == "upstreams" {
            self.unchecked.remove(&id);
        } else if entity == "targets" {
            self.failovers.remove(&id);
        } else if entity == "listeners"
            && let Some((name, _)) = self.listeners.remove(&id)
        {
            self.listeners_by_label.remove(&(name, id));
        } else if entity == "plugins"
            && let Some(plugin) = self.plugins.remove(&id)
        {
            self.plugins_by_scope.remove(&(plugin.scope(), id));
            self.naming_callers.remove(&(plugin.scope(), id));
            self.anonymous.remove(&id);
        } else if entity == "routes"
            && let Some(route) = self.routes.remove(&id)
        {
            self.irregular.remove(&id);
            if let Some(service) = route.service {
                self.routes_by_service.remove(&(service, id));
            }
            if let Some(key) = route.stream_key {
                self.streams.remove(&(key, id));
            }
            for (path, host) in route.keys {
                let Some(hosts) = self.by_path.get_mut(&path) else {
                    continue;
                };
                hosts.remove(&(host, id));
                if hosts.is_empty() {
                    self.by_path.remove(&path);
                }
            }
        }
    }

    /// An enabled one, by name or id.
    pub(crate) fn service(&self, name: &str) -> Option<Uuid> {
        let id = name
            .parse::<Uuid>()
            .ok()
            .filter(|id| self.services.contains_key(id));
        id.or_else(|| with_host(&self.services_by_label, name).next())
    }

    /// Whether a listener, by name or id, exists and is for other traffic than the route.
    pub(crate) fn is_wrong_listener(&self, route: Uuid, name: &str) -> bool {
        let id = with_host(&self.listeners_by_label, name)
            .next()
            .or_else(|| name.parse().ok());
        let both = id
            .and_then(|id| self.listeners.get(&id))
            .zip(self.routes.get(&route));
        both.is_some_and(|((_, family), route)| !route.families.contains(family))
    }

    /// Whether there are routes, and surely none of them matches the path.
    pub(crate) fn lacks_route(&self, path: &str) -> bool {
        let mut starts = (0..=path.len()).filter_map(|end| path.get(..end));
        !self.by_path.is_empty()
            && self.irregular.is_empty()
            && !starts.any(|start| self.by_path.contains_key(start))
    }

    pub(crate) fn routes_of(&self, service: Uuid) -> impl Iterator<Item = Uuid> {
        children(&self.routes_by_service, service)
    }

    pub(crate) fn plugin_ids(&self, scope: Uuid) -> impl Iterator<Item = Uuid> {
        children(&self.plugins_by_scope, scope)
    }

    pub(crate) fn plugins_of(&self, scope: Uuid) -> impl Iterator<Item = &Plugin> {
        self.plugin_ids(scope).filter_map(|id| self.plugins.get(&id))
    }

    /// The most specific instance of each plugin, for a request without a consumer.
    pub(crate) fn chain(&self, route: Option<Uuid>, service: Option<Uuid>) -> BTreeMap<&str, &Plugin> {
        let scopes = [GLOBAL].into_iter().chain(service).chain(route);
        let mut all: Vec<&Plugin> = scopes.flat_map(|scope| self.plugins_of(scope)).collect();
        all.retain(|one| one.caller.is_none() && (one.service.is_none() || one.service == service));
        all.sort_by_key(|one| (one.route, one.service));
        all.into_iter().map(|one| (one.name.as_str(), one)).collect()
    }

    /// Those of a route and its service.
    pub(crate) fn protections(&self, id: Uuid, route: &Route) -> impl Iterator<Item = &Plugin> {
        [id].into_iter()
            .chain(route.service)
            .flat_map(move |scope| self.plugins_of(scope))
            .filter(|plugin| plugin.protects())
    }

    /// Another stream route with the same conditions.
    pub(crate) fn twin(&self, id: Uuid, route: &Route) -> Option<Uuid> {
        let key = route.stream_key.as_deref().filter(|_| self.is_served(route))?;
        with_host(&self.streams, key)
            .find(|other| *other != id && self.routes.get(other).is_some_and(|other| self.is_served(other)))
    }

    /// The routes of its service that might take some of the hosts that it does not name.
    pub(crate) fn siblings(&self, route: &Route) -> Vec<Uuid> {
        let mut found = Vec::new();
        for (path, _) in route
            .keys
            .iter()
            .filter(|(_, host)| host.is_empty() || host.contains('*'))
        {
            for hosts in (0..=path.len()).filter_map(|end| self.by_path.get(path.get(..end)?)) {
                found.extend(hosts.iter().take(HOSTS_MAX).map(|(_, id)| *id));
            }
        }
        found.retain(|id| {
            self.routes
                .get(id)
                .is_some_and(|other| route.shares_service(other))
        });
        found.truncate(RIVALS_MAX);
        found
    }

    /// Kong: the routes of a disabled service match nothing.
    pub(crate) fn is_served(&self, route: &Route) -> bool {
        route
            .service
            .is_none_or(|id| !self.disabled_services.contains(&id))
    }

    /// The routes that might hide this one, those with the shortest paths first.
    pub(crate) fn rivals(&self, id: Uuid, route: &Route) -> Vec<Uuid> {
        let mut found = Vec::new();
        for (path, host) in &route.keys {
            let mut patterns = vec![String::new(), host.to_string()];
            for (at, _) in host.match_indices('.') {
                patterns.extend([format!("*{}", &host[at..]), format!("{}*", &host[..=at])]);
            }
            for hosts in (0..=path.len()).filter_map(|end| self.by_path.get(path.get(..end)?)) {
                for other in patterns.iter().flat_map(|pattern| with_host(hosts, pattern)) {
                    if found.len() == RIVALS_MAX {
                        return found;
                    }
                    if other != id && !found.contains(&other) {
                        found.push(other);
                    }
                }
            }
        }
        found
    }

    /// The routes that this one might hide. Of too many, those with rules and plugins are kept.
    pub(crate) fn affected(&self, route: &Route) -> Vec<Uuid> {
        let mut found = BTreeSet::<Uuid>::new();
        for (path, host) in &route.keys {
            let from = self
                .by_path
                .range::<str, _>((Bound::Included(&**path), Bound::Unbounded));
            for (_, hosts) in from.take_while(|(longer, _)| longer.starts_with(&**path)) {
                if host.is_empty() || host.contains('*') {
                    let fitting = hosts
                        .iter()
                        .filter(|(other, _)| other.contains(host.trim_matches('*')));
                    found.extend(fitting.map(|(_, id)| *id));
                } else {
                    found.extend(with_host(hosts, host).take(AFFECTED_MAX));
                }
            }
        }
        let mut found: Vec<Uuid> = found.into_iter().collect();
        found.sort_by_cached_key(|id| {
            let has_rules = self.routes.get(id).is_some_and(|route| route.has_rules);
            (!has_rules, self.plugins_of(*id).next().is_none())
        });
        found.truncate(AFFECTED_MAX);
        found
    }

    fn put_route(&mut self, registry: &Registry, subject: Subject, record: &Value) {
        let (id, backends) = (subject.1, list(&record["backends"]));
        for (at, backend) in backends.iter().enumerate() {
            self.add_name(
                subject,
                format!("backends.{at}.service"),
                "services",
                &backend["service"],
            );
        }
        for (field, own) in filters(record) {
            for (at, mirror) in list(&own["mirrors"]).iter().enumerate() {
                self.add_name(
                    subject,
                    format!("{field}.mirrors.{at}.service"),
                    "services",
                    &mirror["service"],
                );
            }
        }
        for (at, listener) in list(&record["listeners"]).iter().enumerate() {
            self.add_name(subject, format!("listeners.{at}"), "listeners", listener);
        }
        let matching = Matching::of(record, registry.flavor());
        let keys = if matching.is_some() {
            route::keys(record)
        } else {
            Vec::new()
        };
        let is_irregular = keys.is_empty()
            || !record["match"].is_null()
            || record["expression"].is_string()
            || texts(&record["paths"]).any(|path| path.contains(['~', '%']));
        self.irregular
            .extend((is_irregular && matching.is_some()).then_some(id));
        for (path, host) in &keys {
            self.by_path
                .entry(path.clone())
                .or_default()
                .insert((host.clone(), id));
        }
        let service = if backends.is_empty() {
            referred(&record["service"])
        } else {
            Some(ANY_SERVICE)
        };
        self.routes_by_service
            .extend(service.map(|service| (service, id)));
        let rules = match list(&record["match"]["rules"]) {
            [] => std::slice::from_ref(record),
            rules => rules,
        };
        let lists_methods = rules.iter().all(|rule| !list(&rule["methods"]).is_empty());
        let has_options = rules
            .iter()
            .flat_map(|rule| texts(&rule["methods"]))
            .any(|method| method == "OPTIONS");
        let stream_key = matching.is_none().then(|| route::stream_key(record));
        self.streams.extend(stream_key.clone().map(|key| (key, id)));
        let route = Route {
            label: label(subject, record),
            service,
            matching,
            has_rules: !record["match"].is_null(),
            lists_options: lists_methods.then_some(has_options),
            has_cors: !list(&record["filters"]["cors"]["origins"]).is_empty(),
            backends: backends
                .iter()
                .filter(|backend| backend["weight"] != 0)
                .filter_map(|backend| backend["service"].as_str().map(str::to_owned))
                .collect(),
            families: texts(&record["protocols"]).map(family).collect(),
            stream_key,
            keys,
        };
        self.routes.insert(id, route);
    }

    fn put_plugin(&mut self, registry: &Registry, subject: Subject, record: &Value) {
        let (name, config) = (record["name"].as_str().unwrap_or_default(), &record["config"]);
        let descriptor = registry.descriptors().get(name);
        if descriptor.effect == Effect::Authenticates {
            self.add_name(
                subject,
                "config.anonymous".to_owned(),
                "consumers",
                &config["anonymous"],
            );
        }
        for field in descriptor.paths(Meaning::Authority) {
            for (at, id) in values_at(config, field).into_iter().enumerate() {
                self.add_name(subject, format!("config.{field}.{at}"), "ca_certificates", id);
            }
        }
        // The other fields with this meaning may be names in DNS.
        for field in descriptor
            .paths(Meaning::Upstream)
            .filter(|field| field.ends_with("upstream_name"))
        {
            for upstream in values_at(config, field) {
                self.add_name(subject, "config".to_owned(), "upstreams", upstream);
            }
        }
        let ordered = |side: &str| {
            texts(&record["ordering"][side]["access"])
                .map(str::to_owned)
                .collect::<Vec<_>>()
        };
        let plugin = Plugin {
            name: name.to_owned(),
            route: referred(&record["route"]),
            service: referred(&record["service"]),
            caller: referred(&record["consumer"]).or_else(|| referred(&record["consumer_group"])),
            effect: descriptor.effect,
            before: ordered("before"),
            after: ordered("after"),
            may_name_caller: descriptor.has(Property::NamesCaller)
                || descriptor.effect == Effect::Unknown
                || descriptor.privilege == Some(Privilege::RunsCode),
            lint: descriptor.linted(record),
            needs_caller: descriptor.has(Property::NeedsCaller),
            needs_preflight: descriptor.paths(Meaning::Origins).next().is_some(),
        };
        self.plugins_by_scope.insert((plugin.scope(), subject.1));
        if plugin.may_name_caller {
            self.naming_callers.insert((plugin.scope(), subject.1));
        }
        if config["anonymous"].as_str().is_some_and(|name| !name.is_empty()) {
            self.anonymous.insert(subject.1);
        }
        self.plugins.insert(subject.1, plugin);
    }

    fn add_name(&mut self, subject: Subject, field: String, entity: &'static str, name: &Value) {
        if let Some(name) = name
            .as_str()
            .filter(|name| !name.is_empty() && !name.starts_with('{'))
        {
            let name = name.to_owned();
            self.names
                .entry(subject)
                .or_default()
                .push(Name { field, entity, name });
        }
    }
}

impl Route {
    pub(crate) fn shares_service(&self, other: &Route) -> bool {
        self.service == other.service && self.service != Some(ANY_SERVICE)
    }
}

impl Plugin {
    pub(crate) fn protects(&self) -> bool {
        self.effect.protects() && self.caller.is_none()
    }

    pub(crate) fn scope(&self) -> Uuid {
        self.route.or(self.service).unwrap_or(GLOBAL)
    }
}

/// Within one, a difference may be meant: an `https` route on an `http` listener redirects.
fn family(protocol: &str) -> &'static str {
    match protocol {
        "udp" => "udp",
        "tcp" | "tls" | "tls_passthrough" => "tcp",
        _ => "http",
    }
}

/// What a [`Name`] may call an entity.
pub(crate) fn names_of(record: &Value) -> impl Iterator<Item = &str> {
    ["id", "name", "username"]
        .into_iter()
        .filter_map(move |field| record[field].as_str())
}

/// The collections that a [`Name`] may refer to.
pub(crate) const NAMED: [&str; 5] = [
    "services",
    "upstreams",
    "listeners",
    "consumers",
    "ca_certificates",
];

pub(crate) fn referred(reference: &Value) -> Option<Uuid> {
    reference["id"].as_str()?.parse().ok()
}

pub(crate) fn children(pairs: &BTreeSet<(Uuid, Uuid)>, parent: Uuid) -> impl Iterator<Item = Uuid> {
    pairs
        .range((parent, Uuid::nil())..=(parent, Uuid::max()))
        .map(|(_, id)| *id)
}

fn with_host<'a>(hosts: &'a BTreeSet<(Box<str>, Uuid)>, host: &str) -> impl Iterator<Item = Uuid> + use<'a> {
    let key = |id: Uuid| (Box::<str>::from(host), id);
    hosts
        .range(key(Uuid::nil())..=key(Uuid::max()))
        .map(|(_, id)| *id)
}
