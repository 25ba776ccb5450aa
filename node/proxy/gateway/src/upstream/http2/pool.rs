//! HTTP/2 connections to backends, per worker. A new one is opened only when all others have no stream left.
//!
//! The codec closes a whole connection for one malformed response (RFC 9113 §8.1.1 asks to reset only the
//! stream). So streams per connection are few, and a backend that once sent such a response gets one
//! connection per stream for a while. A request of which nothing was sent takes another connection.

use crate::{
    options::KeepaliveOptions,
    upstream::{http2::request_body::Http2RequestBody, io::UpstreamIo, pool::ConnectionKey},
};
use hyper::{client::conn::http2, rt::Executor};
use hyper_util::rt::TokioIo;
use rustc_hash::FxHashMap;
use std::{
    cell::{Cell, RefCell},
    error::Error as _,
    future::poll_fn,
    pin::Pin,
    rc::Rc,
};
use troop_endpoints::RemovedAddresses;

/// Initial window of a response.
const STREAM_WINDOW_BYTES: u32 = 256 * 1024;

/// Streams per connection, if the backend allows as many: they share one TCP connection, one lost packet
/// holds up all of them, and one malformed response ends all of them.
const STREAMS_MAX: usize = 32;

/// For how long each stream has its own connection after a malformed response: long enough that a backend
/// that goes on like that does hardly any harm.
const ISOLATION_MS: u64 = 10 * 60 * 1_000;

/// Initial window of a connection: room for all streams, so that responses which no client reads leave the
/// others theirs.
const CONNECTION_WINDOW_BYTES: u32 = STREAM_WINDOW_BYTES * STREAMS_MAX as u32;

pub(crate) struct Http2Pool {
    options: KeepaliveOptions,
    head_max_bytes: Cell<usize>,
    connections: RefCell<FxHashMap<ConnectionKey, Vec<Rc<Http2Connection>>>>,
    /// Backends that get one connection per stream, and until when.
    isolated: RefCell<FxHashMap<ConnectionKey, u64>>,
}

struct Http2Connection {
    key: ConnectionKey,
    sender: http2::SendRequest<Http2RequestBody>,
    /// Concurrent streams that the backend allows.
    streams_max: Rc<Cell<usize>>,
    streams: Cell<usize>,
    requests: Cell<u64>,
    /// When the last stream ended, or the connection was opened.
    idle_since_ms: Cell<u64>,
}

/// One stream of a connection, released when dropped.
pub(crate) struct StreamPermit {
    connection: Rc<Http2Connection>,
    pool: Rc<Http2Pool>,
    now_ms: u64,
}

impl Http2Pool {
    pub fn new(options: KeepaliveOptions, head_max_bytes: usize) -> Rc<Self> {
        Rc::new(Http2Pool {
            options,
            head_max_bytes: Cell::new(head_max_bytes),
            connections: RefCell::default(),
            isolated: RefCell::default(),
        })
    }

    /// For new connections.
    pub fn set_head_max(&self, bytes: usize) {
        self.head_max_bytes.set(bytes);
    }

    /// A stream on an open connection.
    pub fn take(self: &Rc<Self>, key: &ConnectionKey, now_ms: u64) -> Option<StreamPermit> {
        let connections = self.connections.borrow();
        let connections = connections.get(key)?;
        let is_isolated = self
            .isolated
            .borrow()
            .get(key)
            .is_some_and(|until| now_ms < *until);
        let max = if is_isolated { 1 } else { STREAMS_MAX };
        let connection = connections
            .iter()
            .find(|connection| self.has_room(connection, max))?;
        Some(self.permit(connection, now_ms))
    }

    /// A stream on a new connection.
    pub async fn connect(
        self: &Rc<Self>,
        key: &ConnectionKey,
        stream: UpstreamIo,
        now_ms: u64,
    ) -> Result<StreamPermit, hyper::Error> {
        let handshake = http2::Builder::new(LocalExecutor)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_header_list_size(u32::try_from(self.head_max_bytes.get()).unwrap_or(u32::MAX))
            .handshake(TokioIo::new(stream))
            .await;
        let (sender, mut connection) = handshake?;
        let streams_max = Rc::new(Cell::new(STREAMS_MAX));
        let limit = Rc::clone(&streams_max);
        tokio::task::spawn_local(async move {
            let driving = poll_fn(|cx| {
                let driven = Pin::new(&mut connection).poll(cx);
                limit.set(connection.current_max_send_streams());
                driven
            });
            if let Err(error) = driving.await {
                tracing::debug!(%error, "upstream HTTP/2 connection failed");
            }
        });
        let connection = Rc::new(Http2Connection {
            key: key.clone(),
            sender,
            streams_max,
            streams: Cell::new(0),
            requests: Cell::new(0),
            idle_since_ms: Cell::new(now_ms),
        });
        if self.options.pool_size > 0 {
            let mut connections = self.connections.borrow_mut();
            connections
                .entry(key.clone())
                .or_default()
                .push(Rc::clone(&connection));
        }
        Ok(self.permit(&connection, now_ms))
    }

    fn permit(self: &Rc<Self>, connection: &Rc<Http2Connection>, now_ms: u64) -> StreamPermit {
        connection.streams.set(connection.streams.get() + 1);
        connection.requests.set(connection.requests.get() + 1);
        StreamPermit {
            connection: Rc::clone(connection),
            pool: Rc::clone(self),
            now_ms,
        }
    }

    fn has_room(&self, connection: &Http2Connection, max: usize) -> bool {
        let max = connection.streams_max.get().min(max);
        !connection.sender.is_closed() && !self.is_used_up(connection) && connection.streams.get() < max
    }

    fn is_used_up(&self, connection: &Http2Connection) -> bool {
        self.options.requests_max > 0 && connection.requests.get() >= self.options.requests_max
    }

    /// Removes the connections to these backends; their open streams go on.
    pub fn close(&self, removed: &RemovedAddresses) {
        let mut connections = self.connections.borrow_mut();
        connections.retain(|key, _| !removed.contains(key.address));
    }

    /// Removes connections that are closed, used up, or idle for too long; their open streams go on.
    pub fn prune(&self, now_ms: u64) {
        let idle_max = u64::try_from(self.options.idle_timeout.as_millis()).unwrap_or(u64::MAX);
        self.isolated.borrow_mut().retain(|_, until| now_ms < *until);
        let is_idle = |connection: &Http2Connection| {
            idle_max > 0
                && connection.streams.get() == 0
                && now_ms.saturating_sub(connection.idle_since_ms.get()) > idle_max
        };
        self.connections.borrow_mut().retain(|_, connections| {
            connections.retain(|connection| {
                !connection.sender.is_closed() && !self.is_used_up(connection) && !is_idle(connection)
            });
            !connections.is_empty()
        });
    }
}

impl StreamPermit {
    pub fn sender(&self) -> http2::SendRequest<Http2RequestBody> {
        self.connection.sender.clone()
    }

    /// No other request takes this connection.
    pub fn mark_broken(&self) {
        let connection = &self.connection;
        if let Some(connections) = self.pool.connections.borrow_mut().get_mut(&connection.key) {
            connections.retain(|other| !Rc::ptr_eq(other, connection));
        }
    }

    /// A request on this connection failed. If the codec closed the connection because of what the backend
    /// sent, the backend's next streams are isolated.
    pub fn failed(&self, error: &hyper::Error) {
        let cause = error
            .source()
            .and_then(|source| source.downcast_ref::<h2::Error>());
        if cause.is_some_and(|cause| cause.is_go_away() && cause.is_library()) {
            let until = self.now_ms.saturating_add(ISOLATION_MS);
            let before = self
                .pool
                .isolated
                .borrow_mut()
                .insert(self.connection.key.clone(), until);
            if before.is_none() {
                tracing::warn!(peer = %self.connection.key.address, %error, "malformed HTTP/2 response closed an upstream connection with all its streams");
            }
        }
    }

    /// The stream is still in use at this time.
    pub fn touch(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
    }
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        self.connection.streams.set(self.connection.streams.get() - 1);
        self.connection.idle_since_ms.set(self.now_ms);
    }
}

/// Spawns the codec's tasks on this worker.
#[derive(Clone)]
struct LocalExecutor;

impl<F: Future + 'static> Executor<F> for LocalExecutor {
    fn execute(&self, task: F) {
        tokio::task::spawn_local(async move { _ = task.await });
    }
}
