//! Lets the APIs of a node recognize the connections that a node on the same machine opens for a route, a plugin or a script.
//! They come from loopback, but whoever configures or calls those is no user of the machine.
//!
//! Each API announces its address as the name of an abstract Unix socket, which all processes of the network namespace can
//! see. A node connects to an announced address only from [`RELAY_SOURCE`]. Commands connect as any other program does.

use crate::local::machine_addresses;
use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{self, UnixDatagram},
    },
    sync::atomic::{AtomicBool, Ordering},
};
use troop_stdx::RELAY_SOURCE;

/// Whether this process is a node.
static IS_NODE: AtomicBool = AtomicBool::new(false);

/// Declares that this process is a node, whose APIs listen on `addresses` until it exits.
pub fn announce_apis(addresses: impl IntoIterator<Item = SocketAddr>) -> io::Result<()> {
    IS_NODE.store(true, Ordering::Release);
    for address in addresses {
        std::mem::forget(UnixDatagram::bind_addr(&name(address.ip(), address.port())?)?);
    }
    Ok(())
}

/// Returns the source address that a connection to `address` must have, or `None` if the kernel may choose it.
///
/// # Errors
/// An API listens on that IPv6 address. IPv6 has only one loopback address, so the API could not recognize the connection.
pub(crate) fn required_source(address: SocketAddr) -> io::Result<Option<IpAddr>> {
    if !IS_NODE.load(Ordering::Acquire) || !is_api(address)? {
        return Ok(None);
    }
    if address.is_ipv6() {
        let message =
            "a route, plugin or script can reach an API of troop on its machine only by an IPv4 address";
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, message));
    }
    Ok(Some(RELAY_SOURCE))
}

fn is_api(address: SocketAddr) -> io::Result<bool> {
    // The kernel takes the unspecified address for loopback.
    let ip = match address.ip().to_canonical() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    if !ip.is_loopback() && !machine_addresses().contains(&ip) {
        return Ok(false);
    }
    let any_ipv4 = ip.is_ipv4().then_some(Ipv4Addr::UNSPECIFIED.into());
    let probe = UnixDatagram::unbound()?;
    for listening in [ip, Ipv6Addr::UNSPECIFIED.into()].into_iter().chain(any_ipv4) {
        match probe.connect_addr(&name(listening, address.port())?) {
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {}
            connected => return connected.map(|()| true),
        }
    }
    Ok(false)
}

/// Nodes of different releases must agree on these names.
fn name(ip: IpAddr, port: u16) -> io::Result<net::SocketAddr> {
    net::SocketAddr::from_abstract_name(format!("troop-api/{}/{port}", ip.to_canonical()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn every_spelling_of_an_announced_address_needs_the_relay_source() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let api = listener.local_addr().unwrap();
        announce_apis([api]).unwrap();
        let source = |ip: &str| required_source(SocketAddr::new(ip.parse().unwrap(), api.port()));
        assert_eq!(source("127.0.0.1").unwrap(), Some(RELAY_SOURCE));
        assert_eq!(source("0.0.0.0").unwrap(), Some(RELAY_SOURCE));
        assert!(source("::ffff:127.0.0.1").is_err());
        assert_eq!(source("127.0.0.2").unwrap(), None);
        assert_eq!(source("192.0.2.99").unwrap(), None);
    }
}
