//! A route. Its `match` is in [`matching`], and its backends, filters, timeouts and retries are in [`forwarding`].

pub(crate) mod forwarding;
pub(crate) mod matching;

use self::{
    forwarding::{BackendRecord, FiltersRecord, Retry, RouteTimeouts},
    matching::{MatchFields, RuleFields},
};
use crate::{
    protocols::{Protocols, Traffic},
    split_record::{exact_list, split_record},
};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Number;
use std::{borrow::Cow, collections::BTreeMap, fmt, sync::Arc};
use troop_schema::handshake_protocol;
use uuid::Uuid;

/// The tag which declares that a route is public on purpose, although other routes to its server are protected.
pub const PUBLIC_TAG: &str = "troop-public";

split_record! {
    pub struct RouteRecord {
        pub id: Uuid,
        pub name: Option<Arc<str>>,
        #[serde(default, with = "crate::reference::id")]
        pub service: Option<Uuid>,
        #[serde(default, deserialize_with = "exact_list")]
        pub hosts: Option<Vec<String>>,
        #[serde(default, deserialize_with = "exact_list")]
        pub paths: Option<Vec<String>>,
        /// The creation time in Unix seconds, which may be stored as an integer or with a fraction.
        #[serde(default)]
        pub created_at: Option<f64>,
    }

    pub struct RouteOptions {
        pub protocols: Vec<String>,
        pub listeners: Option<Vec<Arc<str>>>,
        pub methods: Option<Vec<String>>,
        pub headers: Option<BTreeMap<String, Vec<String>>>,
        pub snis: Option<Vec<String>>,
        pub alpn: Option<Arc<[String]>>,
        #[serde(default)]
        pub sources: Option<Vec<EndpointRecord>>,
        #[serde(default)]
        pub destinations: Option<Vec<EndpointRecord>>,
        #[serde(default, deserialize_with = "saturating")]
        pub regex_priority: Option<i64>,
        pub path_handling: Option<String>,
        pub expression: Option<String>,
        pub priority: Option<u64>,
        pub strip_path: Option<bool>,
        pub preserve_host: Option<bool>,
        pub preserve_port: Option<bool>,
        pub preserve_path: Option<bool>,
        pub allow_ambiguous_paths: Option<bool>,
        pub ingress_nginx: Option<bool>,
        pub request_buffering: Option<bool>,
        pub full_request_buffering: Option<bool>,
        pub response_buffering: Option<bool>,
        pub https_redirect_status_code: Option<u16>,
        pub https_redirect_port: Option<u16>,
        pub tags: Option<Vec<String>>,
        /// This field and `timeouts` are boxed, because most routes have neither.
        pub r#match: Option<Box<MatchFields>>,
        pub backends: Option<Vec<BackendRecord>>,
        pub filters: Option<Arc<FiltersRecord>>,
        pub timeouts: Option<Box<RouteTimeouts>>,
        pub retry: Option<Arc<Retry>>,
        pub exempt_from: Option<Arc<[String]>>,
        pub access_log: Option<AccessLogMode>,
    }
}

/// Which exchanges of a route get a line in the access log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum AccessLogMode {
    #[default]
    All,
    Failures,
    Off,
}

impl AccessLogMode {
    pub fn includes(self, has_failed: impl FnOnce() -> bool) -> bool {
        self == AccessLogMode::All || (self == AccessLogMode::Failures && has_failed())
    }
}

/// Conditions and filters may hold secrets, so only the id is shown.
impl fmt::Debug for RouteRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RouteRecord")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

impl RouteRecord {
    /// Returns whether `ws` or `wss` is among the route's protocols, and whether the route has no other protocols.
    pub fn websockets(&self) -> (bool, bool) {
        let is_websocket = |protocol: &String| handshake_protocol(protocol) != protocol.as_str();
        let has_any = self.protocols.iter().any(is_websocket);
        (has_any, has_any && self.protocols.iter().all(is_websocket))
    }

    /// Returns the conditions on headers. A route that is only for WebSockets also needs the header of an upgrade.
    pub fn matched_headers(&self) -> BTreeMap<String, Vec<String>> {
        let mut headers = self.headers.clone().unwrap_or_default();
        if self.websockets().1 {
            headers.retain(|name, _| !name.eq_ignore_ascii_case("upgrade"));
            headers.insert("upgrade".to_owned(), vec!["websocket".to_owned()]);
        }
        headers
    }

    /// Returns `match` as the router takes it.
    pub fn matching(&self) -> Option<Cow<'_, MatchFields>> {
        let mut matching = Cow::Borrowed(self.r#match.as_deref()?);
        if self.is_ingress() {
            matching.to_mut().is_ingress = true;
        }
        Some(matching)
    }

    pub fn traffic(&self) -> Traffic {
        Protocols::of(Some(&self.protocols)).traffic()
    }

    pub fn paths(&self) -> &[String] {
        self.paths.as_deref().unwrap_or_default()
    }

    /// Returns the names of the plugins that run only if they are configured on this route.
    pub fn exempt_from(&self) -> &[String] {
        self.exempt_from.as_deref().unwrap_or_default()
    }

    pub fn rules(&self) -> &[RuleFields] {
        let rules = self
            .r#match
            .as_ref()
            .and_then(|matching| matching.rules.as_deref());
        rules.unwrap_or_default()
    }

    /// Returns the filters of each backend and of the route itself, each with the path of its field.
    pub fn all_filters(&self) -> impl Iterator<Item = (String, &FiltersRecord)> {
        let backends = self.backends().iter().enumerate();
        let of_backends = backends.filter_map(|(at, backend)| {
            Some((format!("backends.{at}.filters"), backend.filters.as_deref()?))
        });
        of_backends.chain(self.filters.as_deref().map(|own| ("filters".to_owned(), own)))
    }

    pub fn backends(&self) -> &[BackendRecord] {
        self.backends.as_deref().unwrap_or_default()
    }

    /// Returns whether the Kubernetes controller created this route from an Ingress. Its other routes come from
    /// Gateways, and those have listeners.
    pub fn is_ingress(&self) -> bool {
        troop_schema::managed::is_id(self.id) && self.listeners.is_none()
    }

    pub fn is_ingress_nginx(&self) -> bool {
        self.ingress_nginx == Some(true)
    }

    pub fn is_declared_public(&self) -> bool {
        self.tags.iter().flatten().any(|tag| tag == PUBLIC_TAG)
    }

    /// Returns whether two versions of a route certainly match the same requests, at the same rank. Every field is named, so
    /// that a new one cannot be forgotten.
    pub fn matches_alike(&self, other: &RouteRecord) -> bool {
        let RouteRecord {
            hosts,
            paths,
            created_at,
            options,
            id: _,
            name: _,
            service: _,
        } = self;
        let RouteOptions {
            protocols,
            listeners,
            methods,
            headers,
            snis,
            alpn,
            sources,
            destinations,
            regex_priority,
            expression,
            priority,
            r#match,
            path_handling: _,
            strip_path: _,
            preserve_host: _,
            preserve_port: _,
            preserve_path: _,
            allow_ambiguous_paths: _,
            ingress_nginx: _,
            request_buffering: _,
            full_request_buffering: _,
            response_buffering: _,
            https_redirect_status_code: _,
            https_redirect_port: _,
            tags: _,
            backends: _,
            filters: _,
            timeouts: _,
            retry: _,
            exempt_from: _,
            access_log: _,
        } = &**options;
        // Of two routes that rank alike, the older one is tried first. A proposed route may not state its age.
        let has_same_age = created_at
            .zip(other.created_at)
            .is_none_or(|(ours, theirs)| ours == theirs);
        has_same_age
            && (protocols, listeners, methods) == (&other.protocols, &other.listeners, &other.methods)
            && (hosts, paths, headers) == (&other.hosts, &other.paths, &other.headers)
            && (snis, alpn, sources, destinations)
                == (&other.snis, &other.alpn, &other.sources, &other.destinations)
            && (expression, r#match) == (&other.expression, &other.r#match)
            && (priority, regex_priority) == (&other.priority, &other.regex_priority)
    }

    /// Returns the creation time in whole Unix seconds.
    pub fn made_at(&self) -> u64 {
        self.created_at.unwrap_or_default() as u64
    }
}

/// One entry of a route's `sources` or `destinations`.
#[derive(Debug, Deserialize, Serialize, PartialEq, Eq, Hash)]
pub struct EndpointRecord {
    pub ip: Option<String>,
    pub port: Option<u16>,
}

/// Deserializes an integer, clamping it to the `i64` range. Kong: an integer field without bounds may hold any whole
/// floating-point number.
fn saturating<'de, D: Deserializer<'de>>(from: D) -> Result<Option<i64>, D::Error> {
    let number = Option::<Number>::deserialize(from)?;
    Ok(number.and_then(|number| number.as_i64().or(number.as_f64().map(|large| large as i64))))
}
