//! Provides request information to plugins in the response phases. The route is matched again when a plugin asks for
//! it. Few plugins do, so other requests avoid the cost of keeping a copy.

use crate::proxy::{
    RequestState,
    route::{routed_request::RoutedRequest, validate::validate_head},
};
use troop_http::{CheckedHost, ClientRequest};
use troop_plugin_api::{Forwarded, LateInfo, RequestInfo};

/// Pairs a request with its state, to compute request information on demand in the response phases.
pub(crate) struct LateRequestInfo<'a, 'c>(pub &'a RequestState<'c>, pub &'a ClientRequest);

impl LateInfo for LateRequestInfo<'_, '_> {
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
    /// Calls `visit` with the same request information that plugins get in the `access` phase.
    pub fn read_info(&self, request: &ClientRequest, visit: &mut dyn FnMut(&RequestInfo<'_>)) {
        // Validation may fail here, because malformed requests are also filtered and logged.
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
            let mut found =
                self.find_route(config, request, target, &target.path, self.client.route_tls())?;
            // A request that was refused as ambiguous keeps the route that it has matched.
            _ = self.resolve_readings(config, request, target, &mut found);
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
