//! Resolves the host names that scripts connect to, using the gateway's DNS resolver. Tools that only load plugins have
//! no gateway, and use the system resolver.

use super::stream::SocketError;
use mlua::Lua;
use std::{
    net::{IpAddr, SocketAddr},
    sync::{Arc, OnceLock},
};
use troop_client::Egress;
use troop_plugin_api::HostNames;

/// The gateway's DNS resolver, which is set once the gateway runs. It is stored in the VM's app data.
pub(crate) struct NodeNames(pub Arc<OnceLock<Arc<dyn HostNames>>>);

/// Resolves a host, and returns its addresses in the order in which they should be tried. The caller must apply a
/// timeout.
pub(crate) async fn resolve(lua: &Lua, host: &str, port: u16) -> Result<Vec<SocketAddr>, SocketError> {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(vec![(address, port).into()]);
    }
    let names = lua.app_data_ref::<NodeNames>();
    let names = names.and_then(|names| names.0.get().cloned());
    let found = match names {
        Some(names) => names.resolve(host, port).await,
        None => Ok(troop_client::resolve(host, port, Egress::Any)
            .await
            .unwrap_or_default()),
    };
    let reason = match found {
        Ok(addresses) if !addresses.is_empty() => return Ok(addresses),
        Ok(_) => "3: Host not found".to_owned(),
        Err(reason) => reason,
    };
    Err(format!("{host} could not be resolved ({reason})"))
}
