//! What differs for the routes of Ingresses that were written for ingress-nginx: paths are matched with their escapes
//! decoded, and backends get its headers. Such routes have the tag [`troop_schema::managed::INGRESS_NGINX_TAG`].

use crate::{
    config::{CompiledConfig, compile::Route},
    http::client_request::ClientRequest,
    policy::headers::HeaderFilter,
    proxy::{
        RequestState,
        routed_request::{RoutedRequest, reported_scheme},
        validate::RequestTarget,
    },
};
use http::{HeaderName, HeaderValue};
use std::{borrow::Cow, mem};
use troop_plugin_api::{Edits, Scheme};
use troop_router::{Match, normalize_path};
use troop_stdx::ClientAddr;

/// nginx decodes these before it looks for a location, and Kong does not. `%`, `?` and `#` cannot be in a path as they are.
const RESERVED: &[u8] = b"!*'();:@&=+$,/[]";

impl RequestState<'_> {
    /// Replaces the path with the one that nginx would see, if that decides the route or has a segment `..`. The backend
    /// then gets the path that was checked, whether it decodes or not. Other escapes reach it, as in `/projects/a%2Fb`.
    #[inline]
    pub(super) fn use_decoded_path(
        &self,
        config: &CompiledConfig,
        request: &ClientRequest,
        target: &mut RequestTarget<'_>,
    ) {
        if matches!(target.path, Cow::Owned(_)) {
            self.compare_spellings(config, request, target);
        }
    }

    #[inline(never)]
    fn compare_spellings(
        &self,
        config: &CompiledConfig,
        request: &ClientRequest,
        target: &mut RequestTarget<'_>,
    ) {
        let Some(decoded) = decoded(target.raw_path) else {
            return;
        };
        let as_sent = self.find_route(config, request, target, self.client.route_tls());
        let sent = mem::replace(&mut target.path, Cow::Owned(decoded));
        let as_decoded = self.find_route(config, request, target, self.client.route_tls());
        let is_nginx = |found: &Match<'_, Route>| found.payload.settings.is_ingress_nginx;
        let is_replaced = match (&as_sent, &as_decoded) {
            (Some(old), Some(new)) if old.route == new.route => {
                is_nginx(old) && sent.replace("%2F", "/").split('/').any(|segment| segment == "..")
            }
            // A catch-all does not take requests from a route of another kind.
            (Some(old), Some(new)) => {
                is_nginx(old) || (is_nginx(new) && new.path.length() > old.path.length())
            }
            (Some(only), None) | (None, Some(only)) => is_nginx(only),
            (None, None) => false,
        };
        if !is_replaced {
            target.path = sent;
        }
    }
}

/// The request, as far as nginx's variables and ingress-nginx's headers tell of it.
pub(super) struct Variables<'a> {
    pub routed: &'a RoutedRequest<'a>,
    pub request_id: &'a str,
    pub address: ClientAddr,
    /// Whether the connection comes from a trusted proxy.
    pub is_trusted: bool,
    /// That of the connection.
    pub scheme: Scheme,
}

impl Variables<'_> {
    /// What a plugin has changed stays.
    pub fn set_ingress_nginx_headers(&self, edits: &mut Edits) {
        let sent = |name: &str| HeaderValue::from_bytes(self.routed.request.headers.first(name)?).ok();
        let scheme = self.variable(b"scheme");
        let headers = [
            ("x-request-id", self.variable(b"req_id")),
            ("x-scheme", scheme.clone()),
            ("x-forwarded-scheme", scheme),
            ("x-original-forwarded-for", sent("x-forwarded-for")),
            ("x-original-forwarded-host", sent("x-forwarded-host")),
        ];
        // Without the client's list, the gateway begins one.
        let list = (!self.is_trusted).then_some(("x-forwarded-for", None));
        for (name, value) in headers.into_iter().chain(list) {
            match value {
                _ if edits.touches(name) => {}
                Some(value) => edits.set(HeaderName::from_static(name), value),
                None => edits.remove(HeaderName::from_static(name)),
            }
        }
    }

    /// The headers that a filter sets to a variable, with their values. On other routes all texts are literal.
    pub fn variable_headers<'f>(&self, filter: &'f HeaderFilter) -> Vec<(&'f HeaderName, HeaderValue)> {
        if !self.routed.found.payload.settings.is_ingress_nginx {
            return Vec::new();
        }
        let lines = filter.set.iter();
        lines
            .filter_map(|(name, value)| Some((name, self.variable(value.as_bytes().strip_prefix(b"$")?)?)))
            .collect()
    }

    fn variable(&self, name: &[u8]) -> Option<HeaderValue> {
        let headers = &self.routed.request.headers;
        let value = match name {
            b"req_id" => {
                let sent = headers.first("x-request-id").filter(|id| !id.is_empty());
                HeaderValue::from_bytes(sent.unwrap_or(self.request_id.as_bytes()))
            }
            b"request_id" => HeaderValue::from_bytes(self.request_id.as_bytes()),
            b"request_uri" => HeaderValue::from_str(self.routed.request.target()),
            b"remote_addr" => HeaderValue::try_from(self.address.to_string()),
            b"scheme" => {
                let reported = reported_scheme(headers).filter(|_| self.is_trusted);
                HeaderValue::from_str(reported.unwrap_or(self.scheme).as_str())
            }
            _ => return None,
        };
        value.ok()
    }
}

/// Normalized. `None` if the path has no escape of a reserved character.
fn decoded(raw: &str) -> Option<String> {
    let mut pieces = raw.split('%');
    let mut path = pieces.next()?.to_owned();
    for piece in pieces {
        let (digits, rest) = piece.split_at_checked(2)?;
        let byte = u8::from_str_radix(digits, 16).ok()?;
        if RESERVED.contains(&byte) {
            path.push(byte.into());
            path.push_str(rest);
        } else {
            path.extend(["%", piece]);
        }
    }
    if path.len() == raw.len() {
        return None;
    }
    normalize_path(&path).ok().map(Cow::into_owned)
}
