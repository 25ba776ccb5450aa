//! Writes the PROXY protocol header, with which a TCP backend learns the client's address.

use proxy_header::{ProxiedAddress, ProxyHeader};
use std::{
    io,
    net::{IpAddr, SocketAddr},
};
use tokio::{io::AsyncWriteExt as _, net::TcpStream};
use troop_entities::ProxyProtocol;

/// Sends the header on a new connection, whose empty send buffer takes it at once. `ends` are the client's address and the
/// address to which it connected, or `None` for a unix socket.
pub(crate) async fn send_header(
    stream: &mut TcpStream,
    version: ProxyProtocol,
    ends: Option<(SocketAddr, SocketAddr)>,
) -> io::Result<()> {
    let header = ends.map_or_else(ProxyHeader::with_local, |ends| {
        let [source, destination] = of_one_family(ends.into());
        ProxyHeader::with_address(ProxiedAddress::stream(source, destination))
    });
    let mut bytes = Vec::new();
    let encoded = match version {
        ProxyProtocol::Off => return Ok(()),
        ProxyProtocol::V1 => header.encode_v1(&mut bytes),
        ProxyProtocol::V2 => header.encode_v2(&mut bytes),
    };
    encoded.map_err(io::Error::other)?;
    stream.write_all(&bytes).await
}

/// A header has one address family, but a load balancer can report an IPv6 client over IPv4, and the reverse.
fn of_one_family(ends: [SocketAddr; 2]) -> [SocketAddr; 2] {
    let is_ipv4 = ends.iter().all(|end| end.ip().to_canonical().is_ipv4());
    ends.map(|end| match end.ip().to_canonical() {
        IpAddr::V4(ip) if !is_ipv4 => (ip.to_ipv6_mapped(), end.port()).into(),
        ip => (ip, end.port()).into(),
    })
}
