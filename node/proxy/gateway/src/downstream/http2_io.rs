//! The socket below the HTTP/2 codec. Windows say how much a client is willing to receive; whether it reads
//! shows only here.
//!
//! A client that does not read holds the buffers of all its streams, and the kernel's. So the rate is
//! measured as over HTTP/1.1 ([`MinRate`](crate::proxy::min_rate::MinRate)), and a stalled connection is
//! reset. The limit for heads in the codec's SETTINGS is replaced by the one that holds.

use crate::{
    downstream::client_io::ClientIo,
    proxy::{client::Client, flush_tracker::FlushTracker},
};
use bytes::{Buf, Bytes};
use std::{
    io::{self, IoSlice},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(crate) struct Http2Io {
    stream: ClientIo,
    client: Rc<Client>,
    flushed: Rc<FlushTracker>,
    /// What is left to write of the first bytes; empty before the codec has written any, `None` afterwards.
    first_bytes: Option<Bytes>,
}

impl Http2Io {
    pub fn new(stream: ClientIo, client: Rc<Client>, flushed: Rc<FlushTracker>) -> Self {
        Http2Io {
            stream,
            client,
            flushed,
            first_bytes: Some(Bytes::new()),
        }
    }

    fn poll_write_bytes(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let Some(first_bytes) = &mut self.first_bytes else {
            return Pin::new(&mut self.stream).poll_write(cx, bytes);
        };
        if first_bytes.is_empty() {
            let head_max_bytes = self.client.worker.options.limits.head_max_bytes;
            *first_bytes = with_head_limit(bytes, u32::try_from(head_max_bytes).unwrap_or(u32::MAX));
        }
        let count = ready!(Pin::new(&mut self.stream).poll_write(cx, first_bytes))?;
        first_bytes.advance(count);
        if first_bytes.is_empty() {
            self.first_bytes = None;
        }
        Poll::Ready(Ok(count))
    }

    fn record_write(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.flushed.record_write(written.is_pending());
        match &written {
            Poll::Pending => self.client.write_blocked(),
            Poll::Ready(Ok(count)) => self.client.record_write(*count),
            Poll::Ready(Err(_)) => {}
        }
        written
    }
}

impl AsyncRead for Http2Io {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Http2Io {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = this.poll_write_bytes(cx, bytes);
        this.record_write(written)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.first_bytes.is_some() {
            let first = buffers.iter().find(|buffer| !buffer.is_empty());
            return Pin::new(this).poll_write(cx, first.map_or(&[][..], |buffer| &**buffer));
        }
        let written = Pin::new(&mut this.stream).poll_write_vectored(cx, buffers);
        this.record_write(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    /// The codec flushes when it has written all it has; TLS may keep records back until then.
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let flushed = Pin::new(&mut this.stream).poll_flush(cx);
        this.flushed.record_write(flushed.is_pending());
        match &flushed {
            Poll::Pending => this.client.write_blocked(),
            // The rate is measured anew: a fast download must not make up for a later stall.
            Poll::Ready(_) => this.client.all_written(),
        }
        flushed
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}

impl Drop for Http2Io {
    fn drop(&mut self) {
        if self.client.timer.is_stalled() {
            self.stream.reset_on_drop();
        }
    }
}

/// `bytes` begin with the codec's SETTINGS. They announce the largest head that the codec reads, which is more than a
/// request may have.
fn with_head_limit(bytes: &[u8], head_max_bytes: u32) -> Bytes {
    // RFC 9113 §4.1 and §6.5.1: length, type, flags and stream; then pairs of an identifier and a value.
    const FRAME_HEAD_BYTES: usize = 9;
    const SETTING_BYTES: usize = 6;
    const SETTINGS: u8 = 4;
    const MAX_HEADER_LIST_SIZE: [u8; 2] = [0, 6];
    let mut changed = bytes.to_vec();
    if let [0, high, low, SETTINGS, ..] = *bytes {
        let end = FRAME_HEAD_BYTES + usize::from(u16::from_be_bytes([high, low]));
        let settings = changed.get_mut(FRAME_HEAD_BYTES..end).unwrap_or_default();
        for setting in settings.chunks_exact_mut(SETTING_BYTES) {
            if setting.starts_with(&MAX_HEADER_LIST_SIZE) {
                setting[MAX_HEADER_LIST_SIZE.len()..].copy_from_slice(&head_max_bytes.to_be_bytes());
            }
        }
    }
    changed.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_limit_for_heads_is_replaced() {
        let frame = |limit: u8| {
            let head = [0, 0, 12, 4, 0, 0, 0, 0, 0];
            let settings = [0, 3, 0, 0, 0, 128, 0, 6, 0, 0, 0, limit];
            // Something else follows.
            [&head[..], &settings, &[0, 6, 0, 0, 0, 7]].concat()
        };
        assert_eq!(with_head_limit(&frame(200), 50), frame(50));
        for other in [
            &[][..],
            &[0, 0, 12, 4],
            &[0, 0, 6, 8, 0, 0, 0, 0, 0, 0, 6, 0, 0, 0, 1],
        ] {
            assert_eq!(with_head_limit(other, 50), other);
        }
    }
}
