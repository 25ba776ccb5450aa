//! The `route` phase, which finds the route for a request after the changes of the `rewrite` phase.

mod ambiguous_path;
pub(crate) mod explain;
mod ingress_nginx;
pub(crate) mod rewritten;
pub(crate) mod routed_request;
mod sample;
pub(crate) mod validate;

use crate::proxy::{
    RequestState,
    client::port_connection::{NoListener, PortConnection},
    log::exchange_log::MatchedEntity,
    route::{ambiguous_path::MatchedPath, routed_request::check_protocol, validate::RequestTarget},
};
use http::HeaderName;
use std::{net::SocketAddr, sync::Arc};
use troop_compiled::{CompiledConfig, Route};
use troop_http::{Ambiguity, ClientRequest, ProxyError, Refusal};
use troop_plugin_api::Head as _;
use troop_router::{Match, RequestHead, Router, Tls, UNSPECIFIED_ADDRESS, has_parent_segment};

/// Kong: the response headers in which `Kong-Debug` shows the id and name of the route and of the service.
const DEBUG_HEADERS: [[HeaderName; 2]; 2] = [
    [
        HeaderName::from_static("kong-route-id"),
        HeaderName::from_static("kong-route-name"),
    ],
    [
        HeaderName::from_static("kong-service-id"),
        HeaderName::from_static("kong-service-name"),
    ],
];

impl RequestState<'_> {
    /// Finds the route, and rejects a request whose protocol the route does not allow.
    #[inline(always)]
    pub(super) fn route<'p>(
        &mut self,
        config: &'p CompiledConfig,
        request: &ClientRequest,
        target: &RequestTarget<'_>,
        host: &str,
    ) -> Result<Match<'p, Route>, ProxyError> {
        let Some(mut found) = self.find_route(config, request, target, &target.path, self.client.route_tls())
        else {
            return Err(self.why_no_route(config, request, target));
        };
        let readings = self.resolve_readings(config, request, target, &mut found);
        self.routing.route = found.payload.settings.id;
        if let Some(service) = &found.payload.service {
            self.routing.service = service.id;
        } else {
            found.payload = self.backend_of(found.payload);
            self.routing.service = found
                .payload
                .service
                .as_ref()
                .map(|picked| picked.id)
                .unwrap_or_default();
        }
        if let Err(error) = target.check_host() {
            return Err(self.refuse_unseen(found.payload, config, error));
        }
        if let Err(ambiguity) = readings {
            return Err(self.refuse_unseen(found.payload, config, ambiguity.into()));
        }
        if found.payload.settings.has_rare_settings {
            self.use_rare_settings(found.payload, config, target.raw_path)?;
        }
        if self.exchange_trace.is_some() || self.client.worker.names_routes.get() {
            self.name_route(found.payload, request);
        }
        let headers = self
            .rewritten
            .as_ref()
            .map_or(&request.headers, |head| &head.headers);
        if let Err(error) = check_protocol(found.payload, self.client, host, request, headers) {
            return Err(self.refuse_unseen(found.payload, config, error));
        }
        Ok(found)
    }

    /// Checks the other readings of the request's path, which may replace `found` with a better protected route.
    #[inline(always)]
    pub(super) fn resolve_readings<'p>(
        &self,
        config: &'p CompiledConfig,
        request: &ClientRequest,
        target: &RequestTarget<'_>,
        found: &mut Match<'p, Route>,
    ) -> Result<(), Ambiguity> {
        let path = MatchedPath {
            config,
            found,
            raw: target.raw_path,
            normalized: &target.path,
        };
        if path.may_be_ambiguous()
            && let Some(other) =
                path.check(&|path| self.find_route(config, request, target, path, self.client.route_tls()))?
        {
            *found = other;
        }
        Ok(())
    }

    /// Keeps the credentials that the route's plugins expect out of the logs, for a request that is refused before those
    /// plugins see it. Returns `error`.
    #[cold]
    #[inline(never)]
    fn refuse_unseen(&mut self, route: &Route, config: &CompiledConfig, error: ProxyError) -> ProxyError {
        let scope = troop_plugin_api::Scope {
            route: Some(route.settings.id),
            service: route.service.as_ref().map(|service| service.id),
            consumer: None,
        };
        let of_route = self.client.worker.plugin_chains.get(&config.instances, scope);
        if of_route.secrets != self.chain.secrets {
            self.chain = self.chain.with_secrets_of(&of_route);
        }
        error
    }

    #[inline(never)]
    fn use_rare_settings(
        &mut self,
        route: &Route,
        config: &CompiledConfig,
        raw_path: &str,
    ) -> Result<(), ProxyError> {
        self.access_log = route.settings.record.access_log.unwrap_or_default();
        if route.settings.preserve_path && has_parent_segment(raw_path) {
            return Err(self.refuse_unseen(route, config, ProxyError::BadRequest));
        }
        Ok(())
    }

    /// Picks one of the route's weighted `backends`, or returns the route itself if it has none. The choice depends on
    /// the random request id, so it is the same at every call for one request.
    #[inline(never)]
    pub(super) fn backend_of<'r>(&self, route: &'r Arc<Route>) -> &'r Arc<Route> {
        let backends = route.backends.as_ref();
        backends.map_or(route, |backends| backends.pick(self.id.as_number()))
    }

    /// Stores the route and service for logs and spans, and adds the `Kong-Debug` response headers if they are enabled
    /// and requested.
    fn name_route(&mut self, route: &Route, request: &ClientRequest) {
        let (route, service) = self.matched.insert(MatchedEntity::of(route));
        if !self.client.worker.options.allows_debug_header || request.first("kong-debug").is_none() {
            return;
        }
        for (entity, [id, name]) in [&*route].into_iter().chain(service.as_ref()).zip(DEBUG_HEADERS) {
            let texts = [
                (id, Some(entity.id.to_string())),
                (name, entity.name.as_deref().map(str::to_owned)),
            ];
            for (header, text) in texts {
                if let Some(Ok(value)) = text.map(troop_stdx::header_value) {
                    self.response_headers.set(header, value);
                }
            }
        }
    }

    /// Finds the route that the request gets if it has the normalized `path`.
    pub(super) fn find_route<'p>(
        &self,
        config: &'p CompiledConfig,
        request: &ClientRequest,
        target: &RequestTarget<'_>,
        path: &str,
        tls: Tls<'_>,
    ) -> Option<Match<'p, Route>> {
        let router = match &self.client.cache.port {
            None => &config.router,
            Some(port) => self.router_of_listener(config, port, target).ok()??,
        };
        let mut head = RequestHead {
            method: request.method.as_str(),
            host: target.host.as_str(),
            port: self.client.port,
            path,
            query: target.query.strip_prefix('?').unwrap_or_default(),
            headers: &request.headers,
            tls,
            source: self.source(),
            destination: self.client.listener.unwrap_or(UNSPECIFIED_ADDRESS),
        };
        if let Some(rewritten) = &self.rewritten {
            head.method = rewritten.method.as_str();
            head.query = rewritten.query.as_deref().unwrap_or(head.query);
            head.headers = &rewritten.headers;
        }
        let (host, host_port) = target.host.route_host();
        router.find_split(&head, host, host_port)
    }

    /// Returns the router of the request's listener, or `None` if that listener has no routes. It is not inlined, to
    /// avoid register pressure on the common path.
    #[inline(never)]
    fn router_of_listener<'p>(
        &self,
        config: &'p CompiledConfig,
        port: &PortConnection,
        target: &RequestTarget<'_>,
    ) -> Result<Option<&'p Router<Route>>, NoListener> {
        let (listeners, tls) = (&config.listeners, self.client.tls.as_deref());
        let listener = port.listener(&listeners.ports, target.host.name(), tls)?;
        Ok(listeners.router(listener))
    }

    #[cold]
    fn why_no_route(
        &self,
        config: &CompiledConfig,
        request: &ClientRequest,
        target: &RequestTarget<'_>,
    ) -> ProxyError {
        if config.is_missing {
            return ProxyError::Refused(Refusal::MemoryShort);
        }
        if let Some(port) = &self.client.cache.port
            && let Err(reason) = self.router_of_listener(config, port, target)
        {
            if reason == NoListener::Unverified {
                self.client.cache.requests_max.set(0);
            }
            return reason.into();
        }
        if self.is_misdirected(config, request, target) {
            ProxyError::Misdirected
        } else {
            ProxyError::NoRoute
        }
    }

    /// Whether the request would match a route if the handshake's SNI had been its host. Browsers share one HTTP/2
    /// connection among all hosts of a certificate, and after a 421 they open a new connection for this host (RFC 9110
    /// §15.5.20).
    fn is_misdirected(
        &self,
        config: &CompiledConfig,
        request: &ClientRequest,
        target: &RequestTarget<'_>,
    ) -> bool {
        let sni = Some(target.host.name());
        let may_be_shared = self.client.is_stream && self.client.tls.is_some();
        may_be_shared
            && self
                .find_route(config, request, target, &target.path, Tls::Https { sni })
                .is_some()
    }

    /// Returns the client's address and port, for routes that match on the source.
    fn source(&self) -> SocketAddr {
        let address = self.address.ip();
        address.map_or(UNSPECIFIED_ADDRESS, |address| {
            (address, self.client.remote_port).into()
        })
    }
}
