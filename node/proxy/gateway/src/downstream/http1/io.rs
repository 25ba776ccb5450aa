//! The socket of an HTTP/1.1 connection, with its input and output buffers.

use crate::{
    downstream::{
        client_io::ClientIo,
        http1::buffers::{
            READ_BYTES, return_read_buffer, return_write_buffer, take_read_buffer, take_write_buffer,
        },
    },
    protections::admission::transfer_memory::TransferCharge,
    proxy::client::Client,
};
use bytes::BytesMut;
use std::{
    future::Future,
    io::{self, IoSlice},
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncReadExt, AsyncWrite};

/// The read size after a read has filled its whole buffer. The larger size saves system calls for large uploads.
const LARGE_READ_BYTES: usize = 64 * 1024;

/// The read size within a request body, as long as the client sends fast enough. Besides the system call, each read and
/// each write costs a TCP acknowledgement and may wake the other side.
const BODY_READ_BYTES: usize = 256 * 1024;

pub(super) struct Http1Io {
    pub stream: ClientIo,
    /// The bytes that have been read from the socket but not yet consumed.
    pub input: BytesMut,
    read_size: usize,
    /// Whether the previous `poll_fill` returned `Pending` to wait for input. If so, the next call will probably find
    /// data.
    awaits_input: bool,
    output: Vec<u8>,
    written: usize,
    /// Whether the previous flush is still waiting for the client to read.
    awaits_flush: bool,
}

impl Http1Io {
    pub fn new(stream: ClientIo) -> Self {
        Http1Io {
            stream,
            input: BytesMut::new(),
            read_size: READ_BYTES,
            awaits_input: false,
            output: Vec::new(),
            written: 0,
            awaits_flush: false,
        }
    }

    /// Reads more data into `input`. Returns the number of bytes read, which is 0 at the end of the stream.
    #[inline(always)]
    pub fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if self.input.is_empty() && !self.awaits_input && self.stream.has_nothing_to_read(cx) {
            self.awaits_input = true;
            self.release_input();
            return Poll::Pending;
        }
        self.poll_read(cx)
    }

    /// Reads from the socket. This function is not inlined, because two out of three calls of
    /// [`poll_fill`](Self::poll_fill) return without calling it.
    #[inline(never)]
    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        self.awaits_input = false;
        if self.input.is_empty() && self.read_size == READ_BYTES {
            if self.input.capacity() < READ_BYTES / 2 {
                self.input = take_read_buffer();
            }
        } else if self.input.is_empty() && !self.input.try_reclaim(self.read_size) {
            // Allocate a new buffer, because growing the old one would copy bytes that have already been consumed.
            self.input = BytesMut::with_capacity(self.read_size);
        } else {
            self.input.reserve(self.read_size);
        }
        let room = self.input.capacity() - self.input.len();
        let read = pin!(self.stream.read_buf(&mut self.input)).poll(cx);
        match &read {
            Poll::Ready(Ok(count)) if *count == room => self.read_size = LARGE_READ_BYTES,
            _ => self.release_input(),
        }
        read
    }

    /// Reads more of a request body, like [`poll_fill`](Self::poll_fill). The read size grows only after a large read,
    /// because even a small body chunk keeps its whole buffer alive. A large buffer is reserved in `memory` until the
    /// next read, because it stays in memory for as long as the upstream does not take its chunk.
    pub fn poll_fill_body(
        &mut self,
        memory: &mut TransferCharge,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        if self.read_size == READ_BYTES || !memory.resize(self.read_size) {
            self.read_size = READ_BYTES;
            memory.resize(0);
        }
        let size = self.read_size;
        let read = self.poll_fill(cx);
        match read {
            Poll::Ready(Ok(LARGE_READ_BYTES..)) => self.read_size = BODY_READ_BYTES,
            Poll::Ready(Ok(READ_BYTES..)) => self.read_size = LARGE_READ_BYTES,
            Poll::Ready(_) if size > READ_BYTES => self.read_size = READ_BYTES,
            Poll::Ready(_) => {}
            // The buffer is released during the wait, but the read size is kept, because the client will probably
            // continue at the same rate.
            Poll::Pending => {
                self.read_size = size;
                memory.resize(0);
            }
        }
        read
    }

    /// Moves the input into a buffer of its own size, because each read leaves room for much more.
    pub fn shrink_input(&mut self) {
        self.input = BytesMut::from(&self.input[..]);
        self.read_size = READ_BYTES;
    }

    /// Puts the read buffer back into the pool if it is empty.
    #[inline]
    pub fn release_input(&mut self) {
        if self.input.is_empty() && self.input.capacity() > 0 {
            return_read_buffer(std::mem::take(&mut self.input));
            self.read_size = READ_BYTES;
        }
    }

    /// Returns the output buffer. Bytes appended to it are sent by the next flush.
    pub fn output(&mut self) -> &mut Vec<u8> {
        if self.output.capacity() == 0 {
            self.output = take_write_buffer();
        }
        &mut self.output
    }

    /// Whether there is something to flush.
    pub fn has_output(&self) -> bool {
        self.awaits_flush || !self.output.is_empty()
    }

    /// Writes the output and then `data`, as far as the socket accepts them. Returns how much of `data` was
    /// written.
    #[inline(always)]
    pub fn poll_write(
        &mut self,
        client: &Client,
        data: &[u8],
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let stream = Pin::new(&mut self.stream);
        let waiting = &self.output[self.written..];
        let written = match (waiting.is_empty(), data.is_empty()) {
            (true, true) => return Poll::Ready(Ok(0)),
            (false, true) => stream.poll_write(cx, waiting),
            (true, false) => stream.poll_write(cx, data),
            (false, false) => stream.poll_write_vectored(cx, &[IoSlice::new(waiting), IoSlice::new(data)]),
        };
        let count = match written {
            Poll::Pending => {
                client.write_blocked();
                return Poll::Pending;
            }
            Poll::Ready(Ok(0)) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            Poll::Ready(written) => written?,
        };
        client.record_progress(count);
        let of_output = count.min(waiting.len());
        self.written += of_output;
        if self.written == self.output.len() {
            self.output.clear();
            self.written = 0;
        }
        Poll::Ready(Ok(count - of_output))
    }

    /// Writes the connection's final output. Without TLS, the data is sent in the same packet as the FIN, which saves
    /// one packet. The caller must flush afterwards, to send any bytes that the socket did not accept.
    #[inline(never)]
    pub fn write_last(&mut self, client: &Client) {
        let ClientIo::Plain(socket) = &self.stream else {
            return;
        };
        let count = socket.try_write_last(&self.output[self.written..]);
        if count > 0 {
            client.record_progress(count);
            self.output.drain(..self.written + count);
            self.written = 0;
        }
    }

    /// Writes all buffered output to the socket and flushes it.
    pub fn poll_flush(&mut self, client: &Client, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.output.is_empty() {
            ready!(self.poll_write(client, b"", cx))?;
        }
        // The TLS layer buffers records until it is flushed.
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.awaits_flush = flushed.is_pending();
        match &flushed {
            Poll::Pending => client.write_blocked(),
            // Clear the client's write deadline here, because no further write will do it.
            Poll::Ready(_) => client.record_write(0),
        }
        flushed
    }

    /// Puts the write buffer back into the pool. Call this only after a complete flush.
    pub fn release_output(&mut self) {
        return_write_buffer(std::mem::take(&mut self.output));
        // Time has passed during the response, so the guess that input is waiting is out of date.
        self.awaits_input = false;
    }
}
