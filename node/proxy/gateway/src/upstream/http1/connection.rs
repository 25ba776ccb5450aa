//! One HTTP/1.1 connection to a backend, with its read and write buffers.
//!
//! A busy connection keeps its buffers. A connection that waits in the middle of a body (an event stream) or is rarely
//! used (long polling) releases them.

use crate::upstream::{
    io::UpstreamIo,
    large_reads::{LARGE_READ_BYTES, LargeReads},
};
use bytes::{Buf, Bytes, BytesMut};
use std::{
    cell::RefCell,
    future::Future,
    io,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};
use tokio::{
    io::{AsyncReadExt, AsyncWrite},
    net::TcpStream,
};
use troop_http::MemorySource;
use troop_runtime::{PlainTcp as _, splice};

/// The initial size of the read buffer, which fits the head and most bodies in one read. With 8 KiB, responses of 10
/// KiB took a third more CPU time than in nginx.
const READ_BUFFER_MIN_BYTES: usize = 16 * 1024;

/// The size of the read buffer after a read has filled it. It grows further only with [`LargeReads`].
const READ_BUFFER_MAX_BYTES: usize = 64 * 1024;

/// Request bodies up to this size are copied after the head, so that both are sent in one system call.
const INLINE_MAX_BYTES: usize = 16 * 1024;

/// The initial size of the write buffer, which fits most request heads.
const WRITE_BUFFER_MIN_BYTES: usize = 1024;

/// A connection with at least this much time between two responses releases its buffers while idle. At that rate,
/// allocating them again costs nothing significant.
const SELDOM_MS: u64 = 1_000;

/// The maximum number of spare read buffers per worker. A connection usually returns its buffer before the next
/// connection takes one.
const SPARE_MAX: usize = 8;

thread_local! {
    static SPARE: RefCell<Vec<BytesMut>> = const { RefCell::new(Vec::new()) };
}

/// How thoroughly an idle connection is checked before it is reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LivenessCheck {
    /// Checks only what the reactor already knows. This suffices for a request that can be resent on another
    /// connection.
    Quick,
    /// Also asks the kernel with a system call, and skips connections that may be about to close. This is used for a
    /// request that cannot be resent.
    Thorough,
}

pub(crate) struct UpstreamConnection {
    stream: UpstreamIo,
    /// The bytes that have been received but not yet consumed.
    pub read_buffer: BytesMut,
    read_size: usize,
    large_reads: Option<Box<LargeReads>>,
    write_buffer: Vec<u8>,
    written: usize,
    /// A large piece of the body, which is sent after `write_buffer` without being copied.
    large_chunk: Bytes,
    /// The bytes that are sent after `large_chunk`, which are the CRLF that ends a chunk, or nothing.
    large_chunk_end: &'static [u8],
    /// Requests sent so far, including the current one.
    pub requests: u64,
    /// Whether a byte of the current request was handed to the kernel.
    pub request_sent: bool,
    /// Whether some queued data has not been written to the socket yet.
    has_unsent: bool,
    /// The time at which the connection's last response ended.
    used_ms: u64,
}

impl UpstreamConnection {
    pub fn new(stream: UpstreamIo) -> Self {
        UpstreamConnection {
            stream,
            read_buffer: BytesMut::new(),
            read_size: READ_BUFFER_MIN_BYTES,
            large_reads: None,
            write_buffer: Vec::new(),
            written: 0,
            large_chunk: Bytes::new(),
            large_chunk_end: b"",
            requests: 0,
            request_sent: false,
            has_unsent: false,
            used_ms: 0,
        }
    }

    /// Starts a new request. The caller writes its head into the returned buffer.
    pub fn begin_request(&mut self) -> &mut Vec<u8> {
        self.write_buffer.clear();
        self.write_buffer.reserve(WRITE_BUFFER_MIN_BYTES);
        self.written = 0;
        self.large_chunk = Bytes::new();
        self.large_chunk_end = b"";
        self.requests += 1;
        self.request_sent = false;
        &mut self.write_buffer
    }

    pub fn write_buffer(&mut self) -> &mut Vec<u8> {
        &mut self.write_buffer
    }

    /// Queues a part of a body. Everything queued before must have been sent.
    pub fn queue(&mut self, chunk: Bytes) {
        debug_assert!(
            self.large_chunk.is_empty(),
            "a piece is queued only behind a sent one"
        );
        if chunk.len() <= INLINE_MAX_BYTES {
            self.write_buffer.extend_from_slice(&chunk);
        } else {
            self.large_chunk = chunk;
        }
    }

    /// Like [`queue`](Self::queue), but with chunked encoding. `write_size` writes the chunk's size line.
    pub fn queue_chunk(&mut self, chunk: Bytes, write_size: fn(&mut Vec<u8>, usize)) {
        write_size(&mut self.write_buffer, chunk.len());
        if chunk.len() <= INLINE_MAX_BYTES {
            self.write_buffer.extend_from_slice(&chunk);
            self.write_buffer.extend_from_slice(b"\r\n");
        } else {
            self.large_chunk = chunk;
            self.large_chunk_end = b"\r\n";
        }
    }

    /// Whether more of a body can be queued now.
    pub fn has_room(&self) -> bool {
        self.large_chunk.is_empty() && self.write_buffer.len() - self.written < INLINE_MAX_BYTES
    }

    /// Sends what is queued. Sets `has_progress` if the kernel accepted something.
    pub fn poll_send(&mut self, cx: &mut Context<'_>, has_progress: &mut bool) -> Poll<io::Result<()>> {
        self.has_unsent = true;
        ready!(self.poll_send_buffer(cx, has_progress))?;
        if !self.large_chunk.is_empty() {
            while !self.large_chunk.is_empty() {
                let count = ready!(Pin::new(&mut self.stream).poll_write(cx, &self.large_chunk))?;
                self.large_chunk.advance(nonzero(count)?);
                *has_progress = true;
            }
            self.write_buffer
                .extend_from_slice(std::mem::take(&mut self.large_chunk_end));
            ready!(self.poll_send_buffer(cx, has_progress))?;
        }
        // The TLS layer buffers records until it is flushed. On a plain socket, the flush does nothing.
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        self.has_unsent = false;
        Poll::Ready(Ok(()))
    }

    /// Whether all queued data has been written to the socket.
    pub fn is_all_sent(&self) -> bool {
        !self.has_unsent
    }

    #[inline(always)]
    fn poll_send_buffer(&mut self, cx: &mut Context<'_>, has_progress: &mut bool) -> Poll<io::Result<()>> {
        while self.written < self.write_buffer.len() {
            let count =
                ready!(Pin::new(&mut self.stream).poll_write(cx, &self.write_buffer[self.written..]))?;
            self.written += nonzero(count)?;
            self.request_sent = true;
            *has_progress = true;
        }
        self.write_buffer.clear();
        self.written = 0;
        Poll::Ready(Ok(()))
    }

    /// Reads more data into the read buffer. Returns the number of bytes read, which is 0 at the end of the stream.
    #[inline(always)]
    pub fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if self.read_buffer.capacity() == 0 {
            return self.poll_fill_or_release(cx);
        }
        self.poll_read(cx)
    }

    /// Like [`poll_fill`](Self::poll_fill), but releases empty buffers while it waits for data.
    #[inline(never)]
    pub fn poll_fill_or_release(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        // A buffer that was consumed up to its last byte also has no capacity, so first try to reclaim its allocation.
        if self.read_buffer.capacity() == 0 && !self.read_buffer.try_reclaim(self.read_size) {
            let spare = SPARE.try_with(|spare| spare.borrow_mut().pop());
            self.read_buffer = spare.ok().flatten().unwrap_or_default();
        }
        let read = self.poll_read(cx);
        if read.is_pending() {
            self.release_empty_buffers();
        }
        read
    }

    fn release_empty_buffers(&mut self) {
        if self.write_buffer.is_empty() {
            self.write_buffer = Vec::new();
        }
        if self.read_buffer.is_empty() && self.large_reads.take().is_some() {
            // A large buffer is freed instead of pooled, because the next connection would hold it without being
            // charged to the memory budget.
            (self.read_buffer, self.read_size) = (BytesMut::new(), READ_BUFFER_MAX_BYTES);
        } else if self.read_buffer.is_empty() {
            let buffer = std::mem::take(&mut self.read_buffer);
            // The pool is already destroyed when the thread exits. The buffer is then simply dropped.
            let _ = SPARE.try_with(|spare| {
                let mut spare = spare.borrow_mut();
                if spare.len() < SPARE_MAX {
                    spare.push(buffer);
                }
            });
        }
    }

    #[inline(always)]
    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        self.read_buffer.reserve(self.read_size);
        let room = self.read_buffer.capacity() - self.read_buffer.len();
        let read = pin!(self.stream.read_buf(&mut self.read_buffer));
        let count = ready!(read.poll(cx))?;
        if count == room {
            self.read_size = self.read_size.max(READ_BUFFER_MAX_BYTES);
        }
        Poll::Ready(Ok(count))
    }

    /// Switches to larger reads if the last read returned much body data (`count` bytes) and the memory budget has
    /// room.
    #[inline]
    pub fn grow_reads(&mut self, count: usize, memory: &dyn MemorySource) {
        if count > READ_BUFFER_MAX_BYTES / 2 && self.large_reads.is_none() {
            self.large_reads = LargeReads::request(memory);
            if self.large_reads.is_some() {
                self.read_size = LARGE_READ_BYTES;
            }
        }
    }

    /// Splices up to `max_bytes` of the available data straight to `client`, and returns how many bytes the client
    /// accepted. Bytes that it did not accept are left in the read buffer. Returns `None` if the caller has to use a
    /// normal read instead.
    pub fn splice_to(
        &mut self,
        client: &TcpStream,
        max_bytes: usize,
        cx: &mut Context<'_>,
    ) -> io::Result<Option<usize>> {
        match self.stream.plain_tcp().filter(|_| self.read_buffer.is_empty()) {
            Some(stream) => splice(
                (stream, client),
                max_bytes.min(self.read_size.max(READ_BUFFER_MAX_BYTES)),
                &mut self.read_buffer,
                cx,
            ),
            None => Ok(None),
        }
    }

    /// Whether the backend has closed this idle connection or sent unsolicited data. A quick check asks only the
    /// reactor, which is free, and a thorough check also asks the kernel.
    pub fn is_closed(&mut self, check: LivenessCheck, cx: &mut Context<'_>) -> bool {
        let has_input = match &self.stream {
            UpstreamIo::Plain(stream) => !is_quiet(&stream.try_read(&mut [0])),
            UpstreamIo::Tls(_) => self.poll_fill(cx).is_ready(),
        };
        !self.read_buffer.is_empty()
            || has_input
            || (check == LivenessCheck::Thorough && self.stream.has_event())
    }

    /// Releases the large buffers of a connection that becomes idle, and all of its buffers if the connection is rarely
    /// used.
    #[inline]
    pub fn shrink(&mut self, now_ms: u64) {
        if now_ms >= std::mem::replace(&mut self.used_ms, now_ms) + SELDOM_MS {
            self.release_empty_buffers();
        }
        self.read_size = READ_BUFFER_MIN_BYTES;
        if self.large_reads.take().is_some() || self.read_buffer.capacity() > READ_BUFFER_MIN_BYTES {
            self.read_buffer = BytesMut::new();
        }
        if self.write_buffer.capacity() > INLINE_MAX_BYTES {
            self.write_buffer = Vec::new();
        }
    }

    /// Returns the stream and the bytes already received, for use after a protocol upgrade.
    pub fn into_parts(self) -> (UpstreamIo, Bytes) {
        (self.stream, self.read_buffer.freeze())
    }
}

fn is_quiet(read: &io::Result<usize>) -> bool {
    matches!(read, Err(error) if error.kind() == io::ErrorKind::WouldBlock)
}

fn nonzero(count: usize) -> io::Result<usize> {
    if count == 0 {
        Err(io::ErrorKind::WriteZero.into())
    } else {
        Ok(count)
    }
}
