//! Connects a script's TCP socket, reusing a pooled connection if there is one, and performs TLS handshakes.

use super::{
    names, pool,
    state::{Address, Target, TcpSocket},
    stream::{Peer, SocketError, Stream, Transport, error_text},
    tls,
};
use mlua::{Lua, Result, Table, Value};
use tokio::time::timeout;
use troop_client::{Egress, Host, TlsClient, TrustGeneration, connect_resolved, connect_unix};

pub(super) async fn connect(
    lua: &Lua,
    socket: &TcpSocket,
    host: String,
    port: Value,
    options: Option<Table>,
) -> Result<std::result::Result<(), SocketError>> {
    let (address, options) = match host.strip_prefix("unix:") {
        Some(path) => (
            Address::Unix(path.to_owned()),
            port.as_table().cloned().or(options),
        ),
        None => {
            let number = lua.coerce_integer(port.clone())?;
            match number.and_then(|port| u16::try_from(port).ok()) {
                Some(port) => (Address::Host(host, port), options),
                None => return Ok(Err(format!("bad port number: {}", port.to_string()?))),
            }
        }
    };
    let (mut name, mut pool_size, mut backlog) = (None, None, None);
    if let Some(options) = options {
        name = options.get::<Option<String>>("pool")?;
        pool_size = options.get::<Option<usize>>("pool_size")?;
        backlog = options.get::<Option<usize>>("backlog")?;
    }
    let name = name.unwrap_or_else(|| match &address {
        Address::Host(host, port) => format!("{host}:{port}"),
        Address::Unix(path) => format!("unix:{path}"),
    });
    let target = Target {
        address,
        pool: name,
        pool_size,
    };
    socket.close();
    let connecting = async {
        let size = pool_size.unwrap_or(pool::SIZE);
        let slot = match backlog {
            Some(backlog) => Some(pool::slot(lua, &target.pool, size, backlog).await?),
            None => None,
        };
        let (stream, reused) = match pool::take(lua, &target.pool).await {
            Some((stream, reused)) => (stream, reused + 1),
            None => (Stream::Plain(open(lua, &target.address).await?), 0),
        };
        Ok((slot, stream, reused))
    };
    let connected = timeout(socket.timeouts.get().connect, connecting).await;
    let (slot, stream, reused) = match connected.unwrap_or_else(|_| Err("timeout".to_owned())) {
        Ok(connected) => connected,
        Err(error) => return Ok(Err(error)),
    };
    socket.slot.replace(slot);
    socket.stream.replace(Some(stream));
    socket.reused.set(reused);
    socket.target.replace(Some(target));
    Ok(Ok(()))
}

async fn open(lua: &Lua, address: &Address) -> std::result::Result<Transport, SocketError> {
    let connected = match address {
        Address::Unix(path) => connect_unix(path).await.map(Transport::Right),
        Address::Host(host, port) => {
            let addresses = names::resolve(lua, host, *port).await?;
            let host = Host {
                name: host,
                egress: Egress::Any,
            };
            connect_resolved(host, *port, &addresses)
                .await
                .map(Transport::Left)
        }
    };
    connected.map_err(|error| error_text(&error))
}

/// Performs the TLS handshake. A pooled connection may already use TLS. It is reused if its server name, verification
/// and client certificate satisfy this call, and is otherwise replaced by a new connection.
pub(super) async fn handshake(
    lua: &Lua,
    socket: &TcpSocket,
    name: Option<String>,
    switch: Option<bool>,
) -> std::result::Result<(), SocketError> {
    let verify = switch != Some(false);
    if !socket.buffer.borrow().is_empty() {
        return Err("unread data in buffer".to_owned());
    }
    let target = socket.target.borrow().clone();
    let (Some(target), Some(stream)) = (target, socket.stream.take()) else {
        return Err("closed".to_owned());
    };
    let host = match &target.address {
        Address::Host(host, _) => host.clone(),
        Address::Unix(_) => "localhost".to_owned(),
    };
    let certificate = socket.client_certificate.borrow().clone();
    let peer = Peer {
        name: name.unwrap_or(host),
        verified: verify,
        generation: TrustGeneration::current(),
        client_certificate: certificate.as_ref().map(|key| key.cert.clone()),
    };
    let handshaking = async {
        let transport = match stream {
            Stream::Plain(transport) => transport,
            Stream::Tls(stream, known) => {
                let fits = known.name == peer.name
                    && (known.verified || !verify)
                    && known.client_certificate == peer.client_certificate;
                if fits {
                    return Ok(Stream::Tls(stream, known));
                }
                socket.reused.set(0);
                open(lua, &target.address).await?
            }
        };
        let mut client = TlsClient::of_node(verify);
        if let Some(certificate) = certificate.clone() {
            client = client.identified_by(certificate);
        }
        let connected = client.handshake(transport, &peer.name).await;
        let stream = connected.map_err(|error| tls::error_text(&error, switch))?;
        Ok(Stream::Tls(Box::new(stream), peer.clone()))
    };
    let handshake_result = timeout(socket.timeouts.get().connect, handshaking).await;
    let handshake_result = handshake_result.unwrap_or_else(|_| Err("timeout".to_owned()));
    // On failure, closing the socket also releases its slot in a pool with a connection limit.
    let stream = handshake_result.inspect_err(|_| _ = socket.close())?;
    socket.stream.replace(Some(stream));
    Ok(())
}
