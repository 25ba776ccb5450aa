//! The byte stream of a client, with or without TLS.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::server::TlsStream;
use troop_runtime::Socket;

pub(crate) enum ClientIo {
    Plain(Socket),
    /// Boxed: its buffers would make every plain connection as large.
    Tls(Box<TlsStream<Socket>>),
}

impl ClientIo {
    /// Resets the connection when the stream is dropped. After an orderly close the kernel keeps what was sent
    /// and not read, perhaps megabytes, until the client has read it or minutes have passed.
    pub fn reset_on_drop(&self) {
        match self {
            ClientIo::Plain(socket) => socket.reset_on_drop(),
            ClientIo::Tls(stream) => stream.get_ref().0.reset_on_drop(),
        }
    }

    /// Whether a read would find nothing, as far as that is known without one. If so, the task is woken when that
    /// changes.
    pub fn has_nothing_to_read(&self, cx: &mut Context<'_>) -> bool {
        match self {
            ClientIo::Plain(socket) => socket.poll_read_ready(cx).is_pending(),
            ClientIo::Tls(_) => false,
        }
    }
}

impl AsyncRead for ClientIo {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            ClientIo::Plain(socket) => Pin::new(socket).poll_read(cx, buf),
            ClientIo::Tls(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for ClientIo {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            ClientIo::Plain(socket) => Pin::new(socket).poll_write(cx, buf),
            ClientIo::Tls(stream) => Pin::new(stream).poll_write(cx, buf),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            ClientIo::Plain(socket) => Pin::new(socket).poll_write_vectored(cx, bufs),
            ClientIo::Tls(stream) => Pin::new(stream).poll_write_vectored(cx, bufs),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            ClientIo::Plain(socket) => Pin::new(socket).poll_flush(cx),
            ClientIo::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            ClientIo::Plain(socket) => Pin::new(socket).poll_shutdown(cx),
            ClientIo::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
