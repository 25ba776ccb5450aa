//! The socket under the HTTP/2 codec. Flow-control windows do not show whether a client actually reads, and a client
//! that does not read ties up the buffers of all its streams and of the kernel. So the send rate is measured here as
//! for HTTP/1.1 (`MinRate`), and a stalled connection is reset. The codec
//! flushes each response separately, so small writes are batched until [`Http2Io::poll_send`]. The header size limit in
//! the codec's SETTINGS frame is replaced with the configured limit.

use crate::{
    downstream::{
        client_io::ClientIo,
        http2::{
            targets::TargetFilter,
            unfinished_head::{self, UnfinishedHead},
        },
    },
    proxy::client::{Client, flush_tracker::FlushTracker},
};
use bytes::{Buf, Bytes, BytesMut};
use http::Uri;
use std::{
    cell::{Cell, RefCell},
    io::{self, IoSlice},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The maximum size of a batch of small writes, equal to two TLS records. Copying this much costs about as much as one
/// system call.
const GATHERED_MAX_BYTES: usize = 32 << 10;
/// Writes above this size are not batched. They are parts of large bodies and fill their packets anyway.
const SMALL_WRITE_MAX_BYTES: usize = 12 << 10;

thread_local! {
    /// The worker's spare batch buffer. One buffer is enough for all connections, as long as their sockets accept each
    /// batch at once.
    static SPARE: Cell<Option<BytesMut>> = const { Cell::new(None) };
}

/// A shared handle to the socket. The codec holds one clone, and the task that polls the codec holds another.
#[derive(Clone)]
pub(crate) struct Http2Io(Rc<RefCell<Http2Socket>>);

struct Http2Socket {
    stream: ClientIo,
    targets: TargetFilter,
    unfinished_head: Option<Box<UnfinishedHead>>,
    client: Rc<Client>,
    flushed: Rc<FlushTracker>,
    /// The batched bytes that were reported to the codec as written but have not reached the socket yet.
    gathered: BytesMut,
    /// Whether bytes have been batched since the last complete flush.
    needs_flush: bool,
    has_written: bool,
    last_read_ms: u64,
    /// The number of bytes that the codec has read.
    read_bytes: usize,
    written_bytes: Cell<u64>,
}

impl Http2Io {
    pub fn new(stream: ClientIo, client: Rc<Client>, flushed: Rc<FlushTracker>) -> Self {
        Http2Io(Rc::new(RefCell::new(Http2Socket {
            stream,
            targets: TargetFilter::new(),
            unfinished_head: None,
            last_read_ms: client.timer.now_ms(),
            client,
            flushed,
            gathered: BytesMut::new(),
            needs_flush: false,
            has_written: false,
            read_bytes: 0,
            written_bytes: Cell::new(0),
        })))
    }

    /// See [`TargetFilter::replaced_target`].
    #[inline]
    pub fn replaced_target(&self, uri: &Uri) -> Option<String> {
        self.0.borrow_mut().targets.replaced_target(uri)
    }

    /// Returns the time of the last read from the client, on the clock of the connection's timer.
    pub fn last_read_ms(&self) -> u64 {
        self.0.borrow().last_read_ms
    }

    /// Returns how many bytes the codec has read.
    pub fn read_bytes(&self) -> usize {
        self.0.borrow().read_bytes
    }

    /// Returns how many bytes the socket has accepted.
    pub fn written_bytes(&self) -> u64 {
        self.0.borrow().written_bytes.get()
    }

    pub fn is_blocked(&self) -> bool {
        self.0.borrow().flushed.is_blocked()
    }

    /// Returns the socket, unless the codec still exists.
    pub fn into_stream(self) -> Option<ClientIo> {
        Some(Rc::into_inner(self.0)?.into_inner().stream)
    }

    /// Writes and flushes the batched bytes. Call this after each poll of the codec.
    pub fn poll_send(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut socket = self.0.borrow_mut();
        if socket.needs_flush {
            ready!(socket.poll_write_gathered(cx))?;
            ready!(socket.poll_flush(cx))?;
            socket.needs_flush = false;
            // An idle connection keeps no buffer.
            SPARE.set(Some(std::mem::take(&mut socket.gathered)));
        }
        Poll::Ready(Ok(()))
    }
}

impl Http2Socket {
    fn poll_write(&mut self, cx: &mut Context<'_>, buffers: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        if !self.has_written
            && let Some(first) = buffers.iter().find(|buffer| !buffer.is_empty())
        {
            self.has_written = true;
            let head_max_bytes = self.client.worker.options.limits.head_max_bytes;
            self.gather(&with_head_limit(
                first,
                u32::try_from(head_max_bytes).unwrap_or(u32::MAX),
            ));
            return Poll::Ready(Ok(first.len()));
        }
        let length: usize = buffers.iter().map(|buffer| buffer.len()).sum();
        let is_small = length <= SMALL_WRITE_MAX_BYTES;
        if !is_small || self.gathered.len() + length > GATHERED_MAX_BYTES {
            ready!(self.poll_write_gathered(cx))?;
        }
        if is_small {
            buffers.iter().for_each(|buffer| self.gather(buffer));
            return Poll::Ready(Ok(length));
        }
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, buffers);
        self.record_write(written)
    }

    fn gather(&mut self, bytes: &[u8]) {
        if !self.needs_flush {
            self.gathered = SPARE.take().unwrap_or_default();
        }
        if self.gathered.is_empty() {
            self.gathered.reserve(GATHERED_MAX_BYTES);
        }
        self.gathered.extend_from_slice(bytes);
        self.needs_flush = true;
    }

    fn poll_write_gathered(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.gathered.is_empty() {
            let written = Pin::new(&mut self.stream).poll_write(cx, &self.gathered);
            match ready!(self.record_write(written))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.gathered.advance(count),
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Flushes the stream, because the TLS layer may buffer records until it is flushed.
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.flushed.record_write(flushed.is_pending());
        match &flushed {
            Poll::Pending => self.client.write_blocked(),
            // Restart the rate measurement, so that an earlier fast download cannot hide a later stall.
            Poll::Ready(_) => self.client.all_written(),
        }
        flushed
    }

    fn record_write(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.flushed.record_write(written.is_pending());
        match &written {
            Poll::Pending => self.client.write_blocked(),
            Poll::Ready(Ok(count)) => {
                self.written_bytes.update(|sum| sum + *count as u64);
                self.client.record_write(*count);
            }
            Poll::Ready(Err(_)) => {}
        }
        written
    }
}

impl AsyncRead for Http2Io {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let socket = &mut *self.0.borrow_mut();
        let Poll::Ready(read) = socket.targets.poll_read(&mut socket.stream, cx, buf) else {
            let partial = socket.targets.partial_head();
            if partial.is_some() || socket.unfinished_head.is_some() {
                unfinished_head::follow(&mut socket.unfinished_head, partial, &socket.client, cx)?;
            }
            return Poll::Pending;
        };
        // The codec passes only the unfilled part of its buffer.
        socket.read_bytes += buf.filled().len();
        socket.last_read_ms = socket.client.timer.now_ms();
        Poll::Ready(read)
    }
}

impl AsyncWrite for Http2Io {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0.borrow_mut().poll_write(cx, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut socket = self.0.borrow_mut();
        if socket.needs_flush {
            return Poll::Ready(Ok(()));
        }
        socket.poll_flush(cx)
    }

    /// Only flushes, because the socket is closed after the codec has ended, when the client has received everything.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_send(cx)
    }
}

/// Sets `MAX_HEADER_LIST_SIZE` to `head_max_bytes` in the SETTINGS frame at the start of `bytes`. The codec announces
/// the largest head that it can read, which is more than a request is allowed to have.
fn with_head_limit(bytes: &[u8], head_max_bytes: u32) -> Bytes {
    // A frame header holds the length, type, flags and stream id (RFC 9113 §4.1). The payload of SETTINGS consists of
    // pairs of an identifier and a value (§6.5.1).
    const FRAME_HEAD_BYTES: usize = 9;
    const SETTING_BYTES: usize = 6;
    const SETTINGS: u8 = 4;
    const MAX_HEADER_LIST_SIZE: [u8; 2] = [0, 6];
    let mut changed = bytes.to_vec();
    if let [0, high, low, SETTINGS, ..] = *bytes {
        let end = FRAME_HEAD_BYTES + usize::from(u16::from_be_bytes([high, low]));
        let settings = changed.get_mut(FRAME_HEAD_BYTES..end).unwrap_or_default();
        for setting in settings.as_chunks_mut::<SETTING_BYTES>().0 {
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
            // The bytes after the frame look like a setting, but must stay unchanged.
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
