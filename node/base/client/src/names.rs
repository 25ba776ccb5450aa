//! Resolves host names with the node's resolver. A command has no such resolver, and uses the operating system's.

use crate::{connector::Connector, egress::Egress};
use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::{Arc, OnceLock},
};
use tokio::net::lookup_host;
use troop_dns::{LookupCounts, NameError};

/// Returns the addresses for a name and a port, or `None` if the name has to be looked up in DNS.
type Discovery = dyn Fn(&str, u16) -> Option<Vec<SocketAddr>> + Send + Sync;

static OF_NODE: OnceLock<(Arc<Connector>, Box<Discovery>)> = OnceLock::new();

/// Makes all clients of this process use `connector` and its resolver. `discovery` resolves the names that are not in
/// DNS. Only the first call has an effect.
pub fn set_connector(
    connector: Arc<Connector>,
    discovery: impl Fn(&str, u16) -> Option<Vec<SocketAddr>> + Send + Sync + 'static,
) {
    OF_NODE.get_or_init(|| (connector, Box::new(discovery)));
}

pub(crate) fn connector() -> Option<&'static Arc<Connector>> {
    OF_NODE.get().map(|(connector, _)| connector)
}

/// Returns the node's recursive name servers, for callers that need DNS records other than addresses.
pub fn name_servers() -> Vec<SocketAddr> {
    connector()
        .map(|connector| connector.resolver().name_servers())
        .unwrap_or_default()
}

pub fn lookup_counts() -> LookupCounts {
    connector()
        .map(|connector| connector.resolver().lookup_counts())
        .unwrap_or_default()
}

/// Describes the node's lookups that have been failing for some seconds, if there are any.
pub fn lookup_failure() -> Option<String> {
    connector()?.resolver().lasting_failure()
}

/// Whether the node's settings name other name servers than the machine's.
pub(crate) fn has_own_name_servers() -> bool {
    connector().is_some_and(|connector| !connector.resolver().options().name_servers.is_empty())
}

/// Resolves a host to the addresses that `egress` allows, in the order in which to try them. The caller must set a
/// timeout.
///
/// # Errors
/// Fails if the lookup fails or finds no such address.
pub async fn resolve(host: &str, port: u16, egress: Egress) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return egress.allowed(vec![(address, port).into()]);
    }
    let Some((connector, discovery)) = OF_NODE.get() else {
        return resolve_with_system(host, port, egress).await;
    };
    let found = match discovery(host, port) {
        Some(addresses) => Ok(addresses),
        None => connector.resolver().resolve(host).await.candidates(port),
    };
    let reason = match found {
        Ok(addresses) if !addresses.is_empty() => return egress.allowed(addresses),
        Ok(_) | Err(NameError::NotFound) => "the name does not exist".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(io::Error::other(format!(
        "{host} could not be resolved: {reason}"
    )))
}

pub(crate) async fn resolve_with_system(
    host: &str,
    port: u16,
    egress: Egress,
) -> io::Result<Vec<SocketAddr>> {
    egress.allowed(lookup_host((host, port)).await?.collect())
}
