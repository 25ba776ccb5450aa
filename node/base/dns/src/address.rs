//! One address of a name, with the port and weight that an `SRV` record gives it.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    ptr,
    sync::Arc,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedAddress {
    pub ip: IpAddr,
    pub origin: AddressOrigin,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AddressOrigin {
    /// The address comes from an `A` or `AAAA` record, or from the hosts file.
    Host,
    Service(SrvRecord),
    /// The address belongs to a server inside this process.
    BuiltIn(Arc<dyn PortMap>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SrvRecord {
    /// The port in the record. If it is 0, the target's port is used.
    pub port: u16,
    pub weight: u16,
    pub name: Arc<str>,
}

/// Translates the port in a configuration into the port on which a built-in server listens.
pub trait PortMap: fmt::Debug + Send + Sync {
    fn port_for(&self, named: u16) -> u16;
}

/// Built-in servers are compared by identity, because each has different listeners.
impl PartialEq for dyn PortMap {
    fn eq(&self, other: &Self) -> bool {
        ptr::addr_eq(self, other)
    }
}

impl Eq for dyn PortMap {}

impl ResolvedAddress {
    pub fn of(ip: IpAddr) -> Self {
        ResolvedAddress {
            ip,
            origin: AddressOrigin::Host,
        }
    }

    /// Returns the port from the `SRV` record or of a built-in server, and otherwise `port`.
    pub fn port_or(&self, port: u16) -> u16 {
        match &self.origin {
            AddressOrigin::Service(service) if service.port > 0 => service.port,
            AddressOrigin::BuiltIn(server) => server.port_for(port),
            AddressOrigin::Host | AddressOrigin::Service(_) => port,
        }
    }

    /// Returns the socket address with the port that [`ResolvedAddress::port_or`] chooses.
    pub fn at(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.ip, self.port_or(port))
    }

    /// The `SRV` record that named this address, if any.
    pub fn service(&self) -> Option<&SrvRecord> {
        match &self.origin {
            AddressOrigin::Service(service) => Some(service),
            AddressOrigin::Host | AddressOrigin::BuiltIn(_) => None,
        }
    }

    /// The weight of the `SRV` record. Kong: zero counts as one.
    pub fn weight(&self) -> Option<u32> {
        self.service().map(|service| u32::from(service.weight.max(1)))
    }

    pub fn name(&self) -> Option<&Arc<str>> {
        self.service().map(|service| &service.name)
    }
}
