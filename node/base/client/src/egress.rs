//! Which addresses a client may connect to. They are checked after resolution, for each new connection.
//!
//! A client takes [`Egress::current`] when it is made, and keeps it. So a plugin makes its clients while it is
//! configured, and instances share a client only under a key that has its `Egress`.

use crate::{local::is_local, names::resolve};
use std::{io, net::SocketAddr};

tokio::task_local! {
    // Not an argument: a plugin that did not pass it on would be unrestricted.
    static CURRENT: Egress;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Egress {
    Any,
    /// Not the addresses of this node, and not link-local ones.
    ExternalOnly,
}

impl Egress {
    /// Applies to the clients that `make` creates on this thread before it returns.
    pub fn scope<T>(self, make: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(self, make)
    }

    /// `Any` outside of [`Egress::scope`].
    pub fn current() -> Self {
        CURRENT.try_with(|egress| *egress).unwrap_or(Egress::Any)
    }

    /// The addresses of a host that are allowed.
    ///
    /// # Errors
    /// There is none.
    pub async fn resolve(self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        self.allowed(resolve(host, port).await?)
    }

    pub(crate) fn allowed(self, mut addresses: Vec<SocketAddr>) -> io::Result<Vec<SocketAddr>> {
        if self == Egress::ExternalOnly {
            addresses.retain(|address| !is_local(address.ip()));
            if addresses.is_empty() {
                return Err(io::Error::new(
                    io::ErrorKind::PermissionDenied,
                    "the host has only local addresses, which need kubernetes_trusted_namespaces",
                ));
            }
        }
        Ok(addresses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_addresses_are_left_out_of_an_answer() {
        let found = ["127.0.0.1:1", "169.254.0.1:1", "[fe80::1]:1", "203.0.113.77:1"];
        let found: Vec<SocketAddr> = found.iter().map(|text| text.parse().unwrap()).collect();
        assert_eq!(Egress::Any.allowed(found.clone()).unwrap(), found);
        assert_eq!(Egress::ExternalOnly.allowed(found.clone()).unwrap(), [found[3]]);
        assert!(Egress::ExternalOnly.allowed(found[..3].to_vec()).is_err());
    }
}
