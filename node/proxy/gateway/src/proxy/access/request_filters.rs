//! Applies a route's changes to the request headers after its plugins have run: its header filters, and the headers and
//! variables for compatibility with ingress-nginx.

use crate::proxy::{
    access::identity_headers::remove_other_spellings,
    route::routed_request::{RoutedRequest, reported_scheme},
};
use http::{HeaderName, HeaderValue};
use troop_compiled::{HeaderFilter, Policy, Snapshot};
use troop_plugin_api::{Edits, Exchange, Request, Scheme};
use troop_stdx::ClientAddr;

/// Applies the route's request header filters before the `after_access` phase. Handlers in that phase, such as a cache,
/// must see the request as the service will get it.
pub(crate) fn filter_before_forward(routed: &RoutedRequest<'_>, exchange: &mut Exchange<'_>) {
    if let Some(policy) = &routed.found.payload.policy {
        let info = &exchange.info;
        let variables = Variables {
            routed,
            request_id: info.request_id,
            address: info.client.address,
            is_trusted: info.peer.is_trusted,
            scheme: info.scheme,
        };
        filter_request_headers(policy, &variables, &mut exchange.request);
    }
}

/// Applies the route's request header filters, and returns whether the route changes any header. Other spellings of a
/// changed header that the client sent are removed.
pub(crate) fn filter_request_headers(
    policy: &Policy,
    variables: &Variables<'_>,
    request: &mut Request<'_>,
) -> bool {
    let Some(recorder) = &variables.routed.config.instances.recorder else {
        return apply_filters(policy, variables, request);
    };
    let snapshot =
        |request: &Request<'_>| Snapshot::of_request(request.arrived(), request.edits(), &Edits::new());
    let before = snapshot(request);
    let is_changed = apply_filters(policy, variables, request);
    recorder.add_filters(&before, &snapshot(request), None);
    is_changed
}

fn apply_filters(policy: &Policy, variables: &Variables<'_>, request: &mut Request<'_>) -> bool {
    let (routed, edits) = (variables.routed, request.edits_mut());
    let mut is_changed = routed.found.payload.settings.is_ingress_nginx;
    if is_changed {
        variables.set_ingress_nginx_headers(&mut edits.headers);
    }
    for filter in policy
        .filters
        .iter()
        .filter_map(|filters| filters.request_headers.as_ref())
    {
        filter.apply_to_request(edits);
        for (name, value) in variables.variable_headers(filter) {
            edits.headers.set(name, value);
        }
        is_changed = true;
    }
    if is_changed {
        remove_other_spellings(&routed.request.headers, request);
    }
    is_changed
}

/// The request data from which nginx's variables and ingress-nginx's headers are computed.
pub(crate) struct Variables<'a> {
    pub routed: &'a RoutedRequest<'a>,
    pub request_id: &'a str,
    pub address: ClientAddr,
    /// Whether the connection comes from a trusted proxy.
    pub is_trusted: bool,
    /// The scheme of the client's connection.
    pub scheme: Scheme,
}

impl Variables<'_> {
    /// Sets the request headers that ingress-nginx sets, except for headers that a plugin has already changed.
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
        // Remove an untrusted client's `X-Forwarded-For`, so that the gateway starts a new list.
        let list = (!self.is_trusted).then_some(("x-forwarded-for", None));
        for (name, value) in headers.into_iter().chain(list) {
            match value {
                _ if edits.touches(name) => {}
                Some(value) => edits.set(HeaderName::from_static(name), value),
                None => edits.remove(HeaderName::from_static(name)),
            }
        }
    }

    /// Returns the headers that `filter` sets to an nginx variable, with the variables' values. Variables are expanded
    /// only on ingress-nginx routes.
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
            b"request_uri" => troop_stdx::header_value(self.routed.request.target()),
            b"remote_addr" => troop_stdx::header_value(self.address.to_string()),
            b"scheme" => {
                let reported = reported_scheme(headers).filter(|_| self.is_trusted);
                troop_stdx::header_value(reported.unwrap_or(self.scheme).as_str())
            }
            _ => return None,
        };
        value.ok()
    }
}
