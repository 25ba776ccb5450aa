//! Bridges WebSockets over HTTP/2 (RFC 8441) to upstreams that support only the HTTP/1.1 upgrade.
//!
//! The client's `CONNECT` becomes a `GET` with upgrade headers, so the router, the plugins and the upstream see an
//! ordinary WebSocket request. If the upstream accepts, the client gets a 200 and the stream becomes a tunnel.

use crate::{
    downstream::{
        http2::{flow_control::poll_room, uploads::Upload},
        multiplexed::ConnectionHold,
        tunnel,
    },
    proxy::client::{Client, Tunnel},
};
use bytes::Bytes;
use h2::{Reason, SendStream, ext::Protocol};
use http::{Method, request::Parts};
use std::{
    io,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use troop_http::ClientRequest;
use troop_runtime::PlainTcp;

/// The `Sec-WebSocket-Key` (16 bytes in base64) that is sent to upstreams, which expect a key although HTTP/2 clients
/// send none. A constant is safe, because the key only protects against caches that mistake a WebSocket for a page, and
/// there is no cache between the gateway and an upstream. `Sec-WebSocket-Accept` is not checked, because the response
/// status gives the same information.
const WEBSOCKET_KEY: &[u8] = b"dHJvb3AgYnJpZGdlIDAwMQ==";

pub(super) fn is_requested(parts: &Parts) -> bool {
    let protocol = || parts.extensions.get::<Protocol>().map(Protocol::as_str);
    parts.method == Method::CONNECT && protocol() == Some("websocket")
}

pub(super) fn make_http1_upgrade(head: &mut ClientRequest) {
    head.method = Method::GET;
    head.headers.set(b"connection", b"upgrade");
    head.headers.set(b"upgrade", b"websocket");
    head.headers.set(b"sec-websocket-key", WEBSOCKET_KEY);
}

/// Spawns a task that runs the tunnel. `hold` keeps the connection from counting as idle until the tunnel ends.
pub(super) fn open(
    client: Rc<Client>,
    tunnel: Tunnel,
    (sender, receiver): (SendStream<Bytes>, Upload),
    hold: ConnectionHold,
) {
    let stream = ByteStream {
        sender,
        receiver,
        unread: Bytes::new(),
    };
    tokio::task::spawn_local(async move {
        tunnel::run(client, stream, Bytes::new(), tunnel).await;
        drop(hold);
    });
}

/// Wraps both directions of an HTTP/2 stream so that it can be used like a socket.
struct ByteStream {
    sender: SendStream<Bytes>,
    receiver: Upload,
    unread: Bytes,
}

impl PlainTcp for ByteStream {}

impl AsyncRead for ByteStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            match ready!(self.receiver.poll_data(cx)) {
                Ok(Some(data)) => self.unread = data,
                Ok(None) => {}
                // Browsers close a WebSocket by resetting the stream with one of these codes (RFC 8441 §5).
                Err(error) if matches!(error.reason(), Some(Reason::NO_ERROR | Reason::CANCEL)) => {}
                Err(error) => return Poll::Ready(Err(io::Error::other(error))),
            }
        }
        let count = self.unread.len().min(buf.remaining());
        buf.put_slice(&self.unread.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ByteStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.sender.reserve_capacity(bytes.len().max(1));
        let room = ready!(poll_room(&mut self.sender, cx)).ok_or(io::ErrorKind::BrokenPipe)?;
        let count = room.min(bytes.len());
        let sent = self
            .sender
            .send_data(Bytes::copy_from_slice(&bytes[..count]), false);
        Poll::Ready(sent.map(|()| count).map_err(io::Error::other))
    }

    /// Does nothing, because the connection's task writes to the socket and flushes it.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(
            self.sender
                .send_data(Bytes::new(), true)
                .map_err(io::Error::other),
        )
    }
}
