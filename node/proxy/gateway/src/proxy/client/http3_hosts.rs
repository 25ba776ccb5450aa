//! Which hosts are served over HTTP/3, and the `Alt-Svc` header that tells clients so.
//!
//! QUIC handshakes ask for no client certificate. A host that wants one is therefore not announced, and gets 421 over
//! HTTP/3, after which browsers repeat the request over TCP (RFC 9110 §15.5.20).

use crate::proxy::client::Client;
use troop_compiled::{CompiledConfig, PortNumber};
use troop_http::{ClientRequest, HeaderTable, host::split_host};
use troop_plugin_api::Head as _;

const ALT_SVC: &[u8] = b"Alt-Svc";

/// How long clients remember the announcement. They fall back to TCP by themselves if it is outdated.
const MAX_AGE_S: u32 = 24 * 60 * 60;

/// `host` is in lower case and has no port.
#[inline(never)]
pub(crate) fn is_served(config: &CompiledConfig, client: &Client, host: &str) -> bool {
    let Some(tls) = client.tls.as_deref().filter(|tls| !tls.asked_for_certificate) else {
        return false;
    };
    let mut name = None;
    if let Some(port) = &client.cache.port {
        let ports = &config.listeners.ports;
        let Ok(listener) = port.listener(ports, host, Some(tls)) else {
            return false;
        };
        let is_open = listener.record.quic && ports.get(PortNumber::Quic(listener.record.port)).is_some();
        if !is_open || listener.tls.as_ref().is_none_or(|own| own.verifier.is_some()) {
            return false;
        }
        name = Some(&*listener.record.name);
    }
    config.certificate_requests.find(name, Some(host)).is_none()
}

/// Replaces the `Alt-Svc` of a service, which is about the ports of that service.
#[inline(never)]
pub(crate) fn announce(client: &Client, request: &ClientRequest, headers: &mut HeaderTable) {
    headers.remove(ALT_SVC);
    let host = request
        .first("host")
        .and_then(|host| client.cache.hosts.check(host));
    let config = client.worker.config_of(client.number);
    if let Some(host) = host.filter(|host| is_served(&config, client, host.name())) {
        // The port in `Host` is the one that the client has used, whatever translates it on the way.
        let port = split_host(host.as_str()).1.trim_start_matches(':');
        let port = if port.is_empty() { "443" } else { port };
        headers.push(ALT_SVC, format!("h3=\":{port}\"; ma={MAX_AGE_S}").as_bytes());
    }
}
