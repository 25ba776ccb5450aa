//! Opens connections to backends, with or without TLS.

use crate::upstream::{
    context::UpstreamContext,
    http1::{connection::UpstreamConnection, send::UpstreamError},
    io::UpstreamIo,
    picker::Picker,
    pool::ConnectionKey,
};
use socket2::{SockRef, TcpKeepalive};
use std::{io, net::SocketAddr, time::Duration};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use troop_backends::{NamedBackend, verification::tls_server_name};
use troop_compiled::Service;
use troop_http::ConnectionState;

/// What an attempt needs to open a connection to the backend that it has picked.
#[derive(Clone, Copy)]
pub(crate) struct Dial<'a> {
    pub service: &'a Service,
    pub picker: &'a Picker<'a>,
    pub context: &'a UpstreamContext<'a>,
    /// The number of the request's attempts that have failed.
    pub failures: usize,
}

impl Dial<'_> {
    pub async fn http1(self, key: &ConnectionKey) -> Result<Box<UpstreamConnection>, UpstreamError> {
        Ok(Box::new(UpstreamConnection::new(self.stream(key, None).await?)))
    }

    /// Opens a connection, and offers `protocol` through ALPN if it uses TLS.
    pub async fn stream(
        self,
        key: &ConnectionKey,
        protocol: Option<&[u8]>,
    ) -> Result<UpstreamIo, UpstreamError> {
        let stream = self.tcp(key.address).await?;
        self.secure(stream, key, protocol).await
    }

    pub async fn tcp(self, address: SocketAddr) -> Result<TcpStream, UpstreamError> {
        let connecting = async {
            let Some((name, upstream)) = self.picker.last_name() else {
                return connect_kept_alive(address).await;
            };
            let backend = NamedBackend {
                name: &name,
                address,
                upstream,
            };
            let is_retried = self.failures < self.service.retries as usize;
            // The future is boxed, so that connections to plain addresses do not reserve its memory.
            Box::pin(backend.connect(
                &self.context.resolver.connector,
                is_retried,
                connect_kept_alive(address),
            ))
            .await
        };
        let timer = self.context.timer;
        timer.wait(ConnectionState::Exchange, self.service.timeouts.connect);
        in_time(timer.until_deadline(connecting).await)
    }

    /// Performs the TLS handshake, if `key` asks for one, and first opens the tunnel that it needs.
    pub async fn secure(
        self,
        mut stream: TcpStream,
        key: &ConnectionKey,
        protocol: Option<&[u8]>,
    ) -> Result<UpstreamIo, UpstreamError> {
        let Some(tls) = &key.tls else {
            return Ok(UpstreamIo::Plain(stream));
        };
        let (connector, timer) = (TlsConnector::from(tls.config(protocol)), self.context.timer);
        let name = tls_server_name(&tls.name, tls.upstream_tls.verifies(), key.address.ip());
        let name = name.map_err(UpstreamError::Connect)?;
        if let Some(tunnel) = &tls.tunnel {
            timer.extend(self.service.timeouts.connect);
            in_time(
                timer
                    .until_deadline(tunnel.proxy.tunnel(&mut stream, &tunnel.authority))
                    .await,
            )?;
        }
        timer.extend(self.service.timeouts.connect);
        let stream = in_time(timer.until_deadline(connector.connect(name, stream)).await)?;
        Ok(UpstreamIo::Tls(Box::new(stream)))
    }
}

async fn connect_kept_alive(address: SocketAddr) -> io::Result<TcpStream> {
    troop_client::connect_address(address)
        .await
        .inspect(set_tcp_keepalive)
}

/// Enables TCP keepalive, so that the kernel detects a dead backend although gRPC calls, WebSockets and TCP sessions
/// may be idle indefinitely. It also keeps firewalls and load balancers from dropping idle connections after a few
/// minutes. HTTP/2 PINGs are no alternative, because gRPC servers close the connection of a client that sends more than
/// one in five minutes.
fn set_tcp_keepalive(stream: &TcpStream) {
    let keepalive = TcpKeepalive::new()
        .with_time(Duration::from_secs(60))
        .with_interval(Duration::from_secs(10))
        .with_retries(3);
    // An error is ignored. Without keepalive, a dead backend is only detected later.
    let _ = SockRef::from(stream).set_tcp_keepalive(&keepalive);
}

fn in_time<T>(connected: Option<io::Result<T>>) -> Result<T, UpstreamError> {
    let connected = connected.ok_or(UpstreamError::TimedOut)?;
    connected.map_err(|error| match (error.kind(), error.raw_os_error()) {
        // The attempt has given way to a better address.
        (io::ErrorKind::TimedOut, None) => UpstreamError::TimedOut,
        _ => UpstreamError::Connect(error),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn quiet_connections_to_backends_are_kept_alive() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let stream = connect_kept_alive(listener.local_addr().expect("an address")).await;
        let stream = stream.expect("a connection");
        assert!(SockRef::from(&stream).keepalive().expect("a socket"));
    }
}
