//! A QUIC connection as the HTTP/3 codec uses it.
//!
//! All input passes a [`FrameGuard`]. A response that is dropped before its end resets its stream, whereas the QUIC
//! library would end the stream as if the response were complete.

use crate::{
    downstream::http3::{
        frame_guard::{FrameError, FrameGuard, READ_MAX_BYTES},
        windows::{OpenResponse, Windows},
    },
    proxy::{client::body_budget::Http3Memory, worker::Worker},
};
use bytes::{Buf, Bytes};
use futures_util::{
    FutureExt, StreamExt,
    future::LocalBoxFuture,
    stream::{self, LocalBoxStream},
};
use h3::{
    error::Code,
    quic::{self, ConnectionErrorIncoming, StreamErrorIncoming, StreamId, WriteBuf},
};
use quinn::{ConnectionError, ReadError, VarInt, WriteError};
use std::{
    cell::{Cell, RefCell},
    error::Error,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, ready},
};

thread_local! {
    /// Reading into one buffer joins the packets of a stream, so that a service gets few large writes.
    static READ_BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_MAX_BYTES]);
}

/// What the streams of a connection share.
pub(super) struct Transport {
    pub windows: Rc<Windows>,
    connection: quinn::Connection,
    worker: Rc<Worker>,
    headers_max_bytes: usize,
    /// The end of the request stream that the codec has accepted last.
    accepted: Cell<Option<StreamEnd>>,
    /// The index of the first request stream that is rejected because `GOAWAY` has declared it unprocessed.
    rejected_from: Cell<u64>,
    error: Cell<Option<FrameError>>,
}

/// Resolves when the client has acknowledged the whole response, has cancelled its request, or is gone.
pub(super) type StreamEnd = LocalBoxFuture<'static, ()>;

impl Transport {
    pub fn new(connection: quinn::Connection, worker: &Rc<Worker>, headers_max_bytes: usize) -> Rc<Self> {
        Rc::new(Transport {
            windows: Windows::new(connection.clone(), Http3Memory::new(&worker.body_budget)),
            connection,
            worker: Rc::clone(worker),
            headers_max_bytes,
            accepted: Cell::new(None),
            rejected_from: Cell::new(u64::MAX),
            error: Cell::new(None),
        })
    }

    /// To be called once after the codec has accepted a request stream.
    pub fn take_stream_end(&self) -> Option<StreamEnd> {
        self.accepted.take()
    }

    /// The codec would still accept the first stream that its `GOAWAY` declares unprocessed, and the client would then
    /// send that request twice.
    pub fn reject_streams_from(&self, index: u64) {
        self.rejected_from.set(index);
    }

    /// The frame for which the connection was closed, if there was one.
    pub fn frame_error(&self) -> Option<FrameError> {
        self.error.get()
    }

    pub fn close(&self, code: Code, reason: &[u8]) {
        self.connection.close(error_code(code.value()), reason);
    }

    fn refuse(&self, error: FrameError) -> StreamErrorIncoming {
        self.error.set(Some(error));
        self.close(error.code(), error.to_string().as_bytes());
        lost(ConnectionError::LocallyClosed)
    }
}

type Streams<T> = LocalBoxStream<'static, Result<T, ConnectionError>>;

pub(super) struct QuicConnection {
    opener: Opener,
    requests: Streams<(quinn::SendStream, quinn::RecvStream)>,
    unidirectional: Streams<quinn::RecvStream>,
}

impl QuicConnection {
    pub fn new(transport: &Rc<Transport>) -> Self {
        let connection = || transport.connection.clone();
        let requests = stream::unfold(
            connection(),
            |own| async move { Some((own.accept_bi().await, own)) },
        );
        let others = stream::unfold(
            connection(),
            |own| async move { Some((own.accept_uni().await, own)) },
        );
        QuicConnection {
            opener: Opener::new(transport),
            requests: requests.boxed_local(),
            unidirectional: others.boxed_local(),
        }
    }
}

impl quic::Connection<Bytes> for QuicConnection {
    type RecvStream = Receiver;
    type OpenStreams = Opener;

    fn poll_accept_recv(&mut self, cx: &mut Context<'_>) -> Poll<Result<Receiver, ConnectionErrorIncoming>> {
        let stream = ready!(poll_stream(&mut self.unidirectional, cx))?;
        let guard = FrameGuard::for_unidirectional();
        Poll::Ready(Ok(Receiver::new(stream, guard, &self.opener.transport)))
    }

    fn poll_accept_bidi(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<QuicStream, ConnectionErrorIncoming>> {
        let transport = &self.opener.transport;
        loop {
            let (mut send, mut receive) = ready!(poll_stream(&mut self.requests, cx))?;
            if send.id().index() >= transport.rejected_from.get() {
                // These fail only for a stream that has ended already.
                let code = error_code(Code::H3_REQUEST_REJECTED.value());
                _ = (send.reset(code), receive.stop(code));
                continue;
            }
            transport
                .accepted
                .set(Some(send.stopped().map(drop).boxed_local()));
            let guard = FrameGuard::for_request(transport.headers_max_bytes);
            return Poll::Ready(Ok(QuicStream {
                sender: Sender::new(send, Some(transport.windows.open_response())),
                receiver: Receiver::new(receive, guard, transport),
            }));
        }
    }

    fn opener(&self) -> Opener {
        Opener::new(&self.opener.transport)
    }
}

impl quic::OpenStreams<Bytes> for QuicConnection {
    type BidiStream = QuicStream;
    type SendStream = Sender;

    fn poll_open_bidi(&mut self, cx: &mut Context<'_>) -> Poll<Result<QuicStream, StreamErrorIncoming>> {
        self.opener.poll_open_bidi(cx)
    }

    fn poll_open_send(&mut self, cx: &mut Context<'_>) -> Poll<Result<Sender, StreamErrorIncoming>> {
        self.opener.poll_open_send(cx)
    }

    fn close(&mut self, code: Code, reason: &[u8]) {
        self.opener.close(code, reason);
    }
}

pub(super) struct Opener {
    transport: Rc<Transport>,
    streams: Streams<quinn::SendStream>,
}

impl Opener {
    fn new(transport: &Rc<Transport>) -> Self {
        let connection = transport.connection.clone();
        let streams = stream::unfold(connection, |own| async move { Some((own.open_uni().await, own)) });
        Opener {
            transport: Rc::clone(transport),
            streams: streams.boxed_local(),
        }
    }
}

impl quic::OpenStreams<Bytes> for Opener {
    type BidiStream = QuicStream;
    type SendStream = Sender;

    fn poll_open_bidi(&mut self, _: &mut Context<'_>) -> Poll<Result<QuicStream, StreamErrorIncoming>> {
        Poll::Ready(Err(failed("a server opens no request streams")))
    }

    fn poll_open_send(&mut self, cx: &mut Context<'_>) -> Poll<Result<Sender, StreamErrorIncoming>> {
        let opened = ready!(poll_stream(&mut self.streams, cx));
        let stream = opened
            .map_err(|connection_error| StreamErrorIncoming::ConnectionErrorIncoming { connection_error })?;
        Poll::Ready(Ok(Sender::new(stream, None)))
    }

    fn close(&mut self, code: Code, reason: &[u8]) {
        self.transport.close(code, reason);
    }
}

/// Both directions of a request stream.
pub(super) struct QuicStream {
    sender: Sender,
    receiver: Receiver,
}

impl quic::BidiStream<Bytes> for QuicStream {
    type SendStream = Sender;
    type RecvStream = Receiver;

    fn split(self) -> (Sender, Receiver) {
        (self.sender, self.receiver)
    }
}

impl quic::SendStream<Bytes> for QuicStream {
    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StreamErrorIncoming>> {
        self.sender.poll_ready(cx)
    }

    fn send_data<T: Into<WriteBuf<Bytes>>>(&mut self, data: T) -> Result<(), StreamErrorIncoming> {
        self.sender.send_data(data)
    }

    fn poll_finish(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StreamErrorIncoming>> {
        self.sender.poll_finish(cx)
    }

    fn reset(&mut self, code: u64) {
        self.sender.reset(code);
    }

    fn send_id(&self) -> StreamId {
        self.sender.send_id()
    }
}

impl quic::RecvStream for QuicStream {
    type Buf = Bytes;

    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, StreamErrorIncoming>> {
        self.receiver.poll_data(cx)
    }

    fn stop_sending(&mut self, code: u64) {
        self.receiver.stop_sending(code);
    }

    fn recv_id(&self) -> StreamId {
        self.receiver.recv_id()
    }
}

pub(super) struct Sender {
    stream: quinn::SendStream,
    unwritten: Option<WriteBuf<Bytes>>,
    /// It is `None` for the streams of the codec itself.
    response: Option<OpenResponse>,
    has_ended: bool,
}

impl Sender {
    fn new(stream: quinn::SendStream, response: Option<OpenResponse>) -> Self {
        Sender {
            stream,
            unwritten: None,
            response,
            has_ended: false,
        }
    }
}

impl quic::SendStream<Bytes> for Sender {
    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StreamErrorIncoming>> {
        while let Some(data) = self.unwritten.as_mut().filter(|data| data.has_remaining()) {
            match Pin::new(&mut self.stream).poll_write(cx, data.chunk()) {
                Poll::Ready(Ok(count)) => data.advance(count),
                Poll::Ready(Err(WriteError::Stopped(code))) => return Poll::Ready(Err(terminated(code))),
                Poll::Ready(Err(WriteError::ConnectionLost(error))) => return Poll::Ready(Err(lost(error))),
                Poll::Ready(Err(error)) => return Poll::Ready(Err(failed(error))),
                Poll::Pending if self.response.as_ref().is_some_and(OpenResponse::grow_window) => {}
                Poll::Pending => return Poll::Pending,
            }
        }
        self.unwritten = None;
        Poll::Ready(Ok(()))
    }

    fn send_data<T: Into<WriteBuf<Bytes>>>(&mut self, data: T) -> Result<(), StreamErrorIncoming> {
        match self.unwritten.replace(data.into()) {
            None => Ok(()),
            Some(_) => Err(failed("an earlier write was interrupted")),
        }
    }

    fn poll_finish(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StreamErrorIncoming>> {
        self.has_ended = true;
        Poll::Ready(self.stream.finish().map_err(failed))
    }

    fn reset(&mut self, code: u64) {
        self.has_ended = true;
        // It fails only for a stream that has ended already.
        _ = self.stream.reset(error_code(code));
    }

    fn send_id(&self) -> StreamId {
        stream_id(self.stream.id())
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        if !self.has_ended {
            quic::SendStream::reset(self, Code::H3_REQUEST_CANCELLED.value());
        }
    }
}

pub(super) struct Receiver {
    stream: quinn::RecvStream,
    guard: FrameGuard,
    transport: Rc<Transport>,
    /// The charge for an incomplete frame, while the rest of it is awaited.
    held: Option<Http3Memory>,
    has_ended: bool,
}

impl Receiver {
    fn new(stream: quinn::RecvStream, guard: FrameGuard, transport: &Rc<Transport>) -> Self {
        Receiver {
            stream,
            guard,
            transport: Rc::clone(transport),
            held: None,
            has_ended: false,
        }
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StreamErrorIncoming>> {
        READ_BUFFER.with_borrow_mut(|buffer| {
            let buffer = &mut buffer[..self.guard.wanted_bytes()];
            match ready!(self.stream.poll_read(cx, buffer)) {
                Ok(0) => self.has_ended = true,
                Ok(count) => self.guard.push(&buffer[..count]),
                Err(ReadError::Reset(code)) => return Poll::Ready(Err(terminated(code))),
                Err(ReadError::ConnectionLost(error)) => return Poll::Ready(Err(lost(error))),
                Err(error) => return Poll::Ready(Err(failed(error))),
            }
            Poll::Ready(Ok(()))
        })
    }

    /// Returns false if the budget has no room for the incomplete frame.
    fn charge_held_frame(&mut self) -> bool {
        let (bytes, budget) = (self.guard.held_bytes(), &self.transport.worker.body_budget);
        bytes == 0 || {
            let memory = self.held.get_or_insert_with(|| Http3Memory::new(budget));
            // A buffer that grows has up to twice the size of its content.
            memory.resize_required(2 * bytes)
        }
    }
}

impl quic::RecvStream for Receiver {
    type Buf = Bytes;

    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, StreamErrorIncoming>> {
        loop {
            if let Some(piece) = self.guard.pop().map_err(|error| self.transport.refuse(error))? {
                self.held = None;
                return Poll::Ready(Ok(Some(piece)));
            }
            if self.has_ended {
                let checked = self.guard.check_end().map(|()| None);
                return Poll::Ready(checked.map_err(|error| self.transport.refuse(error)));
            }
            if self.poll_read(cx)?.is_pending() {
                return match self.charge_held_frame() {
                    true => Poll::Pending,
                    false => Poll::Ready(Err(failed("there is no memory for an incomplete frame"))),
                };
            }
        }
    }

    fn stop_sending(&mut self, code: u64) {
        // It fails only for a stream that has ended already.
        _ = self.stream.stop(error_code(code));
    }

    fn recv_id(&self) -> StreamId {
        stream_id(self.stream.id())
    }
}

impl Drop for Receiver {
    /// RFC 9114 §4.1: this code tells the client to stop its upload and to keep the response.
    fn drop(&mut self) {
        if !self.has_ended {
            quic::RecvStream::stop_sending(self, Code::H3_NO_ERROR.value());
        }
    }
}

fn poll_stream<T>(
    streams: &mut Streams<T>,
    cx: &mut Context<'_>,
) -> Poll<Result<T, ConnectionErrorIncoming>> {
    let next = ready!(streams.poll_next_unpin(cx)).unwrap_or(Err(ConnectionError::LocallyClosed));
    Poll::Ready(next.map_err(connection_error))
}

fn connection_error(error: ConnectionError) -> ConnectionErrorIncoming {
    match error {
        ConnectionError::ApplicationClosed(close) => ConnectionErrorIncoming::ApplicationClose {
            error_code: close.error_code.into(),
        },
        ConnectionError::TimedOut => ConnectionErrorIncoming::Timeout,
        error => ConnectionErrorIncoming::Undefined(Arc::new(error)),
    }
}

fn lost(error: ConnectionError) -> StreamErrorIncoming {
    StreamErrorIncoming::ConnectionErrorIncoming {
        connection_error: connection_error(error),
    }
}

fn terminated(code: VarInt) -> StreamErrorIncoming {
    StreamErrorIncoming::StreamTerminated {
        error_code: code.into(),
    }
}

fn failed(error: impl Into<Box<dyn Error + Send + Sync>>) -> StreamErrorIncoming {
    StreamErrorIncoming::Unknown(error.into())
}

pub(crate) fn error_code(code: u64) -> VarInt {
    VarInt::from_u64(code).unwrap_or(VarInt::MAX)
}

fn stream_id(id: quinn::StreamId) -> StreamId {
    let id = StreamId::try_from(u64::from(id));
    id.expect("invariant: both libraries limit stream ids to 62 bits")
}
