//! What the authorizer is told about a request, in the headers of Traefik and of ingress-nginx. All of it is what the
//! gateway knows: a client cannot claim another address, host, path or method.

use crate::openid::request_facts::is_https;
use percent_encoding::utf8_percent_encode;
use troop_plugin_api::{Exchange, is_same_field};
use troop_plugins_shared::forwarded_request;
use troop_web::query::NOT_IN_QUERIES;

/// Authorizers believe headers that begin like this, whichever proxy they expect.
const CLAIMS: [&str; 5] = [
    "x-forwarded-",
    "x-original-",
    "x-auth-request-",
    "x-envoy-",
    "x-real-ip",
];

pub(super) struct OriginalRequest {
    pub method: String,
    pub scheme: &'static str,
    /// By which the route was found.
    pub host: String,
    /// With the port, if the client named one.
    pub authority: String,
    /// The normalized path, and the query.
    pub uri: String,
    pub address: String,
    pub id: String,
}

/// Whether a header of the client would pass for the gateway's word.
pub(super) fn is_claim(name: &str) -> bool {
    let begins_with = |start: &&str| {
        let own = name.as_bytes().get(..start.len());
        own.is_some_and(|own| is_same_field(own, start.as_bytes()))
    };
    name == "forwarded" || CLAIMS.iter().any(begins_with)
}

impl OriginalRequest {
    pub fn of(exchange: &Exchange<'_>) -> Self {
        let (info, request) = (&exchange.info, &exchange.request);
        let port = match request.arrived().first("host").map(String::from_utf8_lossy) {
            Some(host) => host.rsplit_once(':').and_then(|(_, port)| port.parse().ok()),
            None => Some(info.published_port).filter(|port| ![0, 80, 443].contains(port)),
        };
        let mut uri = forwarded_request::path(exchange);
        if !request.query().is_empty() {
            uri.push('?');
            uri.extend(utf8_percent_encode(request.query(), NOT_IN_QUERIES));
        }
        OriginalRequest {
            method: request.method().to_owned(),
            scheme: if is_https(exchange) { "https" } else { "http" },
            host: info.host.to_owned(),
            authority: port.map_or_else(
                || info.host.to_owned(),
                |port: u16| format!("{}:{port}", info.host),
            ),
            uri,
            address: info.client.address.to_string(),
            id: info.request_id.to_owned(),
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
