//! Addresses of host names that plugins connect to.

use futures_util::future::BoxFuture;
use std::net::SocketAddr;

/// Finds the addresses of host names as for services: with the same name servers, cache and limits.
pub trait HostNames: Send + Sync {
    /// The addresses in the order in which to try them. Each has `port`, or that of the `SRV` record that
    /// named it.
    ///
    /// # Errors
    /// Why there are none.
    fn resolve(&self, name: &str, port: u16) -> BoxFuture<'static, Result<Vec<SocketAddr>, String>>;
}
