//! Connections to servers. The callers limit the time.

use crate::{egress::Egress, tls::TlsClient};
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

/// How a server proves its identity.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ServerTls {
    /// A host name or an IP address, for SNI and for the certificate.
    pub name: String,
    pub verify: bool,
}

pub async fn connect(
    host: &str,
    port: u16,
    tls: Option<&ServerTls>,
    egress: Egress,
) -> io::Result<Box<dyn ServerStream>> {
    let stream = connect_tcp(&egress.resolve(host, port).await?).await?;
    match tls {
        None => Ok(Box::new(stream)),
        Some(tls) => secure(Box::new(stream), tls).await,
    }
}

/// Begins TLS on a connection.
pub async fn secure(stream: Box<dyn ServerStream>, tls: &ServerTls) -> io::Result<Box<dyn ServerStream>> {
    let client = TlsClient::of_node(tls.verify);
    Ok(Box::new(client.handshake(stream, &tls.name).await?))
}

/// Tries the addresses in turn. The error is that of the last one.
pub async fn connect_tcp(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let mut result = Err(io::Error::new(
        io::ErrorKind::InvalidInput,
        "could not resolve to any address",
    ));
    for address in addresses {
        result = connect_address(*address).await;
        if result.is_ok() {
            break;
        }
    }
    result
}

pub async fn connect_address(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    // Checked first, because connecting may hang.
    let stream = checked(socket)?.connect(address).await?;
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

/// The one of `addresses` to send datagrams to, and a socket for it. That is not connected.
pub async fn udp_socket(addresses: &[SocketAddr]) -> io::Result<(UdpSocket, SocketAddr)> {
    let to = preferred(addresses.iter().copied()).ok_or(io::ErrorKind::NotFound)?;
    let from: SocketAddr = match to {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    Ok((checked(UdpSocket::bind(from).await?)?, to))
}

/// Kong: IPv4 first. Many agents listen on the IPv4 address of `localhost` only, and nobody tells of datagrams that
/// are sent to the other one.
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
