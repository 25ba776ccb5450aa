//! The `admit` phase: a request takes a part of its service's share of the worker, before a plugin can make it wait.

use crate::{
    admission::Holder,
    balancing::concurrency::ConcurrencyLimit,
    http::error::{ProxyError, Refusal},
    proxy::{RequestState, client::Client, routed_request::RoutedRequest, worker::ConfigHandle},
};
use std::{rc::Rc, time::Duration};

impl RequestState<'_> {
    #[inline]
    pub(super) fn admit(
        &mut self,
        config: &Rc<ConfigHandle>,
        routed: &RoutedRequest<'_>,
    ) -> Result<(), ProxyError> {
        let route = routed.found.payload;
        let holder = match &route.service {
            Some(service) => Holder::of(service),
            None => Holder {
                kind: "route",
                entity: route.settings.matched(),
                // Its plugins may call a function or a model.
                needs_socket: true,
            },
        };
        match self.client.worker.admit(holder) {
            Ok(share) => {
                self.client.share.replace(Some(share));
                Ok(())
            }
            Err(refusal) => Err(self.refuse(config, routed, refusal)),
        }
    }

    #[cold]
    fn refuse(
        &mut self,
        config: &Rc<ConfigHandle>,
        routed: &RoutedRequest<'_>,
        refusal: Refusal,
    ) -> ProxyError {
        // Its connection is needed for others.
        self.keep_alive = false;
        self.config = Some(Rc::clone(config));
        self.skip_access(routed);
        ProxyError::Refused(refusal)
    }
}

/// Only requests that plugins have let pass come here. Their retries keep the turn.
pub(super) async fn wait_for_turn(
    client: &Client,
    limit: &ConcurrencyLimit,
    wait_max: Duration,
) -> Result<(), ProxyError> {
    if client
        .share
        .borrow()
        .as_ref()
        .is_some_and(|share| share.turn.is_some())
    {
        return Ok(());
    }
    let turn = limit
        .take(wait_max)
        .await
        .ok_or(ProxyError::Refused(Refusal::ServiceLimit))?;
    if let Some(share) = &mut *client.share.borrow_mut() {
        share.turn = Some(turn);
    }
    Ok(())
}
