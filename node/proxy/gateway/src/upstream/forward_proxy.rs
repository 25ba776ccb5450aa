//! Sends a plugin's request for an outside provider through the node's forward proxy. The proxy takes the place of the
//! backend, so its name is resolved and its connections are pooled like any other.

use std::{net::IpAddr, sync::Arc};
use troop_client::{PROXY_HINT, ProviderRoute, authority, provider_route};
use troop_compiled::{CompiledConfig, Service, ServiceHost, compile::ProxiedHost};
use troop_endpoints::EndpointName;

/// Points a request's copy of its service at the proxy, if there is one for the service's host.
pub(crate) fn route(config: &CompiledConfig, service: &mut Service) {
    let host = match &service.host {
        ServiceHost::Address(address) => address.ip().to_string().into(),
        // Only this node knows what these names stand for.
        ServiceHost::Name(name)
            if config.upstreams.get(name).is_some() || EndpointName::parse(name).is_some() =>
        {
            return;
        }
        ServiceHost::Name(name) => Arc::clone(name),
    };
    let uses_tls = service.upstream_tls.is_some();
    match provider_route(&host, service.port, uses_tls) {
        ProviderRoute::Direct => {}
        ProviderRoute::DirectDespiteEnvironment => service.hint = Some(PROXY_HINT),
        ProviderRoute::Through(proxy) => {
            service.proxied = Some(Arc::new(ProxiedHost {
                proxy,
                authority: authority(&host, service.port),
            }));
            service.hint = Some("the call goes through forward_proxy");
            service.host = match proxy.host.parse::<IpAddr>() {
                Ok(address) => ServiceHost::Address((address, proxy.port).into()),
                Err(_) => ServiceHost::Name(proxy.host.as_str().into()),
            };
            service.port = proxy.port;
            // Without TLS there is no tunnel, and proxies read only HTTP/1.1.
            service.http2 &= uses_tls;
        }
    }
}

/// Gives a written request head the whole URL (RFC 9112 §3.2.2) and the proxy's credentials. They are added this late so
/// that no plugin, log or trace sees them.
#[cold]
pub(super) fn address_to_proxy(head: &mut Vec<u8>, proxied: &ProxiedHost) {
    let origin = format!("http://{}", proxied.authority);
    for (after, text) in [(b'\n', proxied.proxy.authorization_line()), (b' ', origin)] {
        let at = head.iter().position(|byte| *byte == after).map_or(0, |at| at + 1);
        head.splice(at..at, text.bytes());
    }
}
