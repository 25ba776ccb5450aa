//! Compiles stored service and route records into the form that requests use. Each record is compiled once, and never
//! on the request path.

use crate::{
    policy::{Backend, Filters, Policy, weighted::Weighted},
    records::CompileError,
};
use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use troop_backends::{ConcurrencyLimit, NameOrigin, RetryBudget, UpstreamTls};
use troop_client::HttpProxy;
use troop_endpoints::visible_host;
use troop_entities::{EndpointRecord, ProxyProtocol, Retry, RouteRecord, RouteTimeouts, ServiceRecord};
use troop_expression::{Expression, Flavor, Subsystem};
use troop_http::{
    Timeouts,
    host::{in_brackets, split_host},
};
use troop_plugin_api::{Matched, Scheme};
use troop_router::{Channel, Endpoint, PathHandling, RouteFields, RouteHosts, RouteSpec};
use troop_schema::handshake_protocol;
use uuid::Uuid;

#[derive(Clone, Debug)]
pub struct Service {
    pub id: Uuid,
    pub name: Option<Arc<str>>,
    /// The `host` of the record, which identifies a service that has no name. It is `None` for a named service.
    pub unnamed_host: Option<Arc<str>>,
    pub scheme: Scheme,
    /// Whether the upstream is contacted over HTTP/2.
    pub http2: bool,
    /// Whether HTTP/2 requests to the upstream carry `Content-Length` when the length is known. It is false for gRPC.
    pub declares_length: bool,
    pub host: ServiceHost,
    pub host_origin: NameOrigin,
    pub port: u16,
    pub path: Option<Box<str>>,
    /// The maximum number of retries after the first attempt.
    pub retries: u32,
    pub retry_budget: Arc<RetryBudget>,
    pub timeouts: Timeouts,
    /// Few services have a limit. With the box, a service fits into an allocation of 256 bytes instead of 320.
    pub limit: Option<Box<ConcurrencyLimit>>,
    /// The TLS settings for upstream connections, or `None` if the protocol does not use TLS.
    pub upstream_tls: Option<Arc<UpstreamTls>>,
    /// The only name that is sent as SNI and expected in the certificate, if the service has one.
    pub tls_server_name: Option<Arc<str>>,
    /// The `Host` header to send when the service's host is not an upstream entity.
    pub host_header: Arc<str>,
    pub enabled: bool,
    /// Whether it is a TCP, TLS or UDP service, which takes no HTTP requests.
    pub raw: bool,
    /// The PROXY header for TCP sessions, or `None` if the node's setting decides.
    pub proxy_protocol: Option<ProxyProtocol>,
    /// Set in the copy for one request that goes through the forward proxy. `host` and `port` are then the proxy's.
    pub proxied: Option<Arc<ProxiedHost>>,
    /// Advice for the operator if the service cannot be reached.
    pub hint: Option<&'static str>,
}

/// A server behind the node's forward proxy.
#[derive(Debug, PartialEq, Eq)]
pub struct ProxiedHost {
    pub proxy: &'static HttpProxy,
    /// The server's host and port.
    pub authority: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServiceHost {
    /// An IP address, for which no upstream entity is looked up.
    Address(SocketAddr),
    /// A name, which is looked up as an upstream entity first, and otherwise among discovered endpoints or in DNS.
    Name(Arc<str>),
}

impl Service {
    pub fn compile(
        record: &ServiceRecord,
        upstream_tls: impl FnOnce() -> Result<Arc<UpstreamTls>, rustls::Error>,
    ) -> Result<Service, CompileError> {
        let (scheme, http2, raw) = match handshake_protocol(&record.protocol) {
            "http" => (Scheme::Http, false, false),
            "https" => (Scheme::Https, false, false),
            "grpc" => (Scheme::Http, true, false),
            "grpcs" => (Scheme::Https, true, false),
            "tcp" | "udp" | "tls_passthrough" => (Scheme::Http, false, true),
            "tls" => (Scheme::Https, false, true),
            other => return Err(CompileError::Protocol(other.to_owned())),
        };
        let upstream_tls = match scheme {
            Scheme::Http => None,
            Scheme::Https => Some(upstream_tls()?),
        };
        let address: Option<IpAddr> = record.host.trim_matches(['[', ']']).parse().ok();
        Ok(Service {
            id: record.id,
            name: record.name.clone(),
            unnamed_host: record.name.is_none().then(|| record.host.as_str().into()),
            scheme,
            http2: http2 || record.http2 == Some(true),
            declares_length: !http2,
            tls_server_name: record.tls_server_name.clone(),
            host_header: with_port(visible_host(&record.host), record.port, scheme).into(),
            host: match address {
                Some(address) => ServiceHost::Address((address, record.port).into()),
                None => ServiceHost::Name(record.host.as_str().into()),
            },
            host_origin: NameOrigin::Configuration,
            port: record.port,
            path: record.path.as_deref().map(Into::into),
            retries: record.retries,
            retry_budget: Arc::default(),
            proxy_protocol: record.proxy_protocol,
            proxied: None,
            hint: None,
            limit: record.max_concurrent_requests.map(|max| {
                Box::new(ConcurrencyLimit::new(
                    max,
                    record.max_waiting_requests.unwrap_or(0),
                ))
            }),
            timeouts: Timeouts {
                connect: Duration::from_millis(record.connect_timeout),
                write: Duration::from_millis(record.write_timeout),
                read: Duration::from_millis(record.read_timeout),
            },
            upstream_tls,
            enabled: record.enabled,
            raw,
        })
    }

    /// Returns the view of this service that plugins get.
    #[inline]
    pub fn matched(&self) -> Matched<'_> {
        Matched {
            id: self.id,
            name: self.name.as_deref(),
            host: self.unnamed_host.as_deref(),
        }
    }
}

/// Formats `host:port` for a `Host` header. The port is omitted if it is the scheme's default, or if `host` already
/// includes one.
pub fn with_port(host: &str, port: u16, scheme: Scheme) -> String {
    let usual = match scheme {
        Scheme::Http => 80,
        Scheme::Https => 443,
    };
    let host = in_brackets(host);
    let (_, explicit_port) = split_host(&host);
    if port == usual || !explicit_port.is_empty() {
        host.into_owned()
    } else {
        format!("{host}:{port}")
    }
}

/// A compiled route with its service.
#[derive(Debug)]
pub struct Route {
    pub settings: RouteSettings,
    pub service: Option<Arc<Service>>,
    /// The route's filters, timeouts and retry settings, or `None` if requests are simply forwarded.
    pub policy: Option<Box<Policy>>,
    /// Weighted backends, each compiled as a route of its own. If they are set, each request uses one of them, and this
    /// route has no service.
    pub backends: Option<Weighted<Arc<Route>>>,
}

/// The settings that apply once a request has matched the route.
#[derive(Clone, Debug)]
pub struct RouteSettings {
    pub id: Uuid,
    pub name: Option<Arc<str>>,
    pub protocols: RouteProtocols,
    pub strip_path: bool,
    pub path_handling: PathHandling,
    /// The hosts that the route names, if it has `preserve_host`.
    pub preserved_hosts: Option<RouteHosts>,
    /// Whether `X-Forwarded-Host` and `X-Forwarded-Port` carry the port from the client's `Host` header.
    pub preserve_port: bool,
    /// Whether the upstream receives the path as the client sent it, instead of the normalized path used for routing.
    pub preserve_path: bool,
    /// Whether the route has `preserve_path` or `access_log`. A request to any other route tests only this flag.
    pub has_rare_settings: bool,
    /// Whether a request body is buffered before forwarding if its length is unknown or the client is slow.
    pub request_buffering: bool,
    /// Whether the response is read from the upstream and buffered when the client is slow.
    pub response_buffering: bool,
    /// The response status for plaintext requests to a route that requires TLS.
    pub redirect_status: u16,
    pub redirect_port: u16,
    /// Whether the route comes from an Ingress written for ingress-nginx, and is matched by that controller's rules.
    pub is_ingress_nginx: bool,
    /// The whole route. The settings above are those that most requests read, and are copied to spare them this pointer.
    pub record: Arc<RouteRecord>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteProtocols {
    /// HTTP, with or without TLS.
    Any,
    Https,
    /// gRPC, with or without TLS.
    Grpc,
    Grpcs,
}

impl RouteProtocols {
    /// Reduces a route's protocol list to one value, or returns `None` for a stream route. Kong: a route that lists
    /// gRPC accepts only gRPC.
    fn of(protocols: &[String]) -> Option<RouteProtocols> {
        let has = |name: &str| protocols.iter().any(|p| p == name);
        let known = [
            ("grpc", RouteProtocols::Grpc),
            ("grpcs", RouteProtocols::Grpcs),
            ("http", RouteProtocols::Any),
            ("https", RouteProtocols::Https),
        ];
        let first = known.into_iter().find(|(name, _)| has(name));
        first.map(|(_, admits)| admits)
    }
}

/// A compiled route without its service. It is stored so that the [`Route`] can be rebuilt when the service changes.
pub struct RouteEntry {
    pub spec: Arc<RouteSpec>,
    pub settings: RouteSettings,
    /// Whether the route's protocols include `ws` or `wss`.
    pub is_for_websockets: bool,
    /// The route's backends, filters, timeouts and retry settings, or `None` if it has none of them.
    pub forwarding: Option<Box<Forwarding>>,
}

/// The route fields from which its [`Policy`] and its weighted backends are built.
pub struct Forwarding {
    pub backends: Vec<Backend>,
    pub filters: Option<Arc<Filters>>,
    pub timeouts: RouteTimeouts,
    pub retry: Option<Arc<Retry>>,
}

impl Forwarding {
    fn compile(record: &RouteRecord) -> Result<Option<Box<Forwarding>>, CompileError> {
        let is_set = record.backends.is_some()
            || record.filters.is_some()
            || record.is_ingress_nginx()
            || record.timeouts.is_some()
            || record.retry.is_some();
        if !is_set {
            return Ok(None);
        }
        let backends = record.backends().iter().map(Backend::compile);
        Ok(Some(Box::new(Forwarding {
            backends: backends.collect::<Result<_, _>>()?,
            filters: Filters::compile(record.filters.as_deref())?,
            timeouts: record.timeouts.as_deref().copied().unwrap_or_default(),
            retry: record.retry.clone(),
        })))
    }
}

impl RouteEntry {
    pub fn service(&self) -> Option<Uuid> {
        self.settings.record.service
    }

    /// The server names that the route matches. The list is empty if it matches any name or uses an expression.
    pub fn snis(&self) -> &[String] {
        let record = &self.settings.record;
        let snis = record.snis.as_deref().filter(|_| record.expression.is_none());
        snis.unwrap_or_default()
    }

    /// The names of the route's listeners, or `None` if it is served on the proxy ports from the node's settings.
    pub fn listeners(&self) -> Option<&[Arc<str>]> {
        self.settings.record.listeners.as_deref()
    }

    pub fn backends(&self) -> &[Backend] {
        self.forwarding
            .as_ref()
            .map_or(&[], |forwarding| &forwarding.backends)
    }

    /// Compiles an HTTP route. Returns `None` for a stream route, and for an expression route if the router flavor does
    /// not support expressions.
    pub fn compile(record: &Arc<RouteRecord>, flavor: Flavor) -> Result<Option<RouteEntry>, CompileError> {
        // A `ws` or `wss` route is an HTTP route. If it has no other protocols, it is restricted to upgrade requests.
        let (is_for_websockets, needs_upgrade) = record.websockets();
        let protocols = record
            .protocols
            .iter()
            .map(|name| handshake_protocol(name).to_owned());
        let protocols = Vec::from_iter(protocols);
        let Some(admits) = RouteProtocols::of(&protocols) else {
            return Ok(None);
        };
        // A route with `match` behaves the same in every router flavor.
        let flavor = record
            .r#match
            .as_ref()
            .map_or(flavor, |_| Flavor::TraditionalCompatible);
        let channel = channel(&protocols, flavor);
        let spec = match (&record.expression, flavor) {
            (None, _) => spec_of_fields(record, channel, flavor)?,
            (Some(text), Flavor::Expressions) => {
                let upgrade = needs_upgrade
                    .then(|| format!(r#"({text}) && lower(http.headers.upgrade) == "websocket""#));
                let expression = Expression::parse(upgrade.as_ref().unwrap_or(text), Subsystem::Http)?;
                let priority = record.priority.unwrap_or(0);
                RouteSpec::of_expression(record.id, Arc::new(expression), priority, channel)
            }
            (Some(_), _) => return Ok(None),
        };
        let preserved_hosts = (record.preserve_host == Some(true)).then(|| RouteHosts::for_route(&spec));
        Ok(Some(RouteEntry {
            spec: Arc::new(spec),
            forwarding: Forwarding::compile(record)?,
            is_for_websockets,
            settings: RouteSettings {
                is_ingress_nginx: record.is_ingress_nginx(),
                record: Arc::clone(record),
                id: record.id,
                name: record.name.clone(),
                protocols: admits,
                path_handling: path_handling(record.path_handling.as_deref(), flavor),
                strip_path: record.strip_path.unwrap_or(true),
                preserved_hosts,
                preserve_port: record.preserve_port.unwrap_or(false),
                preserve_path: record.preserve_path.unwrap_or(false),
                has_rare_settings: record.preserve_path == Some(true) || record.access_log.is_some(),
                request_buffering: record.request_buffering.unwrap_or(true),
                response_buffering: record.response_buffering.unwrap_or(true),
                redirect_status: record.https_redirect_status_code.unwrap_or(426),
                redirect_port: record.https_redirect_port.unwrap_or(443),
            },
        }))
    }
}

fn spec_of_fields(record: &RouteRecord, channel: Channel, flavor: Flavor) -> Result<RouteSpec, CompileError> {
    let fields = RouteFields {
        id: record.id,
        methods: record.methods.as_deref().unwrap_or_default(),
        hosts: record.hosts.as_deref().unwrap_or_default(),
        paths: record.paths.as_deref().unwrap_or_default(),
        headers: &Vec::from_iter(record.matched_headers()),
        snis: record.snis.as_deref().unwrap_or_default(),
        regex_priority: record.regex_priority.unwrap_or(0),
        sources: &endpoints(record.sources.as_deref())?,
        destinations: &endpoints(record.destinations.as_deref())?,
        channel,
        flavor,
        created_at: record.made_at(),
    };
    Ok(match record.matching() {
        Some(matching) => RouteSpec::of_rules(fields, &matching)?,
        None => RouteSpec::parse(fields)?,
    })
}

/// Returns whether a route matches plaintext connections, TLS connections or both. Kong: the expressions flavor matches
/// on the protocol, except for HTTPS-only routes, which plaintext requests must still find in order to be redirected.
fn channel(protocols: &[String], flavor: Flavor) -> Channel {
    let has = |names: [&str; 2]| protocols.iter().any(|p| names.contains(&p.as_str()));
    match (flavor, has(["http", "grpc"]), has(["https", "grpcs"])) {
        (Flavor::TraditionalCompatible | Flavor::Traditional, ..) | (_, true, true) | (_, false, false) => {
            Channel::Any
        }
        (_, true, false) => Channel::Plain,
        (_, false, true) if protocols == ["https"] => Channel::Any,
        (_, false, true) => Channel::Tls,
    }
}

/// Returns the effective `path_handling`. Kong: `v1` applies only in the `traditional` flavor, and is accepted but
/// ignored in the others.
fn path_handling(value: Option<&str>, flavor: Flavor) -> PathHandling {
    match (value, flavor) {
        (Some("v1"), Flavor::Traditional) => PathHandling::V1,
        _ => PathHandling::V0,
    }
}

impl RouteSettings {
    /// Returns the view of this route that plugins get.
    #[inline]
    pub fn matched(&self) -> Matched<'_> {
        Matched {
            id: self.id,
            name: self.name.as_deref(),
            host: None,
        }
    }
}

pub(crate) fn endpoints(list: Option<&[EndpointRecord]>) -> Result<Vec<Endpoint>, CompileError> {
    let read = |end: &EndpointRecord| {
        let net = end.ip.as_deref().map(|text| {
            let range = text.parse();
            range.or_else(|_| text.parse::<IpAddr>().map(Into::into))
        });
        let net = net.transpose().map_err(|_| CompileError::Endpoint)?;
        Ok(Endpoint { net, port: end.port })
    };
    list.unwrap_or_default().iter().map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Both are kept in an `Arc`, which adds 16 bytes. One byte more would take jemalloc's next size class, which is 320 bytes
    /// for a service and 128 for a route.
    #[test]
    fn a_service_and_a_route_fit_into_allocations_of_256_and_112_bytes() {
        assert!(size_of::<Service>() <= 240, "{}", size_of::<Service>());
        assert!(size_of::<RouteEntry>() <= 96, "{}", size_of::<RouteEntry>());
    }

    #[test]
    fn a_default_port_is_omitted() {
        assert_eq!(with_port("a.test", 80, Scheme::Http), "a.test");
        assert_eq!(with_port("a.test", 443, Scheme::Https), "a.test");
        assert_eq!(with_port("a.test", 443, Scheme::Http), "a.test:443");
        assert_eq!(with_port("10.0.0.1", 8080, Scheme::Http), "10.0.0.1:8080");
    }

    #[test]
    fn a_host_header_has_one_port_and_an_ipv6_address_in_brackets() {
        assert_eq!(with_port("::1", 8080, Scheme::Http), "[::1]:8080");
        assert_eq!(with_port("::1", 80, Scheme::Http), "[::1]");
        assert_eq!(with_port("[::1]", 8080, Scheme::Http), "[::1]:8080");
        assert_eq!(with_port("a.test:8443", 9000, Scheme::Https), "a.test:8443");
    }

    #[test]
    fn expressions_match_on_the_protocol() {
        let of = |names: &[&str], flavor| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            channel(&names, flavor)
        };
        for (protocols, expected) in [
            (&["http", "https"][..], Channel::Any),
            (&["http"], Channel::Plain),
            (&["https"], Channel::Any),
            (&["grpc"], Channel::Plain),
            (&["grpcs"], Channel::Tls),
        ] {
            assert_eq!(of(protocols, Flavor::Expressions), expected, "{protocols:?}");
            for flavor in [Flavor::TraditionalCompatible, Flavor::Traditional] {
                assert_eq!(of(protocols, flavor), Channel::Any);
            }
        }
    }

    #[test]
    fn path_handling_v1_applies_in_the_traditional_flavor_only() {
        for (value, flavor, expected) in [
            (Some("v1"), Flavor::Traditional, PathHandling::V1),
            (Some("v0"), Flavor::Traditional, PathHandling::V0),
            (None, Flavor::Traditional, PathHandling::V0),
            (Some("v1"), Flavor::TraditionalCompatible, PathHandling::V0),
            (Some("v1"), Flavor::Expressions, PathHandling::V0),
        ] {
            assert_eq!(path_handling(value, flavor), expected, "{value:?} {flavor:?}");
        }
    }

    #[test]
    fn protocols_determine_which_requests_a_route_matches() {
        let of =
            |names: &[&str]| RouteProtocols::of(&names.iter().map(|n| n.to_string()).collect::<Vec<_>>());
        assert_eq!(of(&["http", "https"]), Some(RouteProtocols::Any));
        assert_eq!(of(&["https"]), Some(RouteProtocols::Https));
        assert_eq!(of(&["grpc", "grpcs"]), Some(RouteProtocols::Grpc));
        assert_eq!(of(&["grpcs"]), Some(RouteProtocols::Grpcs));
        assert_eq!(of(&["tcp", "tls"]), None);
    }
}
