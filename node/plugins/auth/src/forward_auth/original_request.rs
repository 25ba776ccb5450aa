//! The description of the client's request that the authorizer receives, in the headers that Traefik and ingress-nginx
//! use. Every value comes from the gateway or from a trusted proxy, so a client cannot forge its address, host, path or
//! method.

use crate::openid::request_facts::is_https;
use http::{HeaderMap, HeaderName, HeaderValue, uri::Authority};
use percent_encoding::utf8_percent_encode;
use std::str::FromStr;
use troop_plugin_api::{Exchange, is_same_field};
use troop_plugins_shared::forwarded_request;
use troop_web::query::NOT_IN_QUERIES;

/// Prefixes of the headers that authorizers trust to come from a proxy. The list covers the various proxies that an
/// authorizer may expect.
const PROXY_HEADER_PREFIXES: [&str; 5] = [
    "x-forwarded-",
    "x-original-",
    "x-auth-request-",
    "x-envoy-",
    "x-real-ip",
];

pub(super) struct OriginalRequest {
    pub method: String,
    pub scheme: &'static str,
    /// The host that was used for routing, or the `X-Forwarded-Host` of a trusted proxy.
    pub host: String,
    /// The host, followed by the port if the client specified a port.
    pub authority: String,
    /// The normalized path, and the query.
    pub uri: String,
    pub address: String,
    pub id: String,
    /// The forwarding headers that are accepted from a trusted proxy. They replace the values that the gateway would
    /// send.
    pub forwarded: HeaderMap,
}

/// Whether the authorizer would assume that this header was set by the gateway, even if the client sent it.
pub(super) fn is_proxy_header(name: &str) -> bool {
    let begins_with = |start: &&str| {
        let prefix = name.as_bytes().get(..start.len());
        prefix.is_some_and(|prefix| is_same_field(prefix, start.as_bytes()))
    };
    name == "forwarded" || PROXY_HEADER_PREFIXES.iter().any(begins_with)
}

impl OriginalRequest {
    pub fn of(exchange: &Exchange<'_>, trusts_forwarded: bool) -> Self {
        let (info, request) = (&exchange.info, &exchange.request);
        let port = match request.arrived().first("host").map(String::from_utf8_lossy) {
            Some(host) => host.rsplit_once(':').and_then(|(_, port)| port.parse().ok()),
            None => Some(info.published_port).filter(|port| ![0, 80, 443].contains(port)),
        };
        let forwarded = of_trusted_proxy(exchange, trusts_forwarded);
        let public = first_of::<Authority>(&forwarded, "x-forwarded-host");
        let (host, port) = match &public {
            Some(public) => (public.host(), public.port_u16()),
            None => (info.host, port),
        };
        let mut uri = forwarded_request::path(exchange);
        if !request.query().is_empty() {
            uri.push('?');
            uri.extend(utf8_percent_encode(request.query(), NOT_IN_QUERIES));
        }
        OriginalRequest {
            method: request.method().to_owned(),
            scheme: if is_https(exchange) { "https" } else { "http" },
            host: host.to_owned(),
            authority: authority(host, port),
            uri,
            address: info.client.address.to_string(),
            id: info.request_id.to_owned(),
            forwarded,
        }
    }

    /// Returns the request with the public host from the `X-Forwarded-Host` of a trusted proxy, for use in a sign-in
    /// redirect. This does not require `trust_forward_header`, because a client that forges the host only changes its
    /// own redirect.
    pub fn at_public_host(self, exchange: &Exchange<'_>) -> Self {
        let forwarded = of_trusted_proxy(exchange, true);
        let Some(public) = first_of::<Authority>(&forwarded, "x-forwarded-host") else {
            return self;
        };
        let forwarded_port =
            first_of::<u16>(&forwarded, "x-forwarded-port").filter(|port| ![0, 80, 443].contains(port));
        OriginalRequest {
            host: public.host().to_owned(),
            authority: authority(public.host(), public.port_u16().or(forwarded_port)),
            ..self
        }
    }

    pub fn url(&self) -> String {
        format!("{}://{}{}", self.scheme, self.authority, self.uri)
    }

    pub fn headers(&self) -> [(&'static str, String); 12] {
        let usual_port = if self.scheme == "https" { "443" } else { "80" };
        let port = self.authority[self.host.len()..].strip_prefix(':');
        [
            ("x-forwarded-method", self.method.clone()),
            ("x-forwarded-proto", self.scheme.to_owned()),
            ("x-forwarded-host", self.authority.clone()),
            ("x-forwarded-port", port.unwrap_or(usual_port).to_owned()),
            ("x-forwarded-uri", self.uri.clone()),
            ("x-forwarded-for", self.address.clone()),
            ("x-real-ip", self.address.clone()),
            ("x-original-method", self.method.clone()),
            ("x-original-url", self.url()),
            ("x-original-uri", self.uri.clone()),
            ("x-auth-request-redirect", self.uri.clone()),
            ("x-kong-request-id", self.id.clone()),
        ]
    }
}

fn authority(host: &str, port: Option<u16>) -> String {
    port.map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
}

/// Parses the first value of a forwarding header. In a chain of proxies, that value comes from the proxy closest to the
/// client.
fn first_of<T: FromStr>(headers: &HeaderMap, name: &str) -> Option<T> {
    let first = headers.get(name)?.to_str().ok()?.split(',').next()?;
    first.trim().parse().ok()
}

/// Returns the forwarding headers that a trusted proxy sent. Unless `trusts_all` is set, only `X-Forwarded-Port` is
/// returned, because many load balancers pass on a host, path or method that their client made up.
fn of_trusted_proxy(exchange: &Exchange<'_>, trusts_all: bool) -> HeaderMap {
    let (mut headers, mut addresses) = (HeaderMap::new(), String::new());
    if !exchange.info.peer.is_trusted {
        return headers;
    }
    forwarded_request::each_header(exchange, &mut |name, value| {
        let is_of_proxies = name == "forwarded" || name.starts_with("x-forwarded-");
        let is_accepted = name == "x-forwarded-port" || (trusts_all && is_of_proxies);
        if !is_accepted || value.is_empty() {
            return;
        }
        if name == "x-forwarded-for" {
            addresses.push_str(&String::from_utf8_lossy(value));
            addresses.push_str(", ");
        } else if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_bytes(value)) {
            headers.append(name, value);
        }
    });
    if !addresses.is_empty()
        && let Ok(all) = troop_stdx::header_value(format!("{addresses}{}", exchange.info.peer.address))
    {
        headers.insert("x-forwarded-for", all);
    }
    headers
}
