//! A request together with its route, and what is derived from the two: the upstream path, the regex captures and the
//! protocol check.

use crate::proxy::{client::Client, route::validate::RequestTarget};
use http::{StatusCode, Version};
use std::borrow::Cow;
use troop_compiled::{CompiledConfig, Route, RouteProtocols, Service};
use troop_http::{
    ClientRequest, HeaderTable, ProxyError,
    grpc::is_grpc,
    host::{host_name, split_host},
};
use troop_plugin_api::{Scheme, UriCapture};
use troop_router::{Match, preserved_path, upstream_path};

pub(crate) struct RoutedRequest<'a> {
    pub config: &'a CompiledConfig,
    pub request: &'a ClientRequest,
    pub target: &'a RequestTarget<'a>,
    pub found: &'a Match<'a, Route>,
    /// The requested host, in lower case and without a port.
    pub host: &'a str,
}

impl RoutedRequest<'_> {
    /// The port in the URL that the client used. It differs from the listener's behind a port mapping. A request without
    /// a host gets the listener's port.
    #[inline(never)]
    pub fn public_port<'a>(&'a self, client: &'a Client) -> &'a str {
        let headers = &self.request.headers;
        let reported = client
            .trusted
            .get()
            .then(|| first_forwarded(headers, "x-forwarded-host"));
        let host = reported.flatten().unwrap_or(self.target.host.as_str());
        match split_host(host).1.strip_prefix(':') {
            Some(port) if !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit()) => port,
            _ if host.is_empty() => &client.port_text,
            _ if client_scheme(client, headers) == Scheme::Https => "443",
            _ => "80",
        }
    }

    /// Returns the length of the prefix that the route strips from the path.
    fn stripped_length(&self) -> usize {
        if self.found.payload.settings.strip_path {
            self.found.path.length()
        } else {
            0
        }
    }

    /// Returns the stripped path prefix for `X-Forwarded-Prefix`. Kong: the prefix is empty if only `/` was stripped.
    pub fn stripped_prefix(&self) -> &str {
        match &self.target.path[..self.stripped_length()] {
            "/" => "",
            prefix => prefix,
        }
    }

    /// Returns the path and query for the upstream. Values that plugins have set take precedence. Otherwise the
    /// client's are used, adjusted by the route and the service.
    pub fn upstream_target<'t>(
        &'t self,
        service: &Service,
        path: Option<&'t str>,
        query: Option<&str>,
    ) -> Cow<'t, str> {
        let path = match path {
            Some(path) => Cow::Borrowed(path),
            None if self.found.payload.settings.preserve_path => self.preserved_path(service),
            None => self.normalized_path(service),
        };
        match query {
            Some("") => path,
            Some(query) => [&*path, "?", query].concat().into(),
            None if self.target.query.is_empty() => path,
            // The result is a suffix of the client's target, so it can be borrowed.
            None if self.target.raw_path.ends_with(&*path) => {
                let start = self.target.raw_path.len() - path.len();
                Cow::Borrowed(&self.request.target()[start..])
            }
            None => {
                let mut target = String::with_capacity(path.len() + self.target.query.len());
                target.push_str(&path);
                target.push_str(self.target.query);
                target.into()
            }
        }
    }

    #[inline(always)]
    fn normalized_path(&self, service: &Service) -> Cow<'_, str> {
        upstream_path(
            service.path.as_deref(),
            &self.target.path,
            self.stripped_length(),
            self.found.payload.settings.path_handling,
        )
    }

    #[cold]
    fn preserved_path(&self, service: &Service) -> Cow<'_, str> {
        let (raw, normalized) = (self.target.raw_path, &self.target.path);
        let preserved = preserved_path(service.path.as_deref(), raw, normalized, self.stripped_length());
        preserved.map_or_else(|| self.normalized_path(service), Cow::Owned)
    }

    /// Returns the capture groups of the route's regular expression.
    pub fn captures(&self) -> Vec<UriCapture> {
        let groups = self.found.path.captures(&self.target.path);
        let owned = groups.into_iter().map(|group| UriCapture {
            index: group.index,
            name: group.name.map(str::to_owned),
            value: group.value.to_owned(),
        });
        owned.collect()
    }
}

/// Checks that the route allows the request's protocol. `headers` are the headers that the router saw. Kong: a plain
/// HTTP request to an HTTPS-only route gets a 426 or a redirect, and a gRPC route accepts only gRPC.
#[inline]
pub(crate) fn check_protocol(
    route: &Route,
    client: &Client,
    host: &str,
    request: &ClientRequest,
    headers: &HeaderTable,
) -> Result<(), ProxyError> {
    if route.settings.protocols == RouteProtocols::Any {
        return Ok(());
    }
    let forwarded = |name| first_forwarded(headers, name).filter(|_| client.trusted.get());
    match (route.settings.protocols, client_scheme(client, headers)) {
        (RouteProtocols::Any, _) | (RouteProtocols::Https, Scheme::Https) => Ok(()),
        (RouteProtocols::Grpc | RouteProtocols::Grpcs, _) if !is_grpc(headers) => Err(ProxyError::NotGrpc),
        (RouteProtocols::Grpc | RouteProtocols::Grpcs, _) if request.version < Version::HTTP_2 => {
            Err(ProxyError::UseHttp2)
        }
        (RouteProtocols::Grpcs, Scheme::Http) => Err(ProxyError::PlainGrpc),
        (RouteProtocols::Grpc | RouteProtocols::Grpcs, _) => Ok(()),
        (RouteProtocols::Https, Scheme::Http) => {
            Err(match StatusCode::from_u16(route.settings.redirect_status) {
                Ok(status) if status.is_redirection() => {
                    let target = request.target();
                    // Drop the port from the forwarded host, because it is the port for plain HTTP.
                    let host = forwarded("x-forwarded-host").map_or(host, host_name);
                    let location = match route.settings.redirect_port {
                        443 => format!("https://{host}{target}"),
                        port => format!("https://{host}:{port}{target}"),
                    };
                    ProxyError::Redirect(status, location)
                }
                _ => ProxyError::UseHttps,
            })
        }
    }
}

/// Returns the scheme that the original client used, which is the one that a trusted proxy reports or else the
/// connection's.
pub(crate) fn client_scheme(client: &Client, headers: &HeaderTable) -> Scheme {
    let reported = reported_scheme(headers).filter(|_| client.trusted.get());
    reported.unwrap_or_else(|| client.scheme())
}

/// Returns the scheme in `X-Forwarded-Proto`, without checking that the sender is trusted.
pub(crate) fn reported_scheme(headers: &HeaderTable) -> Option<Scheme> {
    let proto = first_forwarded(headers, "x-forwarded-proto")?;
    Some(if means_tls(proto) {
        Scheme::Https
    } else {
        Scheme::Http
    })
}

/// Whether an `X-Forwarded-Proto` value means TLS. Traefik sends `wss` for WebSockets over TLS.
fn means_tls(proto: &str) -> bool {
    proto.eq_ignore_ascii_case("https") || proto.eq_ignore_ascii_case("wss")
}

/// Returns the first item of a comma-separated forwarding header, which comes from the proxy nearest to the client.
fn first_forwarded<'a>(headers: &'a HeaderTable, name: &str) -> Option<&'a str> {
    let list = std::str::from_utf8(headers.first(name)?).ok()?;
    list.split(',')
        .next()
        .map(str::trim)
        .filter(|first| !first.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    #[test]
    fn the_first_of_several_forwarded_values_counts() {
        for (value, first) in [
            ("a.test", Some("a.test")),
            ("a.test , b.test", Some("a.test")),
            ("", None),
        ] {
            let headers: HeaderTable = [("X-Forwarded-Host", value)].into_iter().collect();
            assert_eq!(first_forwarded(&headers, "x-forwarded-host"), first, "{value}");
        }
    }
}
