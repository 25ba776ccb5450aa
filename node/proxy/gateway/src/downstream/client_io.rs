//! The byte stream of a client, with or without TLS.

use std::task::Context;
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use troop_runtime::{PlainTcp, Socket};

pub(crate) enum ClientIo {
    Plain(Socket),
    /// The TLS stream is boxed, because its size would otherwise be added to every plain connection too.
    Tls(Box<TlsStream<Socket>>),
}

impl ClientIo {
    /// Makes the socket send a TCP reset when the stream is dropped. After an orderly close, the kernel would keep the
    /// undelivered data, perhaps megabytes, until the client has read it or minutes have passed.
    pub fn reset_on_drop(&self) {
        self.socket().reset_on_drop();
    }

    pub fn socket(&self) -> &Socket {
        match self {
            ClientIo::Plain(socket) => socket,
            ClientIo::Tls(stream) => stream.get_ref().0,
        }
    }

    /// Returns true if the socket is known to have no input, without making a read call. In that case the task is woken
    /// when input arrives.
    pub fn has_nothing_to_read(&self, cx: &mut Context<'_>) -> bool {
        match self {
            ClientIo::Plain(socket) => socket.poll_read_ready(cx).is_pending(),
            ClientIo::Tls(_) => false,
        }
    }
}

impl PlainTcp for ClientIo {
    fn plain_tcp(&self) -> Option<&TcpStream> {
        match self {
            ClientIo::Plain(socket) => socket.plain_tcp(),
            ClientIo::Tls(_) => None,
        }
    }
}

troop_runtime::forward_io!(ClientIo: Plain, Tls);
