//! A worker's pool of HTTP/2 connections to backends. A new connection is opened only when the others have no free
//! stream.
//!
//! The codec closes a whole connection on one malformed response, although RFC 9113 §8.1.1 asks to reset only the
//! stream. So connections carry few streams, and a backend that sent such a response temporarily gets one connection
//! per stream. A request that has not been sent at all is moved to another connection.

use crate::{
    options::KeepaliveOptions,
    protections::admission::transfer_memory::{TransferCharge, TransferMemory},
    upstream::{
        http2::{
            liveness::{Liveness, ProbedIo},
            request_body::Http2RequestBody,
        },
        io::UpstreamIo,
        pool::ConnectionKey,
    },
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

/// The flow-control window for a response. It is reserved in the worker's transfer memory, because the backend fills it
/// if the client does not read.
const STREAM_WINDOW_BYTES: u32 = 256 * 1024;

/// The flow-control window for a response for which there is no transfer memory. The codec gives all streams of a
/// connection the same window, so such responses use connections of their own.
const SMALL_WINDOW_BYTES: u32 = 32 * 1024;

/// The maximum number of streams per connection, unless the backend allows fewer. It is low, because one lost packet
/// delays all streams of a connection and one malformed response ends them all.
const STREAMS_MAX: usize = 32;

/// How long a backend gets a separate connection for each stream after it sent a malformed response. This is long
/// enough that a backend which keeps misbehaving does hardly any harm.
const ISOLATION_MS: u64 = 10 * 60 * 1_000;

pub(crate) struct Http2Pool {
    options: KeepaliveOptions,
    head_max_bytes: Cell<usize>,
    memory: Rc<TransferMemory>,
    connections: RefCell<FxHashMap<ConnectionKey, Vec<Rc<Http2Connection>>>>,
    /// Backends that get one connection per stream, and until when.
    isolated: RefCell<FxHashMap<ConnectionKey, u64>>,
}

struct Http2Connection {
    key: ConnectionKey,
    sender: http2::SendRequest<Http2RequestBody>,
    /// Concurrent streams that the backend allows.
    streams_max: Rc<Cell<usize>>,
    stream_window_bytes: u32,
    liveness: Rc<Liveness>,
    streams: Cell<usize>,
    requests: Cell<u64>,
    /// When the last stream ended, or the connection was opened.
    idle_since_ms: Cell<u64>,
}

/// A guard for one stream slot of a connection. Dropping it frees the slot.
pub(crate) struct StreamPermit {
    connection: Rc<Http2Connection>,
    pool: Rc<Http2Pool>,
    now_ms: u64,
    _window: TransferCharge,
}

impl Http2Pool {
    pub fn new(options: KeepaliveOptions, head_max_bytes: usize, memory: Rc<TransferMemory>) -> Rc<Self> {
        Rc::new(Http2Pool {
            memory,
            options,
            head_max_bytes: Cell::new(head_max_bytes),
            connections: RefCell::default(),
            isolated: RefCell::default(),
        })
    }

    /// Sets the size limit of response heads. It applies only to new connections.
    pub fn set_head_max(&self, bytes: usize) {
        self.head_max_bytes.set(bytes);
    }

    /// Reserves a stream on an open connection, if one has a free slot.
    pub fn take(self: &Rc<Self>, key: &ConnectionKey, now_ms: u64) -> Option<StreamPermit> {
        let connections = self.connections.borrow();
        let connections = connections.get(key)?;
        let is_isolated = self
            .isolated
            .borrow()
            .get(key)
            .is_some_and(|until| now_ms < *until);
        let max = if is_isolated { 1 } else { STREAMS_MAX };
        let (window_bytes, window) = self.reserve_window();
        let connection = connections.iter().find(|connection| {
            connection.stream_window_bytes == window_bytes && self.has_room(connection, max)
        })?;
        Some(self.permit(connection, window, now_ms))
    }

    /// Returns the size of the window for one more response, and the reservation for it.
    fn reserve_window(&self) -> (u32, TransferCharge) {
        let mut window = self.memory.charge();
        if window.resize(STREAM_WINDOW_BYTES as usize) {
            (STREAM_WINDOW_BYTES, window)
        } else {
            (SMALL_WINDOW_BYTES, window)
        }
    }

    /// Performs the HTTP/2 handshake on a new connection, and reserves a stream on it.
    pub async fn connect(
        self: &Rc<Self>,
        key: &ConnectionKey,
        stream: UpstreamIo,
        now_ms: u64,
    ) -> Result<StreamPermit, hyper::Error> {
        let liveness = Rc::<Liveness>::default();
        let (stream_window_bytes, window) = self.reserve_window();
        // The connection's window covers the windows of all streams, so that unread responses cannot block the others.
        let handshake = http2::Builder::new(LocalExecutor)
            .initial_stream_window_size(stream_window_bytes)
            .initial_connection_window_size(stream_window_bytes * STREAMS_MAX as u32)
            .max_header_list_size(u32::try_from(self.head_max_bytes.get()).unwrap_or(u32::MAX))
            .handshake(TokioIo::new(ProbedIo::new(stream, Rc::clone(&liveness))))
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
            stream_window_bytes,
            liveness,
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
        Ok(self.permit(&connection, window, now_ms))
    }

    fn permit(
        self: &Rc<Self>,
        connection: &Rc<Http2Connection>,
        window: TransferCharge,
        now_ms: u64,
    ) -> StreamPermit {
        connection.streams.set(connection.streams.get() + 1);
        connection.requests.set(connection.requests.get() + 1);
        connection.liveness.request_sent(now_ms);
        StreamPermit {
            connection: Rc::clone(connection),
            pool: Rc::clone(self),
            _window: window,
            now_ms,
        }
    }

    fn has_room(&self, connection: &Http2Connection, max: usize) -> bool {
        let max = connection.streams_max.get().min(max);
        !connection.sender.is_closed()
            && !self.is_used_up(connection)
            && connection.streams.get() < max
            && !connection.liveness.is_silent()
    }

    fn is_used_up(&self, connection: &Http2Connection) -> bool {
        self.options.requests_max > 0 && connection.requests.get() >= self.options.requests_max
    }

    /// Removes the connections to the given backends from the pool. Their open streams continue.
    pub fn close(&self, removed: &RemovedAddresses) {
        let mut connections = self.connections.borrow_mut();
        connections.retain(|key, _| !removed.contains(key.address));
    }

    /// Probes silent connections, and removes those that are closed or dead, have reached their request limit, or have
    /// been idle for too long. Their open streams continue.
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
                connection.liveness.tick(now_ms);
                if connection.liveness.is_silent() && connection.streams.get() == 0 {
                    tracing::warn!(peer = %connection.key.address, "an upstream HTTP/2 connection has gone silent and is closed");
                    return false;
                }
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

    /// Removes this stream's connection from the pool, so that no other request uses it.
    pub fn mark_broken(&self) {
        let connection = &self.connection;
        if let Some(connections) = self.pool.connections.borrow_mut().get_mut(&connection.key) {
            connections.retain(|other| !Rc::ptr_eq(other, connection));
        }
    }

    /// Records a failed request. If the codec closed the connection because of malformed input, the backend temporarily
    /// gets a separate connection for each stream.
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

    /// Updates the time of the stream's last use, from which the connection's idle time is counted.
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
