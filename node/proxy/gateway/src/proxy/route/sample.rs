//! Adds a request to the sample of recent requests, in the form that the router sees after the `rewrite` phase.

use crate::proxy::{
    RequestState,
    route::{routed_request::client_scheme, validate::RequestTarget},
};
use http::Version;
use troop_compiled::CompiledConfig;
use troop_http::{ClientRequest, grpc::is_grpc};
use troop_impact::SampledRequest;
use troop_plugin_api::Scheme;
use troop_router::{RequestHead, UNSPECIFIED_ADDRESS};

impl RequestState<'_> {
    /// Adds this request to the sample. The route is looked up again here, so that unsampled requests need not store
    /// anything for sampling.
    #[cold]
    #[inline(never)]
    pub fn sample(&self, config: &CompiledConfig, request: &ClientRequest, target: &RequestTarget<'_>) {
        // Requests on ports of `listeners` entities are not sampled, because changes are evaluated only against the
        // router for the ports in the node's settings.
        if self.client.cache.port.is_some() {
            return;
        }
        let (client, rewritten) = (self.client, self.rewritten.as_deref());
        let headers = rewritten.map_or(&request.headers, |head| &head.headers);
        let query = rewritten.and_then(|head| head.query.as_deref());
        let head = RequestHead {
            method: rewritten.map_or(&request.method, |head| &head.method).as_str(),
            host: target.host.as_str(),
            port: client.port,
            path: &target.path,
            query: query.unwrap_or(target.query),
            headers,
            tls: client.route_tls(),
            source: UNSPECIFIED_ADDRESS,
            destination: client.listener.unwrap_or(UNSPECIFIED_ADDRESS),
        };
        let found = self.find_route(config, request, target, head.path, head.tls);
        client.worker.sampler.add(SampledRequest {
            is_secure: client_scheme(client, headers) == Scheme::Https,
            is_grpc: request.version >= Version::HTTP_2 && is_grpc(headers),
            route: found.map(|found| found.route),
            revision: config.revision.get(),
            ..SampledRequest::of(&head, headers.iter().map(|header| header.name))
        });
    }
}
