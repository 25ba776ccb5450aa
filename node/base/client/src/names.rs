//! Addresses of host names.

use std::{io, net::SocketAddr};
use tokio::net::lookup_host;

/// The addresses of a host in the order in which to try them. The caller limits the time.
///
/// # Errors
/// There is none.
pub async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    Ok(lookup_host((host, port)).await?.collect())
}
