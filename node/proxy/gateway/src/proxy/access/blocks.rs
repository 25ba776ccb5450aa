//! Rejects clients that an operator has blocked. A blocked address is rejected before any plugin runs, and a blocked
//! consumer as soon as a plugin has authenticated it. The route's plugins still filter and log the error response.

use crate::proxy::{
    RequestState,
    route::{routed_request::RoutedRequest, validate::RequestTarget},
    worker::ConfigHandle,
};
use std::rc::Rc;
use troop_compiled::Blocks;
use troop_http::{ClientRequest, ProxyError, timer::OpenCaller};
use troop_plugin_api::{Credential, keys};

impl RequestState<'_> {
    #[inline(never)]
    pub fn refuse_blocked_address(
        &mut self,
        config: &Rc<ConfigHandle>,
        request: &ClientRequest,
        target: &RequestTarget<'_>,
    ) -> Result<(), ProxyError> {
        let Some(block) = self
            .address
            .ip()
            .and_then(|address| config.blocks.of_address(address))
        else {
            return Ok(());
        };
        self.config = Some(Rc::clone(config));
        // Route the request anyway, so that the rejection is counted for its route.
        let host = target.host.name();
        if let Ok(found) = &self.route(config, request, target, host) {
            self.skip_access(&RoutedRequest {
                config,
                request,
                target,
                found,
                host,
            });
        }
        Err(ProxyError::Blocked(block))
    }

    #[inline]
    pub fn refuse_blocked_consumer(&self, blocks: &Blocks) -> Result<(), ProxyError> {
        let identity = self.identity.as_ref().filter(|_| !blocks.is_empty());
        let block = identity.and_then(|identity| blocks.of_consumer(identity.consumer.id));
        block.map_or(Ok(()), |block| Err(ProxyError::Blocked(block)))
    }

    /// Registers the caller with the connection's timer, so that a later block or deletion can end this exchange, which
    /// might otherwise run forever.
    pub fn register_open_caller(&self) {
        let credential = self
            .identity
            .as_ref()
            .and_then(|identity| identity.credential.as_deref());
        let origin = credential.and_then(Credential::origin);
        self.client.timer.set_caller(Some(OpenCaller {
            address: self.address.ip(),
            consumer: self.consumer(),
            credential: credential.map(|credential| credential.id),
            stored_as: origin.map(|origin| (origin.entity, origin.fingerprint)),
            expires_at_ms: origin.and_then(|origin| origin.expires_at_ms),
            token: origin
                .and_then(|_| self.shared.value(keys::ACCESS_TOKEN))
                .map(|token| token.id),
            reviews_without_token: 0,
            service: self.routing.service,
            service_deleted_ms: None,
        }));
    }
}
