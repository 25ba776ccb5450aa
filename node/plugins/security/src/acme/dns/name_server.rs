//! Sends one DNS message to a name server over UDP, and falls back to TCP if that fails or the response is truncated.

use super::txt_record::DnsError;
use hickory_proto::{
    op::{Message, MessageType, Query, ResponseCode},
    rr::{Name, RecordType},
};
use std::{
    fmt, io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};
use troop_client::{Egress, connect_address, udp_socket};

pub(super) const PORT: u16 = 53;

const UDP_TIMEOUT: Duration = Duration::from_secs(2);
const TCP_TIMEOUT: Duration = Duration::from_secs(5);
/// How many of a server's addresses are tried in turn. For typical servers, that includes both an IPv4 and an IPv6
/// address.
const ADDRESSES_MAX: usize = 4;
/// The buffer size for a UDP response. Without EDNS the limit is 512 bytes, but some servers exceed it.
const DATAGRAM_MAX_BYTES: usize = 4_096;

#[derive(Clone, PartialEq, Eq)]
pub(super) struct NameServer {
    pub host: String,
    pub port: u16,
    pub egress: Egress,
}

/// Whether a server is queried as a recursive resolver or as an authoritative server.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Resolver,
    /// Recursion is not requested, so a resolver that intercepts the query does not cache a result.
    Authority,
}

/// A parsed response with its original bytes, which are needed to verify a TSIG signature.
pub(super) struct Response {
    pub message: Message,
    pub bytes: Vec<u8>,
}

impl NameServer {
    /// Parses a host with an optional port. The schema has already validated `text`.
    pub fn parse(text: &str, egress: Egress) -> Self {
        let with_port = text.rsplit_once(':').filter(|_| text.parse::<IpAddr>().is_err());
        let with_port = with_port.and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = with_port.unwrap_or((text, PORT));
        NameServer {
            host: host.trim_matches(['[', ']']).to_owned(),
            port,
            egress,
        }
    }

    pub fn at(address: SocketAddr, egress: Egress) -> Self {
        NameServer {
            host: address.ip().to_string(),
            port: address.port(),
            egress,
        }
    }

    /// Sends a query. NXDOMAIN is not an error: the response is returned and has no answers.
    pub async fn query(&self, name: &Name, kind: RecordType, role: Role) -> Result<Message, DnsError> {
        let mut request = Message::query();
        request.metadata.recursion_desired = role == Role::Resolver;
        request.add_query(Query::query(name.clone(), kind));
        let response = self.send(&request).await?.message;
        match response.metadata.response_code {
            ResponseCode::NoError | ResponseCode::NXDomain => Ok(response),
            code => Err(DnsError::Refused(format!(
                "{self} answers \"{code}\" for {kind} of {name}"
            ))),
        }
    }

    pub async fn send(&self, request: &Message) -> Result<Response, DnsError> {
        let failed = |error: &dyn fmt::Display| DnsError::Failed(format!("{self} does not answer: {error}"));
        let bytes = request.to_vec().map_err(|error| failed(&error))?;
        let addresses = timeout(
            TCP_TIMEOUT,
            troop_client::resolve(&self.host, self.port, self.egress),
        )
        .await;
        let addresses = flattened(addresses).map_err(|error| failed(&error))?;
        let (id, mut last_error) = (request.metadata.id, io::Error::from(io::ErrorKind::NotFound));
        for address in addresses.into_iter().take(ADDRESSES_MAX) {
            let over_udp = flattened(timeout(UDP_TIMEOUT, send_udp(&self.host, address, &bytes, id)).await);
            if let Some(response) = over_udp
                .ok()
                .filter(|response| !response.message.metadata.truncation)
            {
                return Ok(response);
            }
            match flattened(timeout(TCP_TIMEOUT, send_tcp(address, &bytes, id)).await) {
                Ok(response) => return Ok(response),
                Err(error) => last_error = error,
            }
        }
        Err(failed(&last_error))
    }
}

impl fmt::Display for NameServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the name server {} (port {})", self.host, self.port)
    }
}

fn flattened<T>(result: Result<io::Result<T>, tokio::time::error::Elapsed>) -> io::Result<T> {
    result.unwrap_or_else(|elapsed| Err(elapsed.into()))
}

async fn send_udp(host: &str, address: SocketAddr, request: &[u8], id: u16) -> io::Result<Response> {
    let (socket, _) = udp_socket(host, &[address]).await?;
    socket.connect(address).await?;
    socket.send(request).await?;
    let mut bytes = vec![0; DATAGRAM_MAX_BYTES];
    let count = socket.recv(&mut bytes).await?;
    bytes.truncate(count);
    parse(bytes, id)
}

async fn send_tcp(address: SocketAddr, request: &[u8], id: u16) -> io::Result<Response> {
    let mut stream = connect_address(address).await?;
    let length = u16::try_from(request.len()).map_err(io::Error::other)?;
    stream
        .write_all(&[&length.to_be_bytes(), request].concat())
        .await?;
    let mut bytes = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut bytes).await?;
    parse(bytes, id)
}

fn parse(bytes: Vec<u8>, id: u16) -> io::Result<Response> {
    let message = Message::from_vec(&bytes).map_err(io::Error::other)?;
    if message.metadata.id != id || message.metadata.message_type != MessageType::Response {
        return Err(io::Error::other("its message is no response to the request"));
    }
    Ok(Response { message, bytes })
}
