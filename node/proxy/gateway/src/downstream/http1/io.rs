//! The socket of an HTTP/1.1 connection with what was read and not used, and what is to be written.

use crate::{
    downstream::{
        client_io::ClientIo,
        http1::buffers::{
            READ_BYTES, return_read_buffer, return_write_buffer, take_read_buffer, take_write_buffer,
        },
    },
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

/// Size of a read after one has filled its buffer: fewer system calls for large uploads.
const LARGE_READ_BYTES: usize = 64 * 1024;

/// The same within a body, while the client delivers that much. Each read and each write also costs an
/// acknowledgement and may wake the other side.
const BODY_READ_BYTES: usize = 256 * 1024;

pub(super) struct Http1Io {
    pub stream: ClientIo,
    /// Read and not used yet.
    pub input: BytesMut,
    read_size: usize,
    /// The last read waits for input, so the next one probably finds some.
    awaits_input: bool,
    output: Vec<u8>,
    written: usize,
    /// The last flush waits for the client to read.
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

    /// Reads more; 0 is the end of the stream.
    #[inline(always)]
    pub fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if self.input.is_empty() && !self.awaits_input && self.stream.has_nothing_to_read(cx) {
            self.awaits_input = true;
            self.release_input();
            return Poll::Pending;
        }
        self.poll_read(cx)
    }

    /// Out of line: two of three calls of [`poll_fill`](Self::poll_fill) do not get here.
    #[inline(never)]
    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        self.awaits_input = false;
        if self.input.is_empty() && self.read_size == READ_BYTES {
            if self.input.capacity() < READ_BYTES / 2 {
                self.input = take_read_buffer();
            }
        } else if self.input.is_empty() && !self.input.try_reclaim(self.read_size) {
            // Growing would copy what was used already.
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

    /// Like [`poll_fill`](Self::poll_fill). A chunk keeps its whole buffer, so only large reads are followed by
    /// larger ones.
    pub fn poll_fill_body(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let size = self.read_size;
        let read = self.poll_fill(cx);
        match read {
            Poll::Ready(Ok(LARGE_READ_BYTES..)) => self.read_size = BODY_READ_BYTES,
            Poll::Ready(Ok(READ_BYTES..)) => self.read_size = LARGE_READ_BYTES,
            Poll::Ready(_) if size > READ_BYTES => self.read_size = READ_BYTES,
            Poll::Ready(_) => {}
            // The buffer is released meanwhile, but the client will probably go on as it began.
            Poll::Pending => self.read_size = size,
        }
        read
    }

    /// Returns the read buffer if nothing is in it.
    #[inline]
    pub fn release_input(&mut self) {
        if self.input.is_empty() && self.input.capacity() > 0 {
            return_read_buffer(std::mem::take(&mut self.input));
            self.read_size = READ_BYTES;
        }
    }

    /// What is written here leaves with the next flush.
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

    /// Nothing follows the output. Without TLS, it leaves in one packet with the end of the stream, which saves
    /// sending one. A flush has to follow, for what the socket did not accept.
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

    /// Writes all output.
    pub fn poll_flush(&mut self, client: &Client, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.output.is_empty() {
            ready!(self.poll_write(client, b"", cx))?;
        }
        // TLS keeps records back until it is flushed.
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.awaits_flush = flushed.is_pending();
        match &flushed {
            Poll::Pending => client.write_blocked(),
            // No write follows that would end the client's write deadline.
            Poll::Ready(_) => client.record_write(0),
        }
        flushed
    }

    /// Returns the write buffer. To be called after a complete flush.
    pub fn release_output(&mut self) {
        return_write_buffer(std::mem::take(&mut self.output));
        // A response took time, so nothing is known about the input.
        self.awaits_input = false;
    }
}
