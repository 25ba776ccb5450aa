//! Reads a response body from an HTTP/1.1 upstream.
//!
//! The body is read only as fast as the client or a spool file takes it, so a slow client does not fill memory. After
//! the last byte the connection returns to the pool, unless surplus bytes follow. A body that ends early also closes
//! the client's connection, because the client expects more data.

use crate::upstream::{
    http1::{
        connection::UpstreamConnection,
        request_body::{Http1RequestBody, RestOfRequest},
        response_head::Framing,
    },
    pool::PoolGuard,
};
use bytes::{Buf, Bytes};
use std::{
    io,
    rc::Rc,
    task::{Context, Poll, ready},
    time::Duration,
};
use thiserror::Error;
use tokio::net::TcpStream;
use troop_http::{
    ChunkedDecoder, ConnectionState, ConnectionTimer, Decoded, MemorySource, Trailers, TrailersError,
    chunked::take_bytes,
};
use troop_traffic::{Cause, ErrorKind};

#[derive(Debug, Error)]
pub(crate) enum ResponseBodyError {
    #[error("upstream connection broke: {0}")]
    Broken(#[source] io::Error),
    #[error("upstream closed the connection before the end of the body")]
    Short,
    #[error("malformed chunks from the upstream")]
    Malformed,
    #[error("from the upstream: {0}")]
    Trailers(#[from] TrailersError),
    #[error("upstream timed out")]
    TimedOut,
    #[error("the temporary file cannot be read")]
    Lost,
    #[error("a body filter failed")]
    Filter,
    #[error("compression failed: {0}")]
    Compression(#[source] io::Error),
}

impl ResponseBodyError {
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Broken(error) => ErrorKind::new(502, Cause::ResponseBroken).because(&error.to_string()),
            Self::Short => ErrorKind::new(502, Cause::ResponseBroken),
            Self::Malformed | Self::Trailers(_) => {
                ErrorKind::new(502, Cause::ResponseBroken).because("the body is malformed")
            }
            Self::TimedOut => ErrorKind::new(504, Cause::BodyTimeout),
            Self::Lost => ErrorKind::new(500, Cause::BodyLost),
            Self::Filter | Self::Compression(_) => {
                ErrorKind::new(500, Cause::PluginFailed).because(&self.to_string())
            }
        }
    }
}

enum Remaining {
    Exactly(u64),
    /// The decoder is boxed to keep this type small, because most bodies have a length and every body is moved with its
    /// response.
    Chunked(Box<ChunkedDecoder>),
    UntilClose,
    /// The body is complete; trailers may be left.
    Nothing(Option<Box<Trailers>>),
}

pub(crate) struct Http1ResponseBody {
    /// The upstream connection, or `None` once it has been returned to the pool or closed.
    connection: Option<Box<UpstreamConnection>>,
    pool_guard: PoolGuard,
    remaining: Remaining,
    /// The number of bytes at the front of the connection's read buffer that are body data.
    available: usize,
    /// The rest of the request body, if the upstream responded early.
    request_body: Option<Box<RestOfRequest>>,
    reusable_for: Option<Duration>,
    read_timeout: Duration,
    send_timeout: Duration,
    timer: Rc<ConnectionTimer>,
    waiting: bool,
}

/// The longest allowed pauses while reading from the upstream and while sending to the client.
#[derive(Clone, Copy)]
pub(crate) struct BodyTimeouts {
    pub read: Duration,
    pub send: Duration,
}

impl Http1ResponseBody {
    /// Creates a reader for the response body. `request_body` is the unsent rest of the request body, if the upstream
    /// responded early.
    #[inline(always)]
    pub fn new(
        connection: Box<UpstreamConnection>,
        pool_guard: PoolGuard,
        framing: Framing,
        reusable_for: Option<Duration>,
        request_body: Option<Box<RestOfRequest>>,
        timeouts: BodyTimeouts,
        timer: Rc<ConnectionTimer>,
    ) -> Self {
        let mut body = Http1ResponseBody {
            connection: Some(connection),
            pool_guard,
            remaining: match framing {
                Framing::Empty | Framing::Tunnel => Remaining::Nothing(None),
                Framing::Exactly(bytes) => Remaining::Exactly(bytes),
                Framing::Chunked => Remaining::Chunked(Box::new(ChunkedDecoder::lenient())),
                Framing::UntilClose => Remaining::UntilClose,
            },
            available: 0,
            request_body,
            reusable_for,
            read_timeout: timeouts.read,
            send_timeout: timeouts.send,
            timer,
            waiting: false,
        };
        if body.is_done() {
            body.finish();
        }
        body
    }

    /// Whether all body data has been consumed. Trailers may still be available.
    pub fn is_done(&self) -> bool {
        matches!(self.remaining, Remaining::Nothing(_))
    }

    pub fn has_trailers(&self) -> bool {
        matches!(self.remaining, Remaining::Nothing(Some(_)))
    }

    pub fn trailers(&self) -> Option<&Trailers> {
        match &self.remaining {
            Remaining::Nothing(trailers) => trailers.as_deref(),
            _ => None,
        }
    }

    pub fn take_trailers(&mut self) -> Option<Box<Trailers>> {
        match &mut self.remaining {
            Remaining::Nothing(trailers) => trailers.take(),
            _ => None,
        }
    }

    /// Returns the number of bytes that remain, if the head declared a length.
    pub fn left(&self) -> Option<u64> {
        match self.remaining {
            Remaining::Exactly(left) => Some(left),
            Remaining::Nothing(_) => Some(0),
            Remaining::Chunked(_) | Remaining::UntilClose => None,
        }
    }

    /// Returns the next chunk, or `None` after the last chunk.
    pub fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, ResponseBodyError>>> {
        Poll::Ready(match ready!(self.poll_data(cx)) {
            None => None,
            Some(Err(error)) => Some(Err(error)),
            Some(Ok(count)) => {
                let chunk = match &mut self.connection {
                    Some(connection) => take_bytes(&mut connection.read_buffer, count),
                    None => Bytes::new(),
                };
                self.taken(count);
                Some(Ok(chunk))
            }
        })
    }

    /// Waits until [`data`](Self::data) is not empty, and returns its length. Returns `None` at the end of the body.
    pub fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<usize, ResponseBodyError>>> {
        let count = match self.poll_connection(cx) {
            Poll::Pending if self.waiting && self.timer.is_overdue() => {
                return Poll::Ready(Some(Err(ResponseBodyError::TimedOut)));
            }
            Poll::Pending => {
                if !self.waiting {
                    self.waiting = true;
                    self.timer.wait(ConnectionState::Exchange, self.read_timeout);
                }
                return Poll::Pending;
            }
            Poll::Ready(count) => count,
        };
        self.stop_waiting();
        match count {
            Ok(Some(count)) => self.available = count,
            Ok(None) => self.finish(),
            Err(_) => {}
        }
        Poll::Ready(count.transpose())
    }

    /// Switches to larger reads if a single read of `count` bytes shows that the body is large and arrives fast.
    #[inline]
    pub fn grow_reads(&mut self, count: usize, memory: &dyn MemorySource) {
        if let Some(connection) = &mut self.connection {
            connection.grow_reads(count, memory);
        }
    }

    /// Splices data straight to `client`, and returns how many bytes the client accepted. Zero is not an error, and
    /// means that the caller must continue with [`poll_data`](Self::poll_data).
    pub fn splice_to(
        &mut self,
        client: &TcpStream,
        cx: &mut Context<'_>,
    ) -> Result<usize, ResponseBodyError> {
        let max_bytes = match self.remaining {
            Remaining::Exactly(left) => usize::try_from(left).unwrap_or(usize::MAX),
            Remaining::UntilClose => usize::MAX,
            Remaining::Chunked(_) | Remaining::Nothing(_) => return Ok(0),
        };
        // Do not splice while a part of the request is unsent, because only `poll_data` continues sending it.
        let Some(connection) = self.connection.as_mut().filter(|_| self.request_body.is_none()) else {
            return Ok(0);
        };
        let spliced = connection.splice_to(client, max_bytes, cx);
        let Some(count) = spliced.map_err(ResponseBodyError::Broken)? else {
            return Ok(0);
        };
        self.stop_waiting();
        self.advance(count);
        Ok(count)
    }

    /// Replaces the upstream's read timeout with the client's send timeout.
    #[inline(always)]
    pub fn stop_waiting(&mut self) {
        if std::mem::take(&mut self.waiting) {
            self.timer.wait(ConnectionState::Response, self.send_timeout);
        }
    }

    /// Makes the body use `timer` for the upstream's read timeout from now on. Returns the previous timer.
    pub fn replace_timer(&mut self, timer: Rc<ConnectionTimer>) -> Rc<ConnectionTimer> {
        self.stop_waiting();
        std::mem::replace(&mut self.timer, timer)
    }

    /// Returns the body data that has been received but not yet passed to [`consume`](Self::consume).
    pub fn data(&self) -> &[u8] {
        let connection = self.connection.as_ref();
        connection.map_or(b"", |connection| &connection.read_buffer[..self.available])
    }

    pub fn consume(&mut self, count: usize) {
        if let Some(connection) = &mut self.connection {
            connection.read_buffer.advance(count);
        }
        self.taken(count);
    }

    /// Records that `count` bytes of body data were removed from the read buffer.
    fn taken(&mut self, count: usize) {
        self.available -= count;
        self.advance(count);
    }

    /// Records that `count` bytes of body data were passed on, and finishes the body after its last byte.
    #[inline]
    fn advance(&mut self, count: usize) {
        match &mut self.remaining {
            Remaining::Exactly(left) => {
                *left -= count as u64;
                if *left == 0 {
                    self.remaining = Remaining::Nothing(None);
                    self.finish();
                }
            }
            Remaining::Chunked(decoder) => decoder.consume(count),
            Remaining::UntilClose | Remaining::Nothing(_) => {}
        }
    }

    fn poll_connection(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<usize>, ResponseBodyError>> {
        let Some(connection) = &mut self.connection else {
            return Poll::Ready(Ok(None));
        };
        if let Some(rest) = &mut self.request_body {
            count_and_send(rest, connection, cx);
        }
        loop {
            if let Some(count) = self.remaining.read(connection)? {
                return Poll::Ready(Ok(Some(count)));
            }
            if matches!(self.remaining, Remaining::Nothing(_)) {
                return Poll::Ready(Ok(None));
            }
            let count = ready!(connection.poll_fill_or_release(cx)).map_err(ResponseBodyError::Broken)?;
            if count == 0 {
                return Poll::Ready(match self.remaining {
                    Remaining::UntilClose => {
                        self.remaining = Remaining::Nothing(None);
                        Ok(None)
                    }
                    _ => Err(ResponseBodyError::Short),
                });
            }
        }
    }

    fn finish(&mut self) {
        self.pool_guard.active_request = None;
        let connection = self.connection.take();
        if let Some(connection) = connection
            && let Some(idle_max) = self.reusable_for
            && self
                .request_body
                .as_ref()
                .is_none_or(|rest| rest.body.is_done())
            // Otherwise the upstream would read the next request as the rest of this one.
            && connection.is_all_sent()
            && connection.read_buffer.is_empty()
        {
            self.pool_guard.release(connection, idle_max, self.timer.now_ms());
        }
    }
}

#[inline(never)]
fn count_and_send(rest: &mut RestOfRequest, connection: &mut UpstreamConnection, cx: &mut Context<'_>) {
    let before = rest.body.received();
    send_rest_of_request(&mut rest.body, connection, cx);
    if let Some(counter) = &rest.counter {
        counter.count_upload(rest.body.received() - before);
    }
}

/// Continues to send a request body after the upstream has responded early. Errors are ignored, because they also show
/// when the response is read.
fn send_rest_of_request(
    request_body: &mut Http1RequestBody,
    connection: &mut UpstreamConnection,
    cx: &mut Context<'_>,
) {
    while !request_body.is_done() {
        // If the write buffer has no room, the queued data must be sent first.
        let has_more =
            !connection.has_room() || matches!(request_body.poll_queue(cx, connection), Poll::Ready(Ok(())));
        let sent = matches!(connection.poll_send(cx, &mut false), Poll::Ready(Ok(())));
        if !has_more || !sent {
            return;
        }
    }
    // The end of the body may still be in the write buffer.
    let _ = connection.poll_send(cx, &mut false);
}

impl Remaining {
    /// Returns how many bytes at the front of the read buffer are body data. Returns `None` if more input is needed or
    /// the body is complete.
    fn read(&mut self, connection: &mut UpstreamConnection) -> Result<Option<usize>, ResponseBodyError> {
        let buffered = connection.read_buffer.len();
        match self {
            Remaining::Nothing(_) => Ok(None),
            Remaining::UntilClose => Ok((buffered > 0).then_some(buffered)),
            Remaining::Exactly(left) => {
                let left = usize::try_from(*left).unwrap_or(usize::MAX);
                Ok((buffered > 0).then_some(buffered.min(left)))
            }
            Remaining::Chunked(decoder) => match decoder.read(&mut connection.read_buffer) {
                Ok(Decoded::Data(count)) => Ok(Some(count)),
                Ok(Decoded::More) => Ok(None),
                Ok(Decoded::End(trailers)) => {
                    *self = Remaining::Nothing(trailers);
                    Ok(None)
                }
                Err(_) => Err(ResponseBodyError::Malformed),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        options::KeepaliveOptions,
        upstream::{
            io::UpstreamIo,
            pool::{ConnectionKey, Http1Pool},
        },
    };
    use std::{
        future::poll_fn,
        io::{Read, Write},
        net::{TcpListener, TcpStream},
        task::Waker,
        thread,
    };
    use troop_http::Timers;

    /// Returns a connection whose last request bytes are still unsent because the backend does not read, together with
    /// the backend's socket and the size of the request.
    async fn partly_sent_request() -> (Box<UpstreamConnection>, TcpStream, usize) {
        const PIECE: usize = 256 * 1024;
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address");
        let stream = tokio::net::TcpStream::connect(address).await;
        let (backend, _) = listener.accept().expect("a connection");
        let stream = UpstreamIo::Plain(stream.expect("a connection"));
        let mut connection = Box::new(UpstreamConnection::new(stream));
        let mut size = 0;
        let mut cx = Context::from_waker(Waker::noop());
        loop {
            connection.write_buffer().resize(PIECE, b'x');
            size += PIECE;
            if connection.poll_send(&mut cx, &mut false).is_pending() {
                return (connection, backend, size);
            }
        }
    }

    fn response_body(
        connection: Box<UpstreamConnection>,
        pool: &Http1Pool,
        framing: Framing,
    ) -> Http1ResponseBody {
        let key = ConnectionKey {
            address: ([127, 0, 0, 1], 1).into(),
            tls: None,
        };
        let request_body = Http1RequestBody::none().rest(&connection, |_| None);
        let timeouts = BodyTimeouts {
            read: Duration::MAX,
            send: Duration::MAX,
        };
        Http1ResponseBody::new(
            connection,
            PoolGuard::new(pool.of(&key), None),
            framing,
            Some(Duration::MAX),
            request_body,
            timeouts,
            Timers::default().register(),
        )
    }

    #[tokio::test]
    async fn no_read_buffer_is_kept_between_events() {
        let (connection, mut backend, _) = partly_sent_request().await;
        let pool = Http1Pool::new(KeepaliveOptions::default());
        let mut body = response_body(connection, &pool, Framing::Chunked);
        for _ in 0..2 {
            backend.write_all(b"2\r\nok\r\n").expect("a gateway");
            let event = poll_fn(|cx| body.poll_chunk(cx)).await;
            assert_eq!(event.expect("an event").expect("data"), "ok");
            assert!(
                body.poll_chunk(&mut Context::from_waker(Waker::noop()))
                    .is_pending()
            );
            let connection = body.connection.as_ref().expect("a connection");
            assert_eq!(connection.read_buffer.capacity(), 0);
        }
    }

    #[tokio::test]
    async fn a_connection_that_is_seldom_used_waits_without_a_read_buffer() {
        let (mut connection, _backend, _) = partly_sent_request().await;
        connection.read_buffer.reserve(1);
        for (now_ms, keeps) in [(900, true), (1_800, true), (30_000, false)] {
            connection.shrink(now_ms);
            assert!(
                connection
                    .poll_fill(&mut Context::from_waker(Waker::noop()))
                    .is_pending()
            );
            assert_eq!(connection.read_buffer.capacity() > 0, keeps, "{now_ms}");
        }
    }

    #[tokio::test]
    async fn a_connection_with_an_unsent_rest_of_the_request_is_not_reused() {
        let (connection, _backend, _) = partly_sent_request().await;
        let pool = Http1Pool::new(KeepaliveOptions::default());
        assert!(response_body(connection, &pool, Framing::Empty).is_done());
        assert_eq!(pool.idle_count(), 0);
    }

    #[tokio::test]
    async fn the_last_bytes_of_a_request_are_sent_while_the_response_arrives() {
        let (connection, mut backend, size) = partly_sent_request().await;
        let responding = thread::spawn(move || {
            let timeout = Some(Duration::from_secs(60));
            backend.set_read_timeout(timeout).expect("a socket");
            backend.write_all(b"2\r\nok\r\n").expect("a gateway");
            backend.read_exact(&mut vec![0; size]).expect("the whole request");
            backend.write_all(b"0\r\n\r\n").expect("a gateway");
            backend
        });
        let pool = Http1Pool::new(KeepaliveOptions::default());
        let mut body = response_body(connection, &pool, Framing::Chunked);
        let mut received = Vec::new();
        while let Some(chunk) = poll_fn(|cx| body.poll_chunk(cx)).await {
            received.extend_from_slice(&chunk.expect("a complete response"));
        }
        assert_eq!(received, b"ok");
        assert_eq!(pool.idle_count(), 1, "the connection is kept");
        drop(responding.join().expect("a backend"));
    }
}
