//! Opens TCP, TLS, UDP and unix socket connections to other servers. These functions have no timeout, so callers must
//! set one.

use crate::{
    connector::Host,
    egress::Egress,
    local_apis::required_source,
    names::{connector, resolve},
    race::race,
    reuse::Peer,
    tls::TlsClient,
};
use futures_util::future::BoxFuture;
use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    path::Path,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpSocket, TcpStream, UdpSocket, UnixDatagram, UnixStream},
};
use troop_stdx::descriptors::checked;

pub trait ServerStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> ServerStream for S {}

/// The TLS options for a connection: the server's name, and whether its certificate is verified.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ServerTls {
    /// The host name or IP address that is sent as SNI and checked against the certificate.
    pub name: String,
    pub verify: bool,
}

pub async fn connect(
    host: &str,
    port: u16,
    tls: Option<&ServerTls>,
    egress: Egress,
) -> io::Result<(Box<dyn ServerStream>, Peer)> {
    let (stream, peer) = connect_tcp(host, port, egress).await?;
    match tls {
        None => Ok((Box::new(stream), peer)),
        Some(tls) => Ok((secure(Box::new(stream), tls).await?, peer)),
    }
}

/// Performs the TLS client handshake on an open connection.
pub async fn secure(stream: Box<dyn ServerStream>, tls: &ServerTls) -> io::Result<Box<dyn ServerStream>> {
    let client = TlsClient::of_node(tls.verify);
    Ok(Box::new(client.handshake(stream, &tls.name).await?))
}

pub(crate) async fn connect_tcp(host: &str, port: u16, egress: Egress) -> io::Result<(TcpStream, Peer)> {
    let addresses = resolve(host, port, egress).await?;
    let stream = connect_resolved(Host { name: host, egress }, port, &addresses).await?;
    Peer::of(host, &stream).map(|peer| (stream, peer))
}

/// Connects to a host that the caller has resolved to `addresses`. The future is boxed, so that it is compiled once for
/// all callers.
pub fn connect_resolved<'a>(
    host: Host<'a>,
    port: u16,
    addresses: &'a [SocketAddr],
) -> BoxFuture<'a, io::Result<TcpStream>> {
    match connector() {
        Some(connector) => Box::pin(connector.connect(host, port, addresses, connect_address)),
        None => Box::pin(connect_any(addresses)),
    }
}

/// Connects to the first of `addresses` that accepts.
pub(crate) async fn connect_any(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    race(|tried| addresses.get(tried.len()).copied(), connect_address).await
}

pub async fn connect_address(mut address: SocketAddr) -> io::Result<TcpStream> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    // The file descriptor limit is checked before connecting, because connecting may hang.
    let socket = checked(socket)?;
    if let Some(source) = required_source(address)? {
        socket.bind(SocketAddr::new(source, 0))?;
        // For a bound socket, the unspecified address would mean the source address.
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
    }
    let stream = socket.connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

pub async fn connect_unix(path: impl AsRef<Path>) -> io::Result<UnixStream> {
    checked(UnixStream::connect(path).await?)
}

pub fn connect_unix_datagram(path: &Path) -> io::Result<UnixDatagram> {
    let socket = checked(UnixDatagram::unbound()?)?;
    socket.connect(path)?;
    Ok(socket)
}

/// Picks one of the `addresses` of `host` as the destination for datagrams, and returns it with an unconnected UDP socket
/// of the same address family.
pub async fn udp_socket(host: &str, addresses: &[SocketAddr]) -> io::Result<(UdpSocket, SocketAddr)> {
    if let Some(connector) = connector() {
        connector.resolver().refresh_for_datagrams(host);
    }
    let to = preferred(addresses.iter().copied()).ok_or(io::ErrorKind::NotFound)?;
    let from: SocketAddr = match to {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    Ok((checked(UdpSocket::bind(from).await?)?, to))
}

/// Picks the destination for UDP datagrams. Kong: IPv4 is preferred. Many agents listen only on the IPv4 address of
/// `localhost`, and datagrams to its IPv6 address would be lost silently.
fn preferred(found: impl Iterator<Item = SocketAddr>) -> Option<SocketAddr> {
    found.min_by_key(SocketAddr::is_ipv6)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn datagrams_are_sent_to_the_first_ipv4_address_if_there_is_one() {
        let chosen = |found: &[&str]| {
            let found = found.iter().map(|text| text.parse().expect("an address"));
            preferred(found).map(|address| address.to_string())
        };
        let found = ["[::1]:1", "127.0.0.1:1", "127.0.0.2:1"];
        assert_eq!(chosen(&found).as_deref(), Some("127.0.0.1:1"));
        assert_eq!(chosen(&found[..1]).as_deref(), Some("[::1]:1"));
    }
}
