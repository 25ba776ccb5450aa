//! The `admit` phase: a request takes a part of its service's share of the worker, before a plugin can make it wait.
//! It then waits for its turn if the plugins of its route are [slow](crate::protections::worker_time), or its service has a limit.

use crate::{
    protections::admission::Holder,
    proxy::{RequestState, client::Client, route::routed_request::RoutedRequest, worker::ConfigHandle},
};
use std::{mem, rc::Rc, time::Duration};
use tokio::time::timeout_at;
use troop_backends::ConcurrencyLimit;
use troop_compiled::Route;
use troop_http::{ProxyError, Refusal};

impl RequestState<'_> {
    #[inline]
    pub fn admit(&mut self, config: &Rc<ConfigHandle>, routed: &RoutedRequest<'_>) -> Result<(), ProxyError> {
        match self.client.worker.admit(holder_of(routed.found.payload)) {
            Ok(share) => {
                self.client.share.replace(Some(share));
                Ok(())
            }
            Err(refusal) => Err(self.refuse(config, routed, refusal)),
        }
    }

    /// A request that is refused, or whose client leaves meanwhile, ends without the slow plugins. Otherwise their `log`
    /// phase would hold up the worker for each such request.
    pub async fn wait_for_plugins(&mut self, route: &Route) -> Result<(), ProxyError> {
        let without_held = self.chain.without_held();
        let chain = mem::replace(&mut self.chain, without_held);
        let (client, worker) = (self.client, &self.client.worker);
        let _queued = worker.admission.queue();
        let has_turn = match route.policy.as_ref().and_then(|policy| policy.request_timeout) {
            None => chain.admit().await,
            Some(timeout) => {
                let admitted = timeout_at((self.started + timeout).into(), chain.admit()).await;
                admitted.map_err(|_| ProxyError::UpstreamTimeout)?
            }
        };
        if !has_turn {
            return Err(ProxyError::Refused(Refusal::RouteShed));
        }
        worker.check_files();
        if worker.admission.is_short() {
            client.share.take();
            let admitted = worker
                .admit(holder_of(route))
                .inspect_err(|_| self.keep_alive = false);
            client.share.replace(Some(admitted.map_err(ProxyError::Refused)?));
        }
        self.chain = chain;
        Ok(())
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

#[inline]
fn holder_of(route: &Route) -> Holder<'_> {
    match &route.service {
        Some(service) => Holder::of(service),
        None => Holder {
            kind: "route",
            entity: route.settings.matched(),
            // A route without a service still needs a socket if a plugin calls a serverless function or an AI model.
            needs_socket: true,
        },
    }
}

/// Only requests that plugins have let pass come here. Their retries keep the turn.
pub(crate) async fn wait_for_turn(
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
