//! What plugins may know of a request, in the phases of the response. The route is found again when a plugin
//! asks: few do, and the other requests carry no copies.

use crate::proxy::{
    RequestState,
    route::{routed_request::RoutedRequest, validate::validate_head},
};
use troop_http::{CheckedHost, ClientRequest};
use troop_plugin_api::{Forwarded, LateInfo, RequestInfo};

/// A request with its state.
pub(crate) struct Late<'a, 'c>(pub &'a RequestState<'c>, pub &'a ClientRequest);

impl LateInfo for Late<'_, '_> {
    fn read_info(&self, visit: &mut dyn FnMut(&RequestInfo<'_>)) {
        self.0.read_info(self.1, visit);
    }

    fn forwarded(&self) -> Forwarded {
        Forwarded {
            attempts: self.0.attempt_log.so_far(&self.0.client.worker.clock),
            path: self.0.edits.path.clone(),
        }
    }
}

impl RequestState<'_> {
    /// Calls `visit` with what `access` shows.
    pub fn read_info(&self, request: &ClientRequest, visit: &mut dyn FnMut(&RequestInfo<'_>)) {
        // Malformed requests are logged and filtered too.
        let mut target = validate_head(request, &self.client.cache.hosts).ok();
        if let Some(target) = &mut target {
            self.use_rewritten_host(target);
            if let Some(config) = self.config.as_deref() {
                self.use_decoded_path(config, request, target);
            }
        }
        let no_host = CheckedHost::default();
        let host = target.as_ref().map_or(&no_host, |target| &target.host).name();
        let found = self.config.as_deref().zip(target.as_ref());
        let found = found.and_then(|(config, target)| {
            let mut found = self.find_route(config, request, target, self.client.route_tls())?;
            found.payload = self.backend_of(found.payload);
            Some((config, target, found))
        });
        let Some((config, target, found)) = found else {
            return visit(&self.request_info(&self.id, request.version, host, None, &Vec::new));
        };
        let routed = RoutedRequest {
            config,
            request,
            target,
            found: &found,
            host,
        };
        let (route, captures) = (found.payload, || routed.captures());
        let upstream_target = || match route.service.as_deref() {
            Some(service) => routed.upstream_target(service, None, None).into_owned(),
            None => String::new(),
        };
        visit(&RequestInfo {
            upstream_target: &upstream_target,
            stripped_prefix: routed.stripped_prefix(),
            ..self.request_info(&self.id, request.version, host, Some(route), &captures)
        });
    }
}
