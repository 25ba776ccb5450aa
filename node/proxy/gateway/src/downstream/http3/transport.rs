//! Reads and writes HTTP/3 frames on the streams of a QUIC connection.
//!
//! Dropping an unfinished response resets its stream. By default, the QUIC library would end the stream as if the
//! response were complete.

use crate::{
    downstream::http3::{
        errors::{NO_ERROR, REQUEST_CANCELLED, Violation},
        frames::{DATA, Frame, FrameReader, HEADERS, READ_MAX_BYTES, put_frame, put_integer},
        incomplete_frames::IncompleteFrames,
        qpack,
        windows::{OpenResponse, Windows},
    },
    proxy::{
        client::{Client, body_budget::Http3Memory},
        worker::Worker,
    },
};
use http::StatusCode;
use quinn::{Connection, RecvStream, SendStream, VarInt};
use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};
use troop_http::{HeaderTable, Refusal};

/// Up to this size, copying data into the queue after its frame header is cheaper than a separate write.
const COPY_MAX_BYTES: usize = 4 * 1024;
/// The initial capacity of the send queue, which fits a typical response with a small body.
const FIRST_QUEUE_BYTES: usize = 1024;

thread_local! {
    /// The worker's read buffer. Reading into it joins the packets of a stream, so that the upstream gets fewer and
    /// larger writes.
    static READ_BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_MAX_BYTES]);
}

/// The stream cannot continue, because it was reset, its connection has ended, or the memory budget has no room for its
/// frame.
pub(super) struct Broken;

/// The state that all streams of a connection share.
pub(super) struct Transport {
    pub connection: Connection,
    pub windows: Rc<Windows>,
    /// The size limit for a request head or for trailers, which applies to both the encoded and the decoded form.
    pub section_max_bytes: usize,
    /// The protocol violation for which the connection was closed, if any.
    pub violation: Cell<Option<Violation>>,
    incomplete_frames: RefCell<IncompleteFrames>,
    worker: Rc<Worker>,
}

impl Transport {
    pub fn new(connection: Connection, worker: &Rc<Worker>, section_max_bytes: usize) -> Rc<Self> {
        let memory = || Http3Memory::new(&worker.body_budget);
        let head_max_bytes = worker.options.limits.head_max_bytes;
        Rc::new(Transport {
            windows: Windows::new(connection.clone(), memory()),
            connection,
            section_max_bytes,
            violation: Cell::new(None),
            incomplete_frames: RefCell::new(IncompleteFrames::new(memory(), head_max_bytes)),
            worker: Rc::clone(worker),
        })
    }

    /// Closes the connection because of `violation`, unless it has already ended.
    pub fn refuse(&self, violation: Violation) -> Broken {
        if self.connection.close_reason().is_none() {
            self.violation.set(Some(violation));
            self.connection
                .close(violation.code(), violation.to_string().as_bytes());
        }
        Broken
    }
}

pub(super) struct Receiver {
    pub transport: Rc<Transport>,
    stream: RecvStream,
    frames: FrameReader,
    /// The number of bytes that the connection's [`IncompleteFrames`] has recorded for this stream.
    held_bytes: usize,
    has_ended: bool,
}

impl Receiver {
    pub fn new(stream: RecvStream, frames: FrameReader, transport: &Rc<Transport>) -> Self {
        Receiver {
            transport: Rc::clone(transport),
            stream,
            frames,
            held_bytes: 0,
            has_ended: false,
        }
    }

    /// Returns the next frame, or `None` at the end of the stream.
    pub fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Frame>, Broken>> {
        loop {
            if let Some(frame) = self.frames.pop().map_err(|error| self.transport.refuse(error))? {
                self.hold(0);
                return Poll::Ready(Ok(Some(frame)));
            }
            if self.has_ended {
                let checked = self.frames.check_end().map(|()| None);
                return Poll::Ready(checked.map_err(|error| self.transport.refuse(error)));
            }
            if self.poll_read(cx)?.is_pending() {
                return match self.hold(self.frames.held_bytes()) {
                    true => Poll::Pending,
                    false => Poll::Ready(Err(Broken)),
                };
            }
        }
    }

    pub async fn next_frame(&mut self) -> Result<Option<Frame>, Broken> {
        poll_fn(|cx| self.poll_frame(cx)).await
    }

    /// Tells the client to stop sending on this stream.
    pub fn stop(&mut self, code: VarInt) {
        // Stopping fails only if the stream has already ended.
        _ = self.stream.stop(code);
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Broken>> {
        READ_BUFFER.with_borrow_mut(|buffer| {
            let buffer = &mut buffer[..self.frames.wanted_bytes()];
            match ready!(self.stream.poll_read(cx, buffer)).map_err(|_| Broken)? {
                0 => self.has_ended = true,
                count => self.frames.push(&buffer[..count]),
            }
            Poll::Ready(Ok(()))
        })
    }

    /// Records that this stream holds `bytes` of an incomplete frame. Returns false if there is no room for them.
    fn hold(&mut self, bytes: usize) -> bool {
        let frames = &self.transport.incomplete_frames;
        let fits = bytes == self.held_bytes || frames.borrow_mut().resize(self.held_bytes, bytes);
        if fits {
            self.held_bytes = bytes;
        } else {
            self.transport.worker.metrics.refused[Refusal::MemoryShort as usize].increment();
        }
        fits
    }
}

impl Drop for Receiver {
    /// Stops an unfinished stream with `NO_ERROR`, which tells the client to end its upload but keep the response (RFC
    /// 9114 §4.1).
    fn drop(&mut self) {
        self.hold(0);
        if !self.has_ended {
            self.stop(NO_ERROR);
        }
    }
}

/// Sends a response. The head and small pieces of the body are queued, so that they go out in a single write.
pub(super) struct Sender {
    stream: SendStream,
    client: Rc<Client>,
    response: OpenResponse,
    queue: Vec<u8>,
    has_ended: bool,
}

impl Sender {
    pub fn new(stream: SendStream, client: &Rc<Client>, transport: &Transport) -> Self {
        Sender {
            stream,
            client: Rc::clone(client),
            response: transport.windows.open_response(),
            queue: Vec::new(),
            has_ended: false,
        }
    }

    /// Queues a response head, or trailers if `status` is `None`.
    pub fn queue_fields(&mut self, status: Option<StatusCode>, headers: &HeaderTable) {
        self.queue.reserve(FIRST_QUEUE_BYTES);
        put_frame(&mut self.queue, HEADERS, |out| {
            qpack::encode(out, status, headers)
        });
    }

    pub async fn send_data(&mut self, mut data: &[u8]) -> Result<(), Broken> {
        put_integer(&mut self.queue, DATA);
        put_integer(&mut self.queue, data.len() as u64);
        if self.queue.len() + data.len() <= COPY_MAX_BYTES {
            self.queue.extend_from_slice(data);
            return Ok(());
        }
        poll_fn(|cx| {
            ready!(self.poll_flush(cx))?;
            while !data.is_empty() {
                data = &data[ready!(self.poll_write(Some(data), cx))?..];
            }
            Poll::Ready(Ok(()))
        })
        .await
    }

    pub fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Broken>> {
        while !self.queue.is_empty() {
            let count = ready!(self.poll_write(None, cx))?;
            self.queue.drain(..count);
        }
        Poll::Ready(Ok(()))
    }

    pub async fn finish(&mut self) -> Result<(), Broken> {
        poll_fn(|cx| self.poll_flush(cx)).await?;
        self.has_ended = true;
        self.stream.finish().map_err(|_| Broken)
    }

    pub fn reset(&mut self, code: VarInt) {
        self.has_ended = true;
        // Resetting fails only if the stream has already ended.
        _ = self.stream.reset(code);
    }

    /// Writes a part of `data`, or a part of the queue if `data` is `None`. Returns the number of bytes written.
    fn poll_write(&mut self, data: Option<&[u8]>, cx: &mut Context<'_>) -> Poll<Result<usize, Broken>> {
        loop {
            let written = Pin::new(&mut self.stream).poll_write(cx, data.unwrap_or(&self.queue));
            if written.is_ready() || !self.response.grow_window() {
                let count = ready!(written).map_err(|_| Broken)?;
                self.client.count_sent(count);
                return Poll::Ready(Ok(count));
            }
        }
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        if !self.has_ended {
            self.reset(REQUEST_CANCELLED);
        }
    }
}
