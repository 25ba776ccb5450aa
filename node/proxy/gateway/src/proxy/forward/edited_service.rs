//! Applies a plugin's overrides of the service's settings to a single request.

use crate::{
    in_place::boxed,
    proxy::{RequestState, forward::edited_tls, route::routed_request::RoutedRequest},
    upstream::{forward_proxy, pinning},
};
use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};
use troop_backends::{DefaultTls, NameOrigin};
use troop_compiled::{Service, ServiceHost, compile::with_port};
use troop_endpoints::visible_host;
use troop_http::Timeouts;
use troop_plugin_api::{Destination, Scheme, UpstreamEdits, keys};

impl RequestState<'_> {
    /// Returns a copy of the service with the plugins' [`UpstreamEdits`] applied, or `None` if there are no edits. Also
    /// pins the request to a backend if a plugin asks for that.
    pub(super) async fn edited_service(
        &mut self,
        routed: &RoutedRequest<'_>,
        service: &Service,
    ) -> Option<Service> {
        let worker = &self.client.worker;
        let mut service = edited(service, self.edits.upstream.as_ref()?, &worker.default_tls);
        if self.shared.has(keys::CALLS_PROVIDER) {
            forward_proxy::route(routed.config, &mut service);
        }
        if let Some(pin @ 1..) = self.shared.value(keys::WANTED_BACKEND).copied() {
            self.attempt_log.pin = pin;
            boxed(|| pinning::resolve(routed.config, &service, &worker.resolver)).await;
        }
        Some(service)
    }

    /// Tells a plugin that pins requests to backends which backend has responded.
    pub(super) fn share_backend(
        &mut self,
        routed: &RoutedRequest<'_>,
        service: &Service,
        backend: SocketAddr,
    ) {
        if self.shared.has(keys::WANTED_BACKEND)
            && let Some(pin) = pinning::pin_of(routed.config, service, &self.client.worker.resolver, backend)
        {
            self.shared.set(keys::USED_BACKEND, pin);
        }
    }
}

/// Returns a copy of `service` with a plugin's overrides for one request.
fn edited(service: &Service, edits: &UpstreamEdits, default_tls: &DefaultTls) -> Service {
    let mut service = service.clone();
    if let Some(uses_tls) = edits.tls {
        service.scheme = if uses_tls { Scheme::Https } else { Scheme::Http };
        let service_tls = service.upstream_tls.take().filter(|_| uses_tls);
        let default_tls = || uses_tls.then(|| Arc::clone(default_tls.of_service()));
        service.upstream_tls = service_tls.or_else(default_tls);
    }
    if edits.destination.is_some() {
        service.host_origin = NameOrigin::Plugin;
    }
    match &edits.destination {
        None => {}
        // Kong: if an upstream entity has the name of this host, the request goes to that upstream's targets.
        Some(Destination::Host(host, port)) => {
            service.port = *port;
            service.host_header = with_port(visible_host(host), *port, service.scheme).into();
            service.host = match host.trim_matches(['[', ']']).parse::<IpAddr>() {
                Ok(address) => ServiceHost::Address((address, *port).into()),
                Err(_) => ServiceHost::Name(host.as_str().into()),
            };
        }
        Some(Destination::Upstream(name)) => service.host = ServiceHost::Name(name.as_str().into()),
    }
    if let (Some(verify), Some(tls)) = (edits.tls_verify, &service.upstream_tls) {
        service.upstream_tls = Some(tls.verifying(verify, default_tls));
    }
    if let Some(tls) = &service.upstream_tls
        && (edits.client_certificate.is_some() || edits.tls_verify_depth.is_some())
    {
        service.upstream_tls = Some(edited_tls::edited(tls, edits));
    }
    if let Some(timeouts) = edits.timeouts {
        service.timeouts = Timeouts {
            connect: timeouts.connect,
            write: timeouts.write,
            read: timeouts.read,
        };
    }
    if let Some(retries) = edits.retries {
        service.retries = retries.into();
    }
    service
}
