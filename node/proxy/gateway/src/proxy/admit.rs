//! The `admit` phase: a request takes a part of its service's share of the worker, before a plugin can make it wait.

use crate::{
    admission::Holder,
    http::error::{ProxyError, Refusal},
    proxy::{RequestState, routed_request::RoutedRequest, worker::ConfigHandle},
};
use std::rc::Rc;

impl RequestState<'_> {
    #[inline]
    pub(super) fn admit(
        &mut self,
        config: &Rc<ConfigHandle>,
        routed: &RoutedRequest<'_>,
    ) -> Result<(), ProxyError> {
        let route = routed.found.payload;
        let holder = match &route.service {
            Some(service) => service.holder(),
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
