//! A connection over TCP or a unix socket, with or without TLS.

use mlua::Value;
use rustls_pki_types::CertificateDer;
use socket2::{SockRef, TcpKeepalive};
use std::{
    io,
    mem::MaybeUninit,
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::{
    io::{AsyncRead, ReadBuf},
    net::{TcpStream, UnixStream},
};
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;
use troop_client::TrustGeneration;

/// The error message that a failed socket operation returns to the script.
pub(super) type SocketError = String;

/// The maximum number of bytes per read from a connection, which is the size of a TLS record.
const READ_BYTES: usize = 16 * 1024;

pub(super) type Transport = Either<TcpStream, UnixStream>;

pub(super) enum Stream {
    Plain(Transport),
    Tls(Box<TlsStream<Transport>>, Peer),
}

/// The parameters of an established TLS connection: the server name, whether and against which CAs it was verified, and
/// the client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Peer {
    pub name: String,
    pub verified: bool,
    pub generation: TrustGeneration,
    pub client_certificate: Option<Vec<CertificateDer<'static>>>,
}

impl Stream {
    /// Returns whether the server was verified against trusted CAs that have since been replaced.
    pub fn has_outdated_trust(&self) -> bool {
        matches!(self, Stream::Tls(_, peer) if peer.verified && !peer.generation.is_current())
    }

    /// Returns whether the name `host` now has only other addresses than this connection's.
    pub fn has_moved(&self, host: &str) -> bool {
        matches!(self.transport(), Transport::Left(stream) if troop_client::has_moved(host, || stream.peer_addr().ok()))
    }

    fn transport(&self) -> &Transport {
        match self {
            Stream::Plain(transport) => transport,
            Stream::Tls(stream, _) => stream.get_ref().0,
        }
    }

    pub fn set_option(&self, name: &str, value: &Value) -> Result<(), SocketError> {
        let flag = !matches!(value, Value::Nil | Value::Boolean(false)) && value.as_usize() != Some(0);
        let socket = match self.transport() {
            Transport::Left(stream) => SockRef::from(stream),
            Transport::Right(stream) => SockRef::from(stream),
        };
        let number = value
            .as_usize()
            .ok_or_else(|| format!("bad value for option {name}"));
        let set = match name {
            "keepalive" if flag => socket.set_tcp_keepalive(&TcpKeepalive::new()),
            "keepalive" => socket.set_keepalive(false),
            "reuseaddr" => socket.set_reuse_address(flag),
            "tcp-nodelay" => socket.set_tcp_nodelay(flag),
            "sndbuf" => socket.set_send_buffer_size(number?),
            "rcvbuf" => socket.set_recv_buffer_size(number?),
            _ => return Err(format!("unsupported option {name}")),
        };
        set.map_err(|error| error_text(&error))
    }

    /// Reads up to [`READ_BYTES`] of available data and passes it to `take`. A result of 0 bytes means that the
    /// connection is closed.
    pub fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        take: impl FnOnce(&[u8]),
    ) -> Poll<io::Result<usize>> {
        let mut bytes = [MaybeUninit::uninit(); READ_BYTES];
        let mut buffer = ReadBuf::uninit(&mut bytes);
        ready!(Pin::new(self).poll_read(cx, &mut buffer))?;
        take(buffer.filled());
        Poll::Ready(Ok(buffer.filled().len()))
    }
}

/// Converts an I/O error to the message that nginx uses for it, because scripts compare these strings.
pub(super) fn error_text(error: &io::Error) -> SocketError {
    match error.kind() {
        io::ErrorKind::TimedOut => "timeout".to_owned(),
        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        io::ErrorKind::ConnectionReset => "connection reset by peer".to_owned(),
        io::ErrorKind::BrokenPipe => "broken pipe".to_owned(),
        io::ErrorKind::NotFound => "no such file or directory".to_owned(),
        io::ErrorKind::HostUnreachable => "no route to host".to_owned(),
        io::ErrorKind::NetworkUnreachable => "network is unreachable".to_owned(),
        // The server closed a TLS connection without sending `close_notify`.
        io::ErrorKind::UnexpectedEof => "closed".to_owned(),
        _ => error.to_string(),
    }
}

troop_runtime::forward_io!(Stream: Plain, Tls);
