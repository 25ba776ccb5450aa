//! One HTTP/2 client connection. Each stream is served like a connection of its own ([`Client::for_stream`]).
//!
//! The codec limits frames, headers, windows and concurrent streams. This file limits idle time, requests per
//! connection, resets (rapid reset: they cost the client nothing and us an upstream request), and streams
//! whose response is not read. The codec spawns a task per stream; [`StreamFuture`] checks its deadlines.

use crate::{
    downstream::{client_io::ClientIo, http2_headers::response_map, http2_io::Http2Io, websocket_over_http2},
    http::{
        client_request::ClientRequest,
        known_header::KnownHeader,
        optional_body::OptionalBody,
        request_body::{ClientConnection, RequestBody},
    },
    in_place::boxed,
    proxy::{
        self, client::Client, client_response::ClientResponse, flush_tracker::FlushTracker,
        refused_head::log_unreadable_request, response_body::ResponseBody,
    },
    timer::ConnectionState,
};
use http::{HeaderValue, Request, Response, header};
use hyper::{body::Incoming, rt::Executor, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::{
    cell::{Cell, RefCell},
    convert::Infallible,
    error::Error as _,
    future::{Future, poll_fn},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
    time::Duration,
};

/// How long a client may take to close after `GOAWAY`.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Initial window of a stream: a request body of usual size arrives without waiting for us.
const STREAM_WINDOW_BYTES: u32 = 256 * 1024;

/// The codec refuses heads by itself that are this many times as large as allowed, and nobody logs them. Those in
/// between are refused like other requests. Clients are told the real limit ([`Http2Io`]).
const HEAD_FACTOR: usize = 4;

/// How much of a response body the codec buffers per stream.
const SEND_BUFFER_MAX_BYTES: usize = 64 * 1024;

struct Http2Connection {
    client: Rc<Client>,
    /// Streams and WebSockets that are not over.
    open: Cell<u64>,
    /// Streams that were reset before their response, or whose response was not read.
    resets: Cell<u64>,
    /// When the client last read something, on any stream.
    last_progress_ms: Cell<u64>,
    /// A stream was dropped while no other one made progress.
    stalled: Cell<bool>,
    /// `GOAWAY` was sent.
    closing: Cell<bool>,
    /// The stream that the codec is about to spawn a task for.
    next: RefCell<Option<(Rc<Client>, ConnectionHold)>>,
}

/// While one exists, the connection is not idle.
pub(super) struct ConnectionHold(Rc<Http2Connection>);

impl ConnectionHold {
    fn new(connection: &Rc<Http2Connection>) -> Self {
        connection
            .client
            .timer
            .wait_without_timeout(ConnectionState::Exchange);
        connection.open.set(connection.open.get() + 1);
        ConnectionHold(Rc::clone(connection))
    }
}

impl Drop for ConnectionHold {
    fn drop(&mut self) {
        let connection = &self.0;
        connection.open.set(connection.open.get() - 1);
        connection.set_idle_timeout();
    }
}

/// Not `async`: the future would keep room for `client`.
pub(crate) fn serve_connection(mut client: Client, stream: ClientIo) -> impl Future<Output = ()> {
    let flushed = Rc::new(FlushTracker::default());
    client.flushed = Some(Rc::clone(&flushed));
    serve(Rc::new(client), stream, flushed)
}

async fn serve(client: Rc<Client>, stream: ClientIo, flushed: Rc<FlushTracker>) {
    let connection = Rc::new(Http2Connection {
        client: Rc::clone(&client),
        open: Cell::new(0),
        resets: Cell::new(0),
        last_progress_ms: Cell::new(client.timer.now_ms()),
        stalled: Cell::new(false),
        closing: Cell::new(false),
        next: RefCell::default(),
    });
    let serving = Rc::clone(&connection);
    let service = service_fn(move |request| serving.serve_stream(request));
    let io = Http2Io::new(stream, Rc::clone(&client), Rc::clone(&flushed));
    let mut codec = builder(&connection).serve_connection(TokioIo::new(io.clone()), service);
    let ended = poll_fn(|cx| {
        client.timer.register_waker(cx);
        if !connection.closing.get() && connection.should_close() {
            connection.closing.set(true);
            connection.set_idle_timeout();
            Pin::new(&mut codec).graceful_shutdown();
        }
        let polled = Pin::new(&mut codec).poll(cx);
        let is_broken = matches!(io.poll_send(cx), Poll::Ready(Err(_)));
        match polled {
            Poll::Ready(ended) => Poll::Ready(ended),
            Poll::Pending if is_broken || connection.should_abort() => Poll::Ready(Ok(())),
            Poll::Pending => {
                flushed.poll_completed(cx);
                Poll::Pending
            }
        }
    });
    if let Err(error) = ended.await {
        tracing::debug!(client = %client.address_text, %error, "client connection failed");
        if is_refusal(&error) {
            log_unreadable_request(&client);
        }
    }
}

/// Whether the codec ended the connection because it could not read what the client sent.
fn is_refusal(error: &hyper::Error) -> bool {
    let source = error
        .source()
        .and_then(|source| source.downcast_ref::<h2::Error>());
    source.is_some_and(|source| source.is_go_away() && source.is_library())
}

fn builder(connection: &Rc<Http2Connection>) -> http2::Builder<LocalExecutor> {
    let limits = &connection.client.worker.options.limits;
    let head_max_bytes = limits.head_max_bytes.saturating_mul(HEAD_FACTOR);
    let mut builder = http2::Builder::new(LocalExecutor(Rc::clone(connection)));
    // gRPC calls may be quiet for hours: PINGs show whether their client is still there.
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(limits.http2_ping_interval)
        .keep_alive_timeout(limits.http2_ping_timeout);
    builder
        .auto_date_header(false)
        .enable_connect_protocol()
        .max_concurrent_streams(limits.http2_streams_max)
        .max_header_list_size(u32::try_from(head_max_bytes).unwrap_or(u32::MAX))
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(connection_window_bytes(limits.http2_streams_max))
        .max_send_buf_size(SEND_BUFFER_MAX_BYTES);
    builder
}

/// Initial window of a connection: room for all streams, so that uploads which stand still leave the others
/// theirs.
fn connection_window_bytes(streams_max: u32) -> u32 {
    // RFC 9113 §6.9.1
    const WINDOW_MAX_BYTES: u32 = (1 << 31) - 1;
    STREAM_WINDOW_BYTES
        .saturating_mul(streams_max)
        .clamp(STREAM_WINDOW_BYTES, WINDOW_MAX_BYTES)
}

impl Http2Connection {
    fn serve_stream(
        self: &Rc<Self>,
        mut request: Request<Incoming>,
    ) -> impl Future<Output = Result<Response<ResponseBody>, Infallible>> + use<> {
        let client = &self.client;
        let is_first = client.requests.get() == 0;
        client.requests.set(client.requests.get() + 1);
        let stream = Rc::new(client.for_stream());
        let next = (Rc::clone(&stream), ConnectionHold::new(self));
        self.next.replace(Some(next));
        join_cookies(&mut request);
        let websocket = websocket_over_http2::into_http1_upgrade(&mut request)
            .map(|websocket| (websocket, ConnectionHold::new(self)));
        // The codec's head is freed at once, so the next request finds its memory in the processor's cache.
        let (parts, body) = request.into_parts();
        let head = ClientRequest::from_http2(&parts);
        let expects_continue = head.headers.contains(KnownHeader::Expect);
        // On the heap: the codec moves this future several times, and it has some kilobytes.
        boxed(|| async move {
            let client: Rc<dyn ClientConnection> = Rc::clone(&stream) as _;
            let body = RequestBody::from_http2(body, expects_continue, Rc::clone(&client));
            let body = OptionalBody::new(body, client);
            let response = proxy::serve(&stream, head, body).await;
            if let Some((websocket, hold)) = websocket {
                websocket.open(stream, hold);
            }
            Ok::<_, Infallible>(for_http2(response, is_first))
        })
    }

    /// Starts the idle timeout if no stream is open.
    fn set_idle_timeout(&self) {
        let timeout = if self.closing.get() {
            CLOSE_TIMEOUT
        } else {
            self.client.worker.options.limits.idle_timeout
        };
        if self.open.get() == 0 {
            self.client.timer.wait(ConnectionState::Idle, timeout);
        }
    }

    fn is_overdue(&self) -> bool {
        self.open.get() == 0 && self.client.timer.is_overdue()
    }

    /// Whether to send `GOAWAY`.
    fn should_close(&self) -> bool {
        self.client.closes_after_request() || self.is_overdue() || self.stalled.get()
    }

    fn record_progress(&self) {
        self.last_progress_ms.set(self.client.timer.now_ms());
    }

    /// A stream whose response is not read is reset (`CANCEL`). If no other stream made progress meanwhile,
    /// the client gets a `GOAWAY`.
    fn drop_stalled_stream(&self) {
        self.resets.set(self.resets.get() + 1);
        let stood_ms = self
            .client
            .timer
            .now_ms()
            .saturating_sub(self.last_progress_ms.get());
        let grace_ms = self.client.worker.options.limits.rate_grace.as_millis();
        if u128::from(stood_ms) >= grace_ms {
            self.stalled.set(true);
        }
        tracing::debug!(client = %self.client.address_text, stood_ms, "client does not read its response; stream reset");
    }

    /// Whether to close the connection without waiting for the client.
    fn should_abort(&self) -> bool {
        let limit = self.client.worker.options.limits.http2_resets_max;
        let taken_back = self.resets.get();
        let mostly = taken_back.saturating_mul(2) > self.client.requests.get();
        if taken_back > limit && mostly {
            tracing::debug!(client = %self.client.address_text, taken_back, "client resets too many streams (rapid reset)");
            return true;
        }
        // The socket accepts nothing, or the client does not close after `GOAWAY`.
        self.client.timer.is_stalled() || (self.closing.get() && self.is_overdue())
    }
}

fn for_http2(mut response: ClientResponse, is_first: bool) -> Response<ResponseBody> {
    response.body.filter_if_empty();
    let mut converted = Response::new(response.body);
    *converted.status_mut() = response.status;
    *converted.headers_mut() = response_map(response.headers);
    // One id enters HPACK's table, so that later responses refer to its name instead of encoding it again.
    if is_first && let Some(id) = converted.headers_mut().get_mut("x-kong-request-id") {
        id.set_sensitive(false);
    }
    converted
}

/// RFC 9113 §8.2.3: a client may send each cookie in a field of its own; origins behind HTTP/1.1 expect one.
fn join_cookies(request: &mut Request<Incoming>) {
    let headers = request.headers_mut();
    if headers.len() == headers.keys_len() {
        return;
    }
    let mut cookies = headers.get_all(header::COOKIE).iter();
    let (Some(_), Some(_)) = (cookies.next(), cookies.next()) else {
        return;
    };
    let all: Vec<&[u8]> = headers
        .get_all(header::COOKIE)
        .iter()
        .map(HeaderValue::as_bytes)
        .collect();
    if let Ok(joined) = HeaderValue::from_bytes(&all.join(&b"; "[..])) {
        headers.insert(header::COOKIE, joined);
    }
}

/// Spawns the codec's tasks on this worker.
#[derive(Clone)]
struct LocalExecutor(Rc<Http2Connection>);

impl<F: Future + 'static> Executor<F> for LocalExecutor {
    fn execute(&self, task: F) {
        match self.0.next.take() {
            Some((stream, hold)) => {
                tokio::task::spawn_local(StreamFuture {
                    task: Box::pin(task),
                    stream,
                    written_bytes: 0,
                    hold,
                });
            }
            None => {
                tokio::task::spawn_local(async move { _ = task.await });
            }
        }
    }
}

/// One stream, from its request to the last byte of its response.
struct StreamFuture<F> {
    task: Pin<Box<F>>,
    stream: Rc<Client>,
    /// What the client had read of the response at the last check.
    written_bytes: u64,
    hold: ConnectionHold,
}

impl<F> StreamFuture<F> {
    /// Whether the client does not read its response.
    fn is_stalled(&mut self) -> bool {
        let stream = &self.stream;
        if self.written_bytes != stream.min_rate.bytes() {
            self.written_bytes = stream.min_rate.bytes();
            self.hold.0.record_progress();
        }
        // While the upstream is awaited, the state is another one.
        if stream.timer.state() == ConnectionState::Response {
            stream.write_blocked();
        }
        stream.timer.is_stalled()
    }
}

impl<F: Future> Future for StreamFuture<F> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.stream.timer.register_waker(cx);
        match self.task.as_mut().poll(cx) {
            Poll::Ready(_) => {
                self.hold.0.record_progress();
                Poll::Ready(())
            }
            // The codec resets a stream whose task is dropped.
            Poll::Pending if self.is_stalled() => {
                self.hold.0.drop_stalled_stream();
                Poll::Ready(())
            }
            Poll::Pending => Poll::Pending,
        }
    }
}

impl<F> Drop for StreamFuture<F> {
    fn drop(&mut self) {
        if !self.stream.responded.get() {
            let taken_back = &self.hold.0.resets;
            taken_back.set(taken_back.get() + 1);
        }
    }
}
