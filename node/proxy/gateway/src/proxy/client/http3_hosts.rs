//! Decides which hosts are served over HTTP/3, and sets the `Alt-Svc` header that advertises it.
//!
//! QUIC handshakes never request a client certificate. A host that needs one is therefore not advertised, and gets a
//! 421 over HTTP/3, after which browsers retry the request over TCP (RFC 9110 §15.5.20).

use crate::proxy::client::Client;
use http::Version;
use troop_compiled::{CompiledConfig, PortNumber};
use troop_http::{ClientRequest, HeaderTable, host::split_host};
use troop_plugin_api::Head as _;

const ALT_SVC: &[u8] = b"Alt-Svc";

/// How long clients may cache the `Alt-Svc` header. If it is outdated, they fall back to TCP automatically.
const MAX_AGE_S: u32 = 24 * 60 * 60;

/// Whether requests for `host` may be served over HTTP/3. `host` must be in lower case and without a port.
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
        if !is_open
            || listener
                .tls
                .as_ref()
                .is_none_or(|listener_tls| listener_tls.verifier.is_some())
        {
            return false;
        }
        name = Some(&*listener.record.name);
    }
    config.certificate_requests.find(name, Some(host)).is_none()
}

/// Advertises HTTP/3 in `Alt-Svc` if it is available for the requested host and not yet in use. Any `Alt-Svc` from the
/// upstream is removed, because it refers to the upstream's ports.
#[inline(never)]
pub(crate) fn announce(client: &Client, request: &ClientRequest, headers: &mut HeaderTable) {
    headers.remove(ALT_SVC);
    if request.version == Version::HTTP_3 {
        return;
    }
    let host = request
        .first("host")
        .and_then(|host| client.cache.hosts.check(host));
    let config = client.worker.config_of(client.number);
    if let Some(host) = host.filter(|host| is_served(&config, client, host.name())) {
        // Take the port from `Host`, because that is the port which the client used, even if it was translated on the
        // way.
        let port = split_host(host.as_str()).1.trim_start_matches(':');
        let port = if port.is_empty() { "443" } else { port };
        headers.push(ALT_SVC, format!("h3=\":{port}\"; ma={MAX_AGE_S}").as_bytes());
    }
}
