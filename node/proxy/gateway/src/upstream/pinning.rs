//! Requests that a plugin pins to the backend that has their session. A backend is named by a hash that is the same on
//! all nodes and hides its address. If it is gone or unhealthy, the request is balanced as any other.

use siphasher::sip::SipHasher13;
use std::{net::SocketAddr, sync::Arc};
use tokio::time::timeout;
use troop_backends::Resolver;
use troop_compiled::{CompiledConfig, Service, ServiceHost};
use troop_endpoints::EndpointName;

/// Resolves the service's host, which this node may not have needed so far. Failures show when a backend is picked.
pub(crate) async fn resolve(config: &CompiledConfig, service: &Service, resolver: &Arc<Resolver>) {
    let ServiceHost::Name(host) = &service.host else {
        return;
    };
    if let Some(upstream) = config.upstreams.get(host) {
        if upstream.backends().entries().is_empty() && !upstream.is_resolved() {
            let _ = timeout(service.timeouts.connect, upstream.wait_until_resolved()).await;
        }
    } else if EndpointName::parse(host).is_none() && resolver.cached(host).is_none() {
        let _ = timeout(service.timeouts.connect, resolver.resolve(host)).await;
    }
}

/// The backends that a request with this pin avoids.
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

/// `None` if the client's next request gets there without a pin.
pub(crate) fn pin_of(
    config: &CompiledConfig,
    service: &Service,
    resolver: &Resolver,
    backend: SocketAddr,
) -> Option<u32> {
    (backends(config, service, resolver).len() > 1).then(|| hash(service, backend))
}

/// None of an upstream that hashes: it has an affinity of its own.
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
    } else if let Some(resolution) = resolver.last(host) {
        let addresses = resolution.addresses().unwrap_or_default().iter();
        all.extend(addresses.map(|own| SocketAddr::new(own.ip, own.port_or(service.port))));
    }
    all
}

/// Never 0, which stands for no pin.
fn hash(service: &Service, backend: SocketAddr) -> u32 {
    let hasher = SipHasher13::new_with_key(service.id.as_bytes());
    (hasher.hash(backend.to_string().as_bytes()) as u32).max(1)
}
