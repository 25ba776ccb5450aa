//! The request body as it arrives from the client. It is streamed to the upstream, or buffered first to learn its
//! length, for a plugin, or because the client is slow. A replay buffer keeps a copy for retries while it fits.
//!
//! A client that sends one byte per second never hits a read timeout, so a minimum rate applies: always for a body of
//! declared length, and for other bodies only if too many are slow. An optional deadline applies to every body.

mod collect;
mod connection;
pub mod readers;
mod slow_client;

pub use connection::ClientConnection;

use crate::{
    body_memory::BodyMemory,
    chunked::ChunkedError,
    error::{ProxyError, Refusal},
    limits::Limits,
    replay_buffer::{PART_BYTES, ReplayBuffer},
    slow_bodies::SlowBody,
    timer::ConnectionState,
    trailers::{Trailers, TrailersError},
};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use std::{
    future::poll_fn,
    rc::Rc,
    task::{Context, Poll, ready},
    time::Duration,
};
use thiserror::Error;
use troop_plugin_api::{BodyError, BodySource, Edits};

#[derive(Debug, Error, Clone, Copy, PartialEq, Eq)]
pub enum RequestBodyError {
    #[error("request body larger than allowed")]
    TooLarge,
    /// The body exceeds a plugin's size limit. The value says whether the client sent `Expect: 100-continue`.
    #[error("request body larger than a plugin allows")]
    OverPluginLimit(bool),
    #[error("request body too slow")]
    TooSlow,
    /// The client closed the connection, or the body is malformed.
    #[error("request body incomplete or malformed")]
    Broken,
    /// The disk failed or memory is short; the client is not to blame.
    #[error("request body lost by the gateway")]
    Lost,
    #[error(transparent)]
    Trailers(#[from] TrailersError),
}

/// An unneeded body up to this size is read to its end, so that the connection can be kept alive.
const DISCARD_MAX_BYTES: u64 = 64 * 1024;

/// The protocol-specific source of a request body's bytes.
pub trait BodyReader {
    /// Returns the next chunk, or `None` after the last chunk.
    fn poll_chunk(&self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, RequestBodyError>>>;

    /// Takes the trailers. Call this after the last chunk.
    fn take_trailers(&self) -> Option<Box<Trailers>>;

    /// Tells the reader that the small rest of the body is not needed. It must still be read and dropped, because the
    /// next request follows it.
    fn discard(&self);
}

pub struct RequestBody {
    /// The source of the body, or `None` if nothing is left to read.
    input: Option<Rc<dyn BodyReader>>,
    declared: Option<u64>,
    replay_buffer: ReplayBuffer,
    /// The memory reservation for the replay buffer and for the copies that plugins make.
    memory: BodyMemory,
    /// Whether a plugin could not read the body for lack of memory.
    is_refused: bool,
    replacements: u8,
    received: u64,
    /// The error that ended reading. It is remembered, because a plugin may have ignored it.
    failed: Option<RequestBodyError>,
    started_ms: Option<u64>,
    /// Since when the body has been waiting for the client.
    waiting_ms: Option<u64>,
    /// Total time of earlier waits for the client.
    waited_ms: u64,
    /// The permit that allows this body to be slower than the minimum rate, if it has one.
    slow: Option<SlowBody>,
    /// Whether an unneeded rest is read to keep the connection.
    can_discard: bool,
    trailers: Option<Box<Trailers>>,
    /// The headers whose names are not allowed as trailers. Matching trailers are removed.
    reserved: Edits,
    rules: BodyRules,
    client: Rc<dyn ClientConnection>,
}

/// The limits for one body, which can differ from the worker's defaults.
#[derive(Clone, Copy)]
struct BodyRules {
    max_bytes: u64,
    /// Whether a plugin set `max_bytes`.
    is_of_plugin: bool,
    expects_continue: bool,
    replay_max_bytes: usize,
    /// Whether both the minimum rate and the deadline are turned off.
    no_min_rate: bool,
    /// Whether the client's upload speed has already been evaluated, so that the body is not buffered again for a
    /// retry.
    is_paced: bool,
}

impl RequestBody {
    /// Creates a request body. It is boxed, because it is moved at every step of its exchange. `declared` is the
    /// client's `Content-Length`, if any, and `expects_continue` says whether the client may wait for `100 Continue`
    /// before sending the body.
    pub fn new(
        input: Option<Rc<dyn BodyReader>>,
        declared: Option<u64>,
        expects_continue: bool,
        client: Rc<dyn ClientConnection>,
    ) -> Box<Self> {
        let (limits, max_bytes) = (client.limits(), client.body_max_bytes());
        Box::new(RequestBody {
            // The body cannot be discarded if the client waits for `100 Continue`. After an error response, that client
            // may send its next request instead of the body.
            can_discard: declared.is_some_and(|bytes| bytes <= DISCARD_MAX_BYTES)
                && (input.is_none() || !expects_continue),
            declared,
            input,
            replay_buffer: ReplayBuffer::default(),
            memory: BodyMemory::new(Rc::<dyn ClientConnection>::clone(&client)),
            is_refused: false,
            replacements: 0,
            received: 0,
            failed: None,
            started_ms: None,
            waiting_ms: None,
            waited_ms: 0,
            slow: None,
            trailers: None,
            reserved: Edits::new(),
            rules: BodyRules {
                max_bytes: if max_bytes == 0 { u64::MAX } else { max_bytes },
                is_of_plugin: false,
                expects_continue,
                replay_max_bytes: limits.replay_max_bytes,
                no_min_rate: false,
                is_paced: false,
            },
            client,
        })
    }

    pub fn empty(client: Rc<dyn ClientConnection>) -> Box<Self> {
        RequestBody::new(None, Some(0), false, client)
    }

    fn limits(&self) -> &Limits {
        self.client.limits()
    }

    /// Returns the length of the body, or `None` if it is not known yet.
    pub fn length(&self) -> Option<u64> {
        self.declared
    }

    /// Whether the body has neither data nor trailers.
    pub fn is_empty(&self) -> bool {
        self.declared == Some(0) && self.trailers.is_none()
    }

    /// Returns the trailers, which are known only once the whole body has arrived.
    pub fn trailers(&self) -> Option<&Trailers> {
        self.trailers.as_deref()
    }

    /// Removes the trailers whose names `names` returns, including those that arrive later. `names` is called only if
    /// the body can have trailers.
    pub fn reserve_trailers(&mut self, names: impl FnOnce() -> Edits) {
        let is_open_stream = self.input.is_some() && self.client.is_stream();
        if is_open_stream || self.declared.is_none() || self.trailers.is_some() {
            self.reserved = names();
            self.remove_reserved_trailers();
        }
    }

    fn remove_reserved_trailers(&mut self) {
        self.trailers = self.trailers.take().and_then(|all| all.without(&self.reserved));
    }

    /// Turns off the minimum rate and the deadline. This is for gRPC, where a client may legitimately have nothing to
    /// send for a while.
    pub fn disable_min_rate(&mut self) {
        self.rules.no_min_rate = true;
    }

    /// Whether PINGs check the client's connection, so that its silence is no error.
    pub fn is_client_pinged(&self) -> bool {
        self.client.is_stream()
    }

    /// Whether the connection can be kept alive if the rest of the body is not needed.
    pub fn can_discard(&self) -> bool {
        self.input.is_none() || self.can_discard
    }

    pub fn discard_rest(&mut self) {
        match self.input.take() {
            Some(body) if self.can_discard => body.discard(),
            Some(_) => self.client.leave_body_unread(),
            None => {}
        }
    }

    /// Returns the number of bytes received so far.
    pub fn received(&self) -> u64 {
        self.received
    }

    /// Refuses a body whose declared length is too large.
    pub fn check_declared(&self) -> Result<(), RequestBodyError> {
        match self.declared {
            Some(declared) if declared > self.rules.max_bytes => Err(RequestBodyError::TooLarge),
            _ => Ok(()),
        }
    }

    /// Fails if there was not enough memory for plugins to read the body, even if the plugins ignored that error.
    pub fn check_memory(&mut self) -> Result<(), ProxyError> {
        if self.is_refused || !self.memory.move_to_service() {
            return Err(ProxyError::Refused(Refusal::MemoryShort));
        }
        Ok(())
    }

    /// Whether the body can be sent again from its start.
    pub fn can_replay(&self) -> bool {
        !self.replay_buffer.has_overflowed()
    }

    /// Stops storing the body for retries. Data that is already buffered can still be read once, but new data is not
    /// stored.
    pub fn disable_replay(&mut self) {
        self.rules.replay_max_bytes = 0;
    }

    /// Returns the data that starts at byte offset `position` of the body, and advances `position`. Returns `None` at
    /// the end of the body.
    pub fn poll_chunk(
        &mut self,
        cx: &mut Context<'_>,
        position: &mut usize,
    ) -> Poll<Option<Result<Bytes, RequestBodyError>>> {
        if let Some(chunk) = ready!(self.replay_buffer.poll_chunk(cx, *position)) {
            *position += chunk.as_ref().map_or(0, Bytes::len);
            return Poll::Ready(Some(chunk.map_err(|error| {
                tracing::error!(%error, "a request body cannot be read from its temporary file");
                RequestBodyError::Lost
            })));
        }
        let chunk = match self.poll_incoming(cx) {
            Poll::Ready(Some(Ok(chunk))) => chunk,
            other => return other,
        };
        let bytes = self.replay_buffer.memory_bytes() + chunk.len();
        if bytes > self.rules.replay_max_bytes || !self.memory.may_keep(bytes) {
            self.disable_replay();
            self.memory.release();
        }
        self.replay_buffer.keep(&chunk, self.rules.replay_max_bytes);
        *position += chunk.len();
        Poll::Ready(Some(Ok(chunk)))
    }

    fn poll_incoming(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, RequestBodyError>>> {
        let polled = match &mut self.input {
            None => return Poll::Ready(None),
            Some(_) if self.failed.is_some() => return Poll::Ready(self.failed.map(Err)),
            Some(body) => body.poll_chunk(cx),
        };
        match polled {
            Poll::Pending => {
                let now_ms = self.client.timer().running_ms();
                self.started_ms.get_or_insert(now_ms);
                self.waiting_ms.get_or_insert(now_ms);
                Poll::Pending
            }
            Poll::Ready(None) => {
                if let Some(body) = self.input.take() {
                    self.trailers = body.take_trailers();
                }
                self.remove_reserved_trailers();
                Poll::Ready(None)
            }
            Poll::Ready(Some(chunk)) => {
                let measured = chunk.and_then(|data| self.measure(data));
                self.failed = measured.as_ref().err().copied();
                Poll::Ready(Some(measured))
            }
        }
    }

    /// Buffers the body as far as it fits, so that an unknown length may become known. If `wait` is true, this waits
    /// for the client and uses a file for data that does not fit into memory. Otherwise it takes only the data that has
    /// already arrived.
    ///
    /// Kong: a buffered request is forwarded with `Content-Length` and never chunked, because some upstreams do not
    /// support chunked requests.
    pub async fn buffer_body(&mut self, wait: bool) -> Result<(), RequestBodyError> {
        let mut memory_max_bytes = self.rules.replay_max_bytes;
        loop {
            self.buffer_in_memory(wait, memory_max_bytes).await?;
            let Some(files) = self.client.body_files() else {
                return Ok(());
            };
            if !wait || self.input.is_none() {
                return Ok(());
            }
            // Suspend the client's timeout during the disk write, which has a separate timeout and is not the client's
            // fault.
            self.client
                .timer()
                .wait_without_timeout(ConnectionState::Exchange);
            if !self.replay_buffer.move_to_file(files).await {
                return Ok(());
            }
            memory_max_bytes = PART_BYTES;
            self.memory.shrink(PART_BYTES);
        }
    }

    async fn buffer_in_memory(&mut self, wait: bool, max_bytes: usize) -> Result<(), RequestBodyError> {
        self.client
            .timer()
            .wait(ConnectionState::Exchange, self.limits().body_pause_timeout);
        let mut seen = None;
        poll_fn(|cx| {
            let buffered = self.poll_buffer(cx, max_bytes);
            match buffered {
                // The codec returns the data that has arrived one chunk per poll, so poll again as long as there is
                // progress.
                Poll::Pending if !wait && seen.replace(self.received) != Some(self.received) => {
                    cx.waker().wake_by_ref();
                    Poll::Pending
                }
                Poll::Pending if !wait => Poll::Ready(Ok(())),
                Poll::Pending if self.client.timer().is_overdue() => {
                    Poll::Ready(Err(RequestBodyError::TooSlow))
                }
                other => other,
            }
        })
        .await
    }

    /// Buffers up to `max_bytes` in memory. Returns `Pending` while waiting for more data from the client.
    fn poll_buffer(&mut self, cx: &mut Context<'_>, max_bytes: usize) -> Poll<Result<(), RequestBodyError>> {
        while self.replay_buffer.memory_bytes() < max_bytes
            && self.memory.may_keep(self.replay_buffer.memory_bytes())
        {
            match ready!(self.poll_incoming(cx)) {
                Some(Ok(chunk)) => {
                    self.client.timer().extend(self.limits().body_pause_timeout);
                    self.replay_buffer.push(chunk);
                }
                Some(Err(error)) => return Poll::Ready(Err(error)),
                None => {
                    self.declared = Some(self.replay_buffer.bytes());
                    break;
                }
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Counts the bytes, and checks size and rate.
    fn measure(&mut self, data: Bytes) -> Result<Bytes, RequestBodyError> {
        self.received += data.len() as u64;
        if self.received > self.rules.max_bytes {
            return Err(match self.rules.is_of_plugin {
                true => RequestBodyError::OverPluginLimit(self.rules.expects_continue),
                false => RequestBodyError::TooLarge,
            });
        }
        let now_ms = self.client.timer().running_ms();
        // Only time spent waiting for the client counts towards the rate, because the upstream may be the one that is
        // slow.
        if let Some(since_ms) = self.waiting_ms.take() {
            self.waited_ms += now_ms.saturating_sub(since_ms);
        }
        let elapsed_ms = self
            .started_ms
            .map_or(0, |started| now_ms.saturating_sub(started));
        let deadline_ms = self.limits().body_deadline.map_or(u64::MAX, millis);
        if !self.rules.no_min_rate && (elapsed_ms > deadline_ms || self.is_too_slow()) {
            Err(RequestBodyError::TooSlow)
        } else {
            Ok(data)
        }
    }

    fn is_too_slow(&mut self) -> bool {
        let limits = self.limits();
        let counted_s = self.waited_ms.saturating_sub(millis(limits.rate_grace)) / 1_000;
        if self.received >= counted_s.saturating_mul(limits.rate_min_bytes) {
            return false;
        }
        if self.declared.is_none() && self.slow.is_none() {
            self.slow = self.client.admit_slow_body();
        }
        self.slow.is_none()
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        self.discard_rest();
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl BodySource for RequestBody {
    fn read(&mut self) -> LocalBoxFuture<'_, Result<Bytes, BodyError>> {
        Box::pin(self.collect())
    }

    fn limit(&mut self, max_bytes: u64) {
        self.rules.is_of_plugin |= max_bytes < self.rules.max_bytes;
        self.rules.max_bytes = self.rules.max_bytes.min(max_bytes);
    }

    /// Returns how often plugins have replaced the body. Replacing it also drops the trailers, because they belonged to
    /// the old body (a checksum, a signature).
    fn replacements(&self) -> u8 {
        self.replacements
    }

    fn replace(&mut self, body: Bytes) {
        self.replacements = self.replacements.wrapping_add(1);
        self.discard_rest();
        self.trailers = None;
        self.declared = Some(body.len() as u64);
        self.replay_buffer = ReplayBuffer::of(self.memory.attach(body));
    }
}

impl From<ChunkedError> for RequestBodyError {
    fn from(error: ChunkedError) -> Self {
        match error {
            ChunkedError::Malformed => RequestBodyError::Broken,
            ChunkedError::Trailers(error) => RequestBodyError::Trailers(error),
        }
    }
}

impl From<RequestBodyError> for ProxyError {
    fn from(error: RequestBodyError) -> Self {
        match error {
            RequestBodyError::TooLarge => ProxyError::BodyTooLarge,
            RequestBodyError::OverPluginLimit(expects_continue) => ProxyError::SizeLimit { expects_continue },
            RequestBodyError::TooSlow => ProxyError::RequestTimeout,
            RequestBodyError::Broken | RequestBodyError::Trailers(_) => ProxyError::BadRequest,
            RequestBodyError::Lost => ProxyError::BodyLost,
        }
    }
}
