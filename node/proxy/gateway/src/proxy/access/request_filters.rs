//! The changes that a route makes to the request headers after its plugins: those of its filters, and the headers and
//! variables of ingress-nginx.

use crate::proxy::{
    access::identity_headers::remove_other_spellings,
    route::routed_request::{RoutedRequest, reported_scheme},
};
use http::{HeaderName, HeaderValue};
use troop_compiled::{HeaderFilter, Policy, Snapshot};
use troop_plugin_api::{Edits, Exchange, Request, Scheme};
use troop_stdx::ClientAddr;

/// Changes the request headers before the phase `after_access`. Its handlers, such as a cache, must see the request as
/// the service gets it.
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

/// Returns whether the route changes any header. The client cannot send such a header in another spelling.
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
        .filter_map(|own| own.request_headers.as_ref())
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

/// The request, as far as nginx's variables and ingress-nginx's headers tell of it.
pub(crate) struct Variables<'a> {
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
