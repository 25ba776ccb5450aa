//! The `route` phase: finds the route of a request as `rewrite` left it.

use crate::{
    config::{CompiledConfig, compile::Route},
    http::{client_request::ClientRequest, error::ProxyError},
    observe::access_log::loggers::RequestLogger,
    proxy::{
        RequestState, exchange_log::MatchedEntity, routed_request::check_protocol, validate::RequestTarget,
    },
};
use std::net::SocketAddr;
use troop_router::{Match, RequestHead, Tls, UNSPECIFIED_ADDRESS};

impl RequestState<'_> {
    /// Finds the route, and refuses requests with another protocol than the route has.
    #[inline]
    pub(super) fn route<'p>(
        &mut self,
        config: &'p CompiledConfig,
        request: &ClientRequest,
        target: &RequestTarget<'_>,
        host: &str,
    ) -> Result<Match<'p, Route>, ProxyError> {
        let found = match self.find_route(config, request, target, self.client.route_tls()) {
            Some(found) => found,
            None if self.is_misdirected(config, request, target) => return Err(ProxyError::Misdirected),
            None => return Err(ProxyError::NoRoute),
        };
        target.check_host()?;
        let logger = self.client.worker.access_loggers.requests.as_ref();
        if self.exchange_trace.is_some() || logger.is_some_and(RequestLogger::uses_entities) {
            self.matched = Some(MatchedEntity::of(found.payload));
        }
        let headers = self
            .rewritten
            .as_ref()
            .map_or(&request.headers, |head| &head.headers);
        check_protocol(found.payload, self.client, host, request, headers)?;
        Ok(found)
    }

    pub(super) fn find_route<'p>(
        &self,
        config: &'p CompiledConfig,
        request: &ClientRequest,
        target: &RequestTarget<'_>,
        tls: Tls<'_>,
    ) -> Option<Match<'p, Route>> {
        let mut head = RequestHead {
            method: request.method.as_str(),
            host: target.host.as_str(),
            port: self.client.port,
            path: &target.path,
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
        config.router.find_split(&head, host, host_port)
    }

    /// Browsers use one HTTP/2 connection for all hosts of a certificate, but the handshake named only one of them.
    /// After a 421 they open a connection for the host of this request. RFC 9110 §15.5.20.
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
                .find_route(config, request, target, Tls::Https { sni })
                .is_some()
    }

    /// For routes that match the client's address.
    fn source(&self) -> SocketAddr {
        let address = self.address.ip();
        address.map_or(UNSPECIFIED_ADDRESS, |address| {
            (address, self.client.remote_port).into()
        })
    }
}
