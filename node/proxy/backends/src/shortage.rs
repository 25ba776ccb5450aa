//! Tells a lack of files, socket memory or ports on this node from a failure of the server that it connects to.

use nix::errno::Errno;
use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
};
use troop_telemetry::incident::{self, IncidentKind};

/// Whether the error is a shortage of this node. If so, the verdict learns of it. `peer` is that of a TCP connection.
#[cold]
pub fn detect(error: &io::Error, peer: Option<SocketAddr>) -> bool {
    let (code, lacking) = match error.raw_os_error().map(Errno::from_raw) {
        Some(code @ (Errno::EMFILE | Errno::ENFILE)) => (code, "file"),
        Some(code @ (Errno::ENOBUFS | Errno::ENOMEM)) => (code, "socket memory"),
        Some(code @ Errno::EADDRINUSE) => (code, "local port"),
        Some(code @ Errno::EADDRNOTAVAIL) if peer.is_some_and(has_source_address) => (code, "local port"),
        _ => return false,
    };
    incident::report(IncidentKind::ConnectionsShort, lacking, || {
        format!("no {lacking} is left for an outgoing connection ({code:?})")
    });
    true
}

/// A machine without IPv6 has the same error for such a peer as one without ports, and then another backend helps.
/// Connecting a UDP socket sends nothing.
fn has_source_address(peer: SocketAddr) -> bool {
    let socket = match peer {
        SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)),
        SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)),
    };
    socket.and_then(|socket| socket.connect(peer)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lack_of_this_node_is_a_shortage() {
        let peer = UdpSocket::bind("127.0.0.1:0").expect("a port");
        let is_short = |code: Errno| detect(&code.into(), peer.local_addr().ok());
        assert!(
            [Errno::EMFILE, Errno::ENOBUFS, Errno::EADDRNOTAVAIL]
                .into_iter()
                .all(is_short)
        );
        assert!(
            ![Errno::ECONNREFUSED, Errno::ENETUNREACH]
                .into_iter()
                .any(is_short)
        );
        assert!(!detect(&Errno::EADDRNOTAVAIL.into(), None));
    }
}
