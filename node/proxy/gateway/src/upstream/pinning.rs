//! Pins a request to the backend that holds its session or has authenticated its connection. If that backend is gone or
//! unhealthy, the request is balanced as usual. Plugins identify a backend by a hash (the pin) that is the same on all
//! nodes and hides its address.

use crate::upstream::pool::ClientPool;
use siphasher::sip::SipHasher13;
use std::{net::SocketAddr, sync::Arc};
use tokio::time::timeout;
use troop_backends::Resolver;
use troop_compiled::{CompiledConfig, Service, ServiceHost};
use troop_endpoints::EndpointName;

/// Resolves the service's host, which this node may not have looked up yet. Errors are ignored here and surface when a
/// backend is picked.
pub(crate) async fn resolve(config: &CompiledConfig, service: &Service, resolver: &Arc<Resolver>) {
    let ServiceHost::Name(host) = &service.host else {
        return;
    };
    if let Some(upstream) = config.upstreams.get(host) {
        if upstream.backends().entries().is_empty() && !upstream.is_resolved() {
            let _ = timeout(service.timeouts.connect, upstream.wait_until_resolved()).await;
        }
        upstream.wait_for_first_checks().await;
    } else if EndpointName::parse(host).is_none() && resolver.dns.cached(host).is_none() {
        let resolving = resolver.dns.resolve_from(service.host_origin, host);
        let _ = timeout(service.timeouts.connect, resolving).await;
    }
}

/// Returns the backends that a request with this pin should avoid, which are all except the pinned one. The list is
/// empty if no backend matches the pin.
#[cold]
pub(crate) fn others(
    config: &CompiledConfig,
    service: &Service,
    resolver: &Resolver,
    pin: u32,
) -> Vec<SocketAddr> {
    let mut all = backends(config, service, resolver);
    let count = all.len();
    all.retain(|backend| hash(service, *backend) != pin);
    if all.len() < count { all } else { Vec::new() }
}

/// Returns the backends that a client should avoid because it has logged in to another one with NTLM or Negotiate.
#[cold]
pub(crate) fn without_login(
    config: &CompiledConfig,
    service: &Service,
    resolver: &Resolver,
    client: &ClientPool,
) -> Vec<SocketAddr> {
    let mut all = backends(config, service, resolver);
    let count = all.len();
    all.retain(|backend| !client.has_connection_to(*backend));
    if all.len() < count { all } else { Vec::new() }
}

/// Returns the pin for `backend`, or `None` if the client's next request would reach that backend without a pin.
pub(crate) fn pin_of(
    config: &CompiledConfig,
    service: &Service,
    resolver: &Resolver,
    backend: SocketAddr,
) -> Option<u32> {
    (backends(config, service, resolver).len() > 1).then(|| hash(service, backend))
}

/// Returns the addresses of the service's backends. The list is empty for an upstream that balances by hash, because it
/// already provides affinity.
fn backends(config: &CompiledConfig, service: &Service, resolver: &Resolver) -> Vec<SocketAddr> {
    let mut all = Vec::new();
    let ServiceHost::Name(host) = &service.host else {
        return all;
    };
    if let Some(upstream) = config.upstreams.get(host) {
        if upstream.affinity.is_none() {
            all.extend(
                upstream
                    .backends()
                    .entries()
                    .iter()
                    .map(|entry| entry.backend.address),
            );
        }
    } else if let Some(name) = EndpointName::parse(host) {
        let sets = resolver.endpoints.sets();
        if let Some(port) = sets.port(name, service.port) {
            all.extend(port.addresses(service.port));
        }
    } else if let Some(resolution) = resolver.dns.last(host) {
        all.extend(
            resolution
                .usable_family(service.port)
                .iter()
                .map(|resolved| resolved.at(service.port)),
        );
    }
    all
}

/// Computes the pin of a backend. The result is never 0, which means that there is no pin.
fn hash(service: &Service, backend: SocketAddr) -> u32 {
    let hasher = SipHasher13::new_with_key(service.id.as_bytes());
    (hasher.hash(backend.to_string().as_bytes()) as u32).max(1)
}
