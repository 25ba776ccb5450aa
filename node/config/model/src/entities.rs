//! What the model keeps of an entity: its shared typed form, and the facts that are derived from it once.

use crate::servers::Server;
use equivalent::{Comparable, Equivalent};
use serde_json::Value;
use std::{cmp::Ordering, ops::Deref, sync::Arc};
use troop_entities::{
    PluginRecord, Protocols, Reference, RouteRecord, ServiceRecord, TargetRecord, Traffic, Typed,
    UpstreamRecord,
};
use troop_schema::{Descriptor, Descriptors, Effect, Meaning, Scope};

/// The maximum number of path and host pairs that are indexed for one route. A route with more pairs has no `prefixes`.
pub const PREFIXES_MAX: usize = 1_024;

pub struct Route {
    pub record: Arc<RouteRecord>,
    /// Whether the route may match a request whose path begins with none of its [`Route::prefixes`].
    pub is_irregular: bool,
}

pub struct Plugin {
    /// The instance, with its `config` packed.
    pub record: Arc<PluginRecord>,
    pub scope: Scope,
    /// The kinds of traffic that the instance's `protocols` cover.
    pub traffic: Protocols,
    pub descriptor: Arc<Descriptor>,
    /// The effect from the plugin's descriptor.
    pub effect: Effect,
    pub has_anonymous: bool,
}

/// The requests to which a plugin responds instead of the service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answered {
    /// If this is set, only the requests that have a header or a query argument with this name are answered.
    pub trigger: Option<String>,
    /// The addresses and networks of the clients that are not answered.
    pub exceptions: Vec<String>,
    /// The status of the response, or `None` if it depends on the request.
    pub status: Option<u64>,
}

pub struct Listener {
    pub protocol: String,
    /// Whether every client must have a valid certificate.
    pub verifies_clients: bool,
}

pub(crate) enum Kept {
    Route(Route),
    Service(Arc<ServiceRecord>),
    Plugin(Arc<Plugin>),
    Upstream(Arc<UpstreamRecord>),
    Target(Arc<TargetRecord>),
    Listener(Box<Listener>),
    /// An entity for which the model needs only the name and the references.
    Other,
}

impl Kept {
    pub(crate) fn of(entity: &str, typed: &Typed, descriptors: &Descriptors) -> Kept {
        match typed {
            Typed::Route(record) => Kept::Route(Route::of(record)),
            Typed::Service(record) => Kept::Service(Arc::clone(record)),
            Typed::Plugin(record) => {
                Kept::Plugin(Arc::new(Plugin::of(record, descriptors.shared(&record.name))))
            }
            Typed::Upstream(record) => Kept::Upstream(Arc::clone(record)),
            Typed::Target(record) => Kept::Target(Arc::clone(record)),
            Typed::Other(tree) if entity == "listeners" => Kept::Listener(Box::new(Listener {
                protocol: tree["protocol"].as_str().unwrap_or_default().to_owned(),
                verifies_clients: tree["verify_client"] == "on",
            })),
            Typed::Certificate(_) | Typed::Other(_) => Kept::Other,
        }
    }

    pub(crate) fn typed(&self) -> Option<Typed> {
        Some(match self {
            Kept::Route(route) => Typed::Route(Arc::clone(&route.record)),
            Kept::Service(record) => Typed::Service(Arc::clone(record)),
            Kept::Plugin(plugin) => Typed::Plugin(Arc::clone(&plugin.record)),
            Kept::Upstream(record) => Typed::Upstream(Arc::clone(record)),
            Kept::Target(record) => Typed::Target(Arc::clone(record)),
            Kept::Listener(_) | Kept::Other => return None,
        })
    }
}

impl Route {
    fn of(record: &Arc<RouteRecord>) -> Route {
        let is_stream = record.traffic() == Traffic::Stream;
        let has_pattern =
            record.expression.is_some() || record.paths().iter().any(|path| path.contains(['~', '%']));
        Route {
            record: Arc::clone(record),
            is_irregular: !is_stream
                && (has_too_many_prefixes(record) || record.r#match.is_some() || has_pattern),
        }
    }

    /// Returns the route's literal path prefixes, each paired with each of its hosts. Hosts are in lower case and without a
    /// port. An empty string matches any path or host. A stream route has no prefixes.
    pub fn prefixes(&self) -> Vec<(Arc<str>, Arc<str>)> {
        if self.traffic() == Traffic::Stream || has_too_many_prefixes(self) {
            return Vec::new();
        }
        prefixes(self)
    }
}

impl Deref for Route {
    type Target = RouteRecord;

    fn deref(&self) -> &RouteRecord {
        &self.record
    }
}

impl Plugin {
    fn of(record: &PluginRecord, descriptor: Arc<Descriptor>) -> Plugin {
        let is_set = |field: &str| {
            record.config.text().contains(field)
                && record.config.get()[field]
                    .as_str()
                    .is_some_and(|text| !text.is_empty())
        };
        let id = |parent: Option<Reference>| parent.map(|parent| parent.id);
        Plugin {
            record: Arc::new(record.packed()),
            scope: Scope {
                route: id(record.route),
                service: id(record.service),
                consumer: id(record.consumer),
                group: id(record.consumer_group),
            },
            traffic: Protocols::of(record.protocols.as_deref()),
            effect: descriptor.effect,
            descriptor,
            has_anonymous: is_set("anonymous"),
        }
    }

    /// Returns the effect, or for a plugin with an unknown effect the one that its name suggests. Use it only where a wrong
    /// guess makes a change look harmful, and never harmless.
    pub fn likely_effect(&self) -> Effect {
        let is_called = |word: &str| self.name.contains(word);
        match self.effect {
            Effect::Unknown if ["auth", "jwt", "oidc", "openid"].into_iter().any(is_called) => {
                Effect::Authenticates
            }
            Effect::Unknown if is_called("rate-limiting") => Effect::Limits,
            effect => effect,
        }
    }

    /// Returns the values of the fields in `config` that the descriptor marks with `meaning`.
    pub fn values(&self, meaning: Meaning) -> Vec<Value> {
        if self.descriptor.paths(meaning).next().is_none() {
            return Vec::new();
        }
        self.descriptor
            .values(meaning, &self.config.get())
            .cloned()
            .collect()
    }

    /// Like [`Plugin::values`], for the values that are texts and not empty.
    pub fn texts(&self, meaning: Meaning) -> Vec<String> {
        let text = |value: Value| value.as_str().filter(|text| !text.is_empty()).map(str::to_owned);
        self.values(meaning).into_iter().filter_map(text).collect()
    }

    /// Returns the server and the path of each URL to which the plugin sends requests.
    pub fn urls(&self) -> Vec<(Server, String)> {
        let split = |text: &String| {
            let url = url::Url::parse(text).ok()?;
            Some((
                Server::new(url.host_str()?, url.port_or_known_default()?),
                url.path().to_owned(),
            ))
        };
        self.texts(Meaning::Url).iter().filter_map(split).collect()
    }

    /// Returns to which requests the instance responds instead of the service, or `None` if it is no plugin that does so.
    pub fn answered(&self) -> Option<Answered> {
        (self.effect == Effect::Terminates).then(|| Answered {
            trigger: self.texts(Meaning::Trigger).pop(),
            exceptions: self.texts(Meaning::Exception),
            status: self.values(Meaning::Status).first().and_then(Value::as_u64),
        })
    }

    /// Returns whether the instance responds to every request instead of the service.
    pub fn answers_all(&self) -> bool {
        self.answered()
            .is_some_and(|which| which.trigger.is_none() && which.exceptions.is_empty())
    }

    /// Returns whether the instance can send requests to another server than that of their service.
    pub(crate) fn chooses_servers(&self) -> bool {
        let has = |meaning| self.descriptor.paths(meaning).next().is_some();
        self.enabled
            && [Meaning::Upstream, Meaning::Port, Meaning::Url]
                .into_iter()
                .any(has)
    }

    pub fn runs_for(&self, traffic: Traffic) -> bool {
        self.enabled && self.traffic.cover(traffic)
    }
}

/// An element of the index of plugin instances, which is sorted by scope and id. It points to its key, which takes 84 bytes.
#[derive(Clone)]
pub(crate) struct ByScope(pub(crate) Arc<Plugin>);

impl Ord for ByScope {
    fn cmp(&self, other: &Self) -> Ordering {
        (&self.0.scope, &self.0.id).cmp(&(&other.0.scope, &other.0.id))
    }
}

impl PartialOrd for ByScope {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ByScope {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for ByScope {}

/// The position in the index of plugin instances just before the first instance of a scope.
pub(crate) struct ScopeStart(pub(crate) Scope);

impl Comparable<ByScope> for ScopeStart {
    fn compare(&self, key: &ByScope) -> Ordering {
        self.0.cmp(&key.0.scope).then(Ordering::Less)
    }
}

impl Equivalent<ByScope> for ScopeStart {
    fn equivalent(&self, _: &ByScope) -> bool {
        false
    }
}

impl Deref for Plugin {
    type Target = PluginRecord;

    fn deref(&self) -> &PluginRecord {
        &self.record
    }
}

fn has_too_many_prefixes(route: &RouteRecord) -> bool {
    let paths = route.paths().len() + route.rules().len() + usize::from(route.expression.is_some());
    let hosts = route.hosts.as_ref().map_or(0, Vec::len);
    paths.max(1) * hosts.max(1) > PREFIXES_MAX
}

/// Returns the path prefix and host pairs under which a route is indexed. They help to find overlapping routes: a route
/// can take another route's requests only if one of its paths is a prefix of one of that route's paths.
fn prefixes(route: &RouteRecord) -> Vec<(Arc<str>, Arc<str>)> {
    let of_rules = route.rules().iter().map(|rule| rule.path_text().unwrap_or(""));
    let paths = route.paths().iter().map(String::as_str);
    let paths = paths.chain(of_rules).chain(route.expression.as_deref());
    let paths = paths.map(|path| {
        path.trim_start_matches(['~', '^'])
            .trim_end_matches(['/', '.', '*', '(', ')', '$'])
    });
    let hosts = route
        .hosts
        .iter()
        .flatten()
        .map(|host| match host.rsplit_once(':') {
            Some((name, _)) if !name.contains(':') || name.ends_with(']') => name.to_ascii_lowercase(),
            _ => host.to_ascii_lowercase(),
        });
    let shared = |path: &str| {
        if path.is_empty() {
            Arc::default()
        } else {
            Arc::from(path)
        }
    };
    let mut paths: Vec<Arc<str>> = paths.map(shared).collect();
    let mut hosts: Vec<Arc<str>> = hosts.map(Arc::from).collect();
    paths.resize_with(paths.len().max(1), Arc::default);
    hosts.resize_with(hosts.len().max(1), Arc::default);
    let pairs = paths
        .iter()
        .flat_map(|path| hosts.iter().map(|host| (Arc::clone(path), Arc::clone(host))));
    pairs.collect()
}
