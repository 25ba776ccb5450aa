//! The `certificate` phase: global plugins before a TLS handshake, and whether the plugins of routes want a
//! certificate from the client.

use crate::proxy::{access::plugins::PluginChain, worker::Worker};
use rustls::DistinguishedName;
use std::{cell::Cell, rc::Rc};
use troop_plugin_api::{Handshake, HandshakeOptions, Phases, Scope};
use troop_stdx::ClientAddr;

/// Whether the handshake may depend on the server name. `listener` is its name, or `None` on the ports of the settings.
pub(crate) fn has_plugins(worker: &Worker, connection: u64, listener: Option<&str>) -> bool {
    global_chain(worker, connection).has(Phases::CERTIFICATE)
        || worker
            .config_of(connection)
            .certificate_requests
            .depend_on_name(listener)
}

fn global_chain(worker: &Worker, connection: u64) -> Rc<PluginChain> {
    worker
        .plugin_chains
        .get(&worker.config_of(connection).instances, Scope::GLOBAL)
}

/// Returns how the handshake goes on, and the authorities that the client is told; `None` if it is refused.
pub(crate) fn run(
    worker: &Worker,
    connection: u64,
    listener: Option<&str>,
    client: ClientAddr,
    sni: Option<&str>,
) -> Option<(HandshakeOptions, Vec<DistinguishedName>)> {
    let mut options = run_plugins(&global_chain(worker, connection), client, sni)?;
    let authorities = worker
        .config_of(connection)
        .certificate_requests
        .find(listener, sni);
    options.asks_client |= authorities.is_some();
    Some((options, authorities.unwrap_or_default()))
}

pub(crate) fn run_plugins(
    chain: &PluginChain,
    client: ClientAddr,
    sni: Option<&str>,
) -> Option<HandshakeOptions> {
    let options = Cell::default();
    if !chain.has(Phases::CERTIFICATE) {
        return Some(options.get());
    }
    let handshake = Handshake {
        client,
        sni,
        options: &options,
    };
    for plugin in chain.of(Phases::CERTIFICATE) {
        if let Err(failure) = plugin.handler.certificate(&handshake) {
            let plugin = plugin.position.plugin();
            tracing::error!(plugin, error = %failure, %client, "plugin failed; TLS handshake refused");
            return None;
        }
    }
    Some(options.get())
}
