//! The egress policy, which restricts the addresses to which a client may connect. It is checked after DNS resolution,
//! for each new connection.
//!
//! A client captures [`Egress::current`] when it is created. A plugin must therefore create its clients while it is
//! being configured, and plugin instances may share a client only under a key that includes its `Egress`.

use crate::local::is_local;
use std::{
    io,
    net::{IpAddr, SocketAddr},
};

tokio::task_local! {
    // The policy is a task-local rather than an argument, because a plugin that forgot to pass it on would be
    // unrestricted.
    static CURRENT: Egress;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Egress {
    Any,
    /// Connections to this node's own addresses and to link-local addresses are refused.
    ExternalOnly,
}

impl Egress {
    /// Runs `make` with this policy, which applies to all clients that `make` creates on this thread.
    pub fn scope<T>(self, make: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(self, make)
    }

    /// Returns the policy of the enclosing [`Egress::scope`], or `Any` if there is none.
    pub fn current() -> Self {
        CURRENT.try_with(|egress| *egress).unwrap_or(Egress::Any)
    }

    pub(crate) fn allows(self, address: IpAddr) -> bool {
        self == Egress::Any || !is_local(address)
    }

    pub(crate) fn allowed(self, mut addresses: Vec<SocketAddr>) -> io::Result<Vec<SocketAddr>> {
        if self == Egress::ExternalOnly {
            addresses.retain(|address| self.allows(address.ip()));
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
