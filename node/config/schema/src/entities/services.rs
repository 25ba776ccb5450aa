//! Services: the upstream applications that requests are forwarded to.
//!
//! `url` is not a field but a shorthand that sets protocol, host, port and path, and overrides them.

use crate::{
    check::{Check, Match},
    entity::Entity,
    field::{Field, Shorthand},
    hazard::{Hazard, Risk},
    masking_rule::Masking,
    record::{Record, value_at},
    traffic::{Bound, Span, TrafficEffect},
    typedef, websocket,
};
use serde_json::{Value, json};

/// The fields that can only be set if the service's protocol uses TLS.
const TLS_ONLY: [&str; 6] = [
    "client_certificate",
    "tls_verify",
    "tls_verify_depth",
    "ca_certificates",
    "tls_sans",
    "tls_server_name",
];

/// The risks of a field that decides whether the routes of the service are served, or whether their `backends` find it.
const DECIDES_ROUTING: &[Risk] = &[Risk::Backend, Risk::Rules];

const CONCURRENT: &str = "max_concurrent_requests";
const WAITING: &str = "max_waiting_requests";

pub(crate) fn table() -> Entity {
    let table =
        Entity::table(
            "services",
            vec![
            ("id", typedef::id()),
            ("created_at", typedef::created_at()),
            ("updated_at", typedef::updated_at()),
            (
                "name",
                typedef::unique_name()
                    .risks(DECIDES_ROUTING)
                    .describe("Name of the service."),
            ),
            (
                "retries",
                Field::integer()
                    .between(0, 32767)
                    .default(5)
                    .hazard(Hazard::UnlessRaised)
                    .describe("Maximum number of retries per request."),
            ),
            (
                "protocol",
                typedef::protocol()
                    .or_unlisted(websocket::PROTOCOLS)
                    .required()
                    .default("http")
                    .risks(DECIDES_ROUTING)
                    .describe("Protocol between gateway and service.")
                    .protects_when("https").protects_when("grpcs").protects_when("tls").protects_when("wss"),
            ),
            (
                "host",
                typedef::host()
                    .required()
                    .describe("Host name or IP address of the service, or the name of an upstream."),
            ),
            (
                "port",
                typedef::port()
                    .required()
                    .default(80)
                    .describe("Port of the service; ignored if `host` is the name of an upstream."),
            ),
            (
                "path",
                typedef::path()
                    .risks(&[Risk::Request])
                    .describe("Optional prefix that is added to the path of each forwarded request."),
            ),
            (
                "connect_timeout",
                typedef::timeout_above_zero()
                    .default(60000)
                    .hazard(Hazard::Timeout)
                    .describe("Timeout for connecting to the service, in ms."),
            ),
            (
                "write_timeout",
                typedef::timeout_above_zero()
                    .default(60000)
                    .hazard(Hazard::Timeout)
                    .describe("Timeout between two successive writes to the service, in ms."),
            ),
            (
                "read_timeout",
                typedef::timeout_above_zero()
                    .default(60000)
                    .hazard(Hazard::Timeout)
                    .describe("Timeout between two successive reads from the service, in ms."),
            ),
            ("tags", typedef::tags()),
            (
                "client_certificate",
                Field::foreign("certificates").describe(
                    "Client certificate that the gateway presents to the service. If null, the \
                     `client_certificate` of the upstream entity that `host` names is used. The last \
                     fallback is the node's setting `client_ssl_cert`, which requires `client_ssl = on`.",
                ),
            ),
            (
                "tls_verify",
                Field::boolean().describe(
                    "Whether the certificate of the service is verified. If null, it is verified unless \
                     the setting `upstream_tls_verify` or `stream_tls_verify` is off.",
                ).protects_when(true).protects_when(serde_json::Value::Null),
            ),
            (
                "tls_verify_depth",
                Field::integer().between(0, 64).default(Value::Null).describe(
                    "Maximum number of intermediate certificates in the service's chain. If null, the \
                     setting `upstream_tls_verify_depth` applies.",
                ),
            ),
            (
                "ca_certificates",
                Field::array(typedef::uuid().soft_reference("ca_certificates")).describe(
                    "Ids of the CA certificates for verifying the service. If null, the system's CAs and \
                     those in the setting `trusted_certificates` are used by default.",
                ),
            ),
            ("tls_sans", tls_sans()),
            ("tls_server_name", tls_server_name()),
            ("http2", http2()),
            ("proxy_protocol", proxy_protocol()),
            (CONCURRENT, max_concurrent_requests()),
            (WAITING, max_waiting_requests()),
            (
                "enabled",
                Field::boolean()
                    .required()
                    .default(true)
                    .risks(DECIDES_ROUTING)
                    .describe("Whether the routes of the service are active."),
            ),
        ],
        )
        .risks(&[Risk::Backend])
        .on_traffic(TrafficEffect::Name, "name")
        .on_traffic(TrafficEffect::Routes, "host port path enabled")
        .on_traffic(TrafficEffect::Bounds(Bound::Retries), "retries")
        .on_traffic(
            TrafficEffect::Bounds(Bound::Time(Span::Connect)),
            "connect_timeout",
        )
        .on_traffic(TrafficEffect::Bounds(Bound::Time(Span::Write)), "write_timeout")
        .on_traffic(TrafficEffect::Bounds(Bound::Time(Span::Read)), "read_timeout")
        .on_traffic(
            TrafficEffect::Bounds(Bound::Concurrency),
            "max_concurrent_requests",
        )
        .on_traffic(TrafficEffect::Bounds(Bound::Queue), "max_waiting_requests")
        .found_by("name")
        .shorthand(Shorthand::new("url", url(), expand_url))
        .check(Check::in_own_words(
            vec![CONCURRENT, WAITING],
            waiting_needs_limit,
        ))
        .check(Check::conditional(
            "protocol",
            Match::one_of(["tcp", "tls", "udp", "grpc", "grpcs"]),
            "path",
            Match::eq(Value::Null),
        ))
        .check(Check::conditional(
            "protocol",
            Match::not_one_of(["http", "https"]),
            "http2",
            Match::eq(Value::Null),
        ))
        .check(Check::conditional(
            "protocol",
            Match::not_one_of(["tcp", "tls", "tls_passthrough"]),
            "proxy_protocol",
            Match::eq(Value::Null),
        ));
    TLS_ONLY.into_iter().fold(table, |table, field| {
        table.check(Check::conditional(
            "protocol",
            Match::not_one_of(["https", "tls", "grpcs"]),
            field,
            Match::eq(Value::Null),
        ))
    })
}

fn tls_sans() -> Field {
    let names = vec![
        (
            "dnsnames",
            Field::array(typedef::sni()).describe("Accepted host names."),
        ),
        (
            "uris",
            Field::array(typedef::url()).describe(
                "URIs, such as SPIFFE ids, that are accepted as subject alternative names in the service's \
                 certificate.",
            ),
        ),
        (
            "exclusive",
            Field::boolean().default(false).unlisted().describe(
                "Whether the service's certificate must contain one of the names in `tls_sans`. If false, a \
                 certificate for the service's own host name is accepted too.",
            ),
        ),
    ];
    let about = "Subject alternative names that are accepted in the service's certificate, in addition to \
                 `tls_server_name`, or to the names of the service and the route if that is null.";
    Field::record(names).nullable().unlisted().describe(about)
}

fn tls_server_name() -> Field {
    let about = "Server name (SNI) that is sent to the service and expected in its certificate. If null, the \
                 certificate may be for the service's host, for the target or the `host_header` of its \
                 upstream, or for a host that a route with `preserve_host` lists.";
    typedef::sni().unlisted().describe(about)
}

fn http2() -> Field {
    let about = "Whether the gateway uses HTTP/2 instead of HTTP/1.1 towards the service. Without TLS, it \
                 uses prior knowledge (h2c). The gateway does not fall back to HTTP/1.1 if the service lacks \
                 HTTP/2.";
    Field::boolean().default(false).unlisted().describe(about)
}

fn proxy_protocol() -> Field {
    let about = "Version of the PROXY protocol with which each TCP connection tells the service the client's \
                 address. If null, the setting `stream_proxy_protocol` decides.";
    Field::string()
        .one_of(["off", "v1", "v2"])
        .unlisted()
        .describe(about)
}

fn max_concurrent_requests() -> Field {
    let about = "Maximum number of concurrent requests from each node to the service; null means no limit.";
    Field::integer().between(1, i32::MAX).unlisted().describe(about)
}

fn max_waiting_requests() -> Field {
    let about = "Maximum number of requests that queue on each node once `max_concurrent_requests` is \
                 reached. A request waits for at most `connect_timeout`. If the queue is full, new requests \
                 get a 503.";
    Field::integer().between(0, i32::MAX).unlisted().describe(about)
}

fn waiting_needs_limit(service: &Record) -> Result<(), String> {
    if value_at(service, CONCURRENT).is_null() && !value_at(service, WAITING).is_null() {
        return Err(format!("'{WAITING}' needs '{CONCURRENT}'"));
    }
    Ok(())
}

fn url() -> Field {
    Field::string()
        .masked(Masking::Url)
        .describe("Sets `protocol`, `host`, `port` and `path` at once. Not returned in responses.")
}

/// Expands the `url` shorthand into `protocol`, `host`, `port` and `path`. Kong: a part that the URL lacks becomes null
/// and still overrides the field. A null `url` is parsed as the text that Lua prints for null.
fn expand_url(value: &Value) -> Record {
    let url = Url::parse(value.as_str().unwrap_or("userdata: NULL"));
    let explicit = url.port.and_then(|port| port.parse::<u64>().ok());
    let protocol = url.scheme.unwrap_or(match explicit {
        Some(443) => "https",
        _ => "http",
    });
    let port = explicit.unwrap_or(if matches!(protocol, "https" | "wss") {
        443
    } else {
        80
    });
    let parts = [
        ("protocol", json!(protocol)),
        ("host", json!(url.host)),
        ("port", json!(port)),
        ("path", json!(url.path)),
    ];
    parts
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

#[derive(Debug, Default, PartialEq)]
struct Url<'a> {
    scheme: Option<&'a str>,
    host: Option<&'a str>,
    port: Option<&'a str>,
    path: Option<&'a str>,
}

impl<'a> Url<'a> {
    /// Splits a URL without validating it. The fragment, scheme, authority and query are removed in that order, and the
    /// remainder is the path.
    fn parse(text: &'a str) -> Self {
        let mut rest = text.split('#').next().unwrap_or_default();
        let mut url = Url::default();
        if let Some((scheme, after)) = rest.split_once(':')
            && is_scheme(scheme)
        {
            url.scheme = Some(scheme);
            rest = after;
        }
        if let Some(after) = rest.strip_prefix("//") {
            let end = after.find('/').unwrap_or(after.len());
            (url.host, url.port) = authority(&after[..end]);
            rest = &after[end..];
        }
        let path = rest.split('?').next().and_then(|p| p.split(';').next());
        url.path = path.filter(|path| !path.is_empty());
        url
    }
}

fn is_scheme(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b"+-.".contains(&b))
}

/// Splits a URL authority into the host (without IPv6 brackets) and the port. User information before `@` is dropped.
fn authority(text: &str) -> (Option<&str>, Option<&str>) {
    let text = text.split_once('@').map_or(text, |(_, host)| host);
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => (host, Some(port)),
        _ => (text, None),
    };
    let bare = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
        .unwrap_or(host);
    (Some(bare).filter(|host| !host.is_empty()), port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(url: &str, protocol: &str, host: Option<&str>, port: u64, path: Option<&str>) {
        let got = Value::Object(expand_url(&url.into()));
        let wanted = json!({ "protocol": protocol, "host": host, "port": port, "path": path });
        assert_eq!(got, wanted, "{url}");
    }

    #[test]
    fn a_url_sets_four_fields() {
        check("http://example.com", "http", Some("example.com"), 80, None);
        check("https://example.com", "https", Some("example.com"), 443, None);
        check("https://h:8443/a/b", "https", Some("h"), 8443, Some("/a/b"));
        check("grpc://h", "grpc", Some("h"), 80, None);
        check("http://[::1]:8080/p?q#f", "http", Some("::1"), 8080, Some("/p"));
        check("http://u:p@h/", "http", Some("h"), 80, Some("/"));
        check("//h:443", "https", Some("h"), 443, None);
        check("foo.com", "http", None, 80, Some("foo.com"));
        check("http://", "http", None, 80, None);
        check("http://a b", "http", Some("a b"), 80, None);
    }
}
