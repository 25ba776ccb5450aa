//! Requests that a plugin sends in another way than their service says.

use crate::{
    in_place::boxed,
    proxy::{ProxyOutcome, RequestState, forward::edited_tls, route::routed_request::RoutedRequest},
    upstream::{pinning, retry::UpstreamResponse},
};
use std::{net::IpAddr, sync::Arc};
use troop_backends::verification::DefaultTls;
use troop_compiled::compile::{Service, ServiceHost, with_port};
use troop_endpoints::visible_host;
use troop_http::{grpc::is_grpc, limits::Timeouts, optional_body::OptionalBody};
use troop_plugin_api::{Destination, Phases, Scheme, Shared, UpstreamEdits};

impl RequestState<'_> {
    /// As [`forward`](Self::forward), with the changes in [`UpstreamEdits`].
    pub async fn forward_edited(
        &mut self,
        routed: &RoutedRequest<'_>,
        service: &Service,
        body: OptionalBody,
    ) -> Result<UpstreamResponse, ProxyOutcome> {
        if self.chain.has(Phases::FAIL_OVER) {
            return boxed(|| self.forward_failing_over(routed, service, body)).await;
        }
        let response = self.send_edited(routed, service, body).await?;
        self.read_edited(routed, response).await
    }

    /// Returns when the head of the response has arrived.
    pub async fn send_edited(
        &mut self,
        routed: &RoutedRequest<'_>,
        service: &Service,
        body: OptionalBody,
    ) -> Result<UpstreamResponse, ProxyOutcome> {
        let upstream_edits = self.edits.upstream.take().unwrap_or_default();
        let service = edited(service, &upstream_edits, &self.client.worker.default_tls);
        // Its headers are read when the request is written.
        self.edits.upstream = Some(upstream_edits);
        let wanted = self.shared.get::<u32>(Shared::WANTED_BACKEND).copied();
        if let Some(pin @ 1..) = wanted {
            self.attempt_log.pin = pin;
            let resolver = &self.client.worker.resolver;
            boxed(|| pinning::resolve(routed.config, &service, resolver)).await;
        }
        let result = match routed.found.payload.policy.as_deref() {
            Some(policy) if policy.watches_attempts() => {
                boxed(|| self.forward_attempts(routed, &service, policy, body)).await
            }
            _ => self.forward(routed, &service, body).await,
        };
        let resolver = &self.client.worker.resolver;
        if let (Some(_), Ok(response)) = (wanted, &result)
            && let Some(pin) = pinning::pin_of(routed.config, &service, resolver, response.backend)
        {
            self.shared.put(Shared::USED_BACKEND, pin);
        }
        result
    }

    /// Reads as much of the body as plugins have asked for.
    pub async fn read_edited(
        &mut self,
        routed: &RoutedRequest<'_>,
        response: UpstreamResponse,
    ) -> Result<UpstreamResponse, ProxyOutcome> {
        let edits = self.edits.upstream.as_deref();
        let (buffer_response, await_body) =
            edits.map_or((false, false), |edits| (edits.buffer_response, edits.await_body));
        // The messages of a gRPC call can depend on each other, so they are never held back.
        if !(buffer_response || await_body) || is_grpc(&routed.request.headers) {
            return Ok(response);
        }
        Err(self
            .prepare_response(routed.request, response, buffer_response)
            .await)
    }
}

/// The service as a plugin changed it for one request.
fn edited(service: &Service, edits: &UpstreamEdits, default_tls: &DefaultTls) -> Service {
    let mut service = service.clone();
    if let Some(uses_tls) = edits.tls {
        service.scheme = if uses_tls { Scheme::Https } else { Scheme::Http };
        let own_tls = service.upstream_tls.take().filter(|_| uses_tls);
        let default_tls = || uses_tls.then(|| Arc::clone(default_tls.of_service()));
        service.upstream_tls = own_tls.or_else(default_tls);
    }
    match &edits.destination {
        None => {}
        // Kong: if there is an upstream of this name, its targets are meant.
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
