//! The connection logic that HTTP/2 and HTTP/3 share.
//!
//! It limits the idle time, the requests per connection, the [rate of stream resets](ResetPace), and streams whose
//! response is not read. Each stream is treated like a separate connection ([`Client::for_stream`]).

use crate::{downstream::stream_resets::ResetPace, proxy::client::Client};
use std::{
    cell::{Cell, RefCell},
    pin::Pin,
    rc::{Rc, Weak},
    task::{Context, Poll, Waker},
    time::Duration,
};
use troop_http::ConnectionState;

/// How long a client may take to close after `GOAWAY`, once it has had the time to read its responses.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The speed of the slowest line for which a closing connection waits although the client is silent, which is 16 KB/s.
const SLOWEST_BYTES_PER_MS: u64 = 16;
/// How much can wait in the buffers of a client. This is the largest receive buffer of Linux, and the largest stream
/// window of Chromium and quic-go.
const UNREAD_MAX_BYTES: u64 = 6 << 20;

/// The codec itself rejects request heads that exceed the configured limit by this factor. A head between the two
/// limits is rejected like any other invalid request, with an error status and a log entry.
pub(super) const HEAD_FACTOR: usize = 4;

pub(super) struct MultiplexedConnection {
    pub client: Rc<Client>,
    /// The number of open streams and WebSockets.
    open: Cell<u64>,
    pub resets: ResetPace,
    /// When the client last read response data on any stream.
    last_progress_ms: Cell<u64>,
    /// The total number of bytes that streams have sent after being blocked by the client.
    contended_bytes: Cell<u64>,
    /// When a client on the slowest line will have read all that the streams have sent.
    read_at_ms: Cell<u64>,
    /// The idle timeout, if it is not the configured one.
    short_idle_timeout: Cell<Option<Duration>>,
    /// Whether a stalled stream was reset while no other stream of this connection made progress.
    stalled: Cell<bool>,
    is_paused: Cell<bool>,
    /// The tasks of the streams that were woken during a pause.
    paused: RefCell<Vec<Waker>>,
    /// Whether the connection has begun to close.
    closing: Cell<bool>,
}

/// A guard that keeps the connection from counting as idle.
pub(super) struct ConnectionHold(Rc<MultiplexedConnection>);

impl ConnectionHold {
    pub fn new(connection: &Rc<MultiplexedConnection>) -> Self {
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

impl MultiplexedConnection {
    pub fn new(client: Rc<Client>) -> Rc<Self> {
        Rc::new(MultiplexedConnection {
            open: Cell::new(0),
            resets: ResetPace::new(&client.worker.options.limits),
            last_progress_ms: Cell::new(client.timer.running_ms()),
            contended_bytes: Cell::new(0),
            read_at_ms: Cell::new(0),
            short_idle_timeout: Cell::new(None),
            stalled: Cell::new(false),
            is_paused: Cell::new(false),
            paused: RefCell::default(),
            closing: Cell::new(false),
            client,
        })
    }

    #[inline]
    pub fn open_stream(self: &Rc<Self>) -> (Rc<Client>, ConnectionHold) {
        self.client.requests.update(|requests| requests + 1);
        (Rc::new(self.client.for_stream()), ConnectionHold::new(self))
    }

    /// Returns true exactly once, when the caller must send `GOAWAY`.
    #[inline]
    pub fn begins_to_close(&self) -> bool {
        let begins = !self.closing.get() && self.should_close();
        if begins {
            self.closing.set(true);
            self.set_idle_timeout();
        }
        begins
    }

    pub fn open_streams(&self) -> u64 {
        self.open.get()
    }

    /// Stops all streams until [`resume`](Self::resume) is called.
    pub fn pause(&self) {
        self.is_paused.set(true);
    }

    pub fn resume(&self) {
        self.is_paused.set(false);
        self.paused.take().into_iter().for_each(Waker::wake);
    }

    #[cold]
    fn wake_after_pause(&self, waker: &Waker) {
        let mut paused = self.paused.borrow_mut();
        if !paused.iter().any(|known| known.will_wake(waker)) {
            paused.push(waker.clone());
        }
    }

    /// Sends `GOAWAY` as soon as the connection has had no stream for `timeout`.
    pub fn close_when_idle_for(&self, timeout: Duration) {
        self.short_idle_timeout.set(Some(timeout));
        self.set_idle_timeout();
    }

    /// Returns how long a slow client may still need to read what it has been sent. Neither protocol tells that: data
    /// that has been acknowledged may still wait in a load balancer or in the client, and is lost if the connection ends.
    pub fn unread_time(&self) -> Duration {
        Duration::from_millis(self.read_at_ms.get().saturating_sub(self.client.timer.now_ms()))
    }

    /// Returns how long ago a slow client that never paused finished reading, or `None` if it had nothing to read.
    pub fn time_since_read(&self) -> Option<Duration> {
        let since_ms = self.client.timer.now_ms().saturating_sub(self.read_at_ms.get());
        (self.client.requests.get() > 0).then(|| Duration::from_millis(since_ms))
    }

    /// Whether no stream is open, and a slow client may need more than `time` for what it has been sent.
    #[inline]
    pub fn may_be_unread_for(&self, time: Duration) -> bool {
        self.open.get() == 0 && self.read_at_ms.get() > self.client.timer.now_ms() + time.as_millis() as u64
    }

    /// Corrects [`unread_time`](Self::unread_time), because the client has shown that it has read all but `bytes`.
    pub fn limit_unread(&self, bytes: u64) {
        let read_at_ms = self.client.timer.now_ms() + bytes / SLOWEST_BYTES_PER_MS;
        self.read_at_ms.update(|estimate_ms| estimate_ms.min(read_at_ms));
        if self.closing.get() {
            self.set_idle_timeout();
        }
    }

    fn count_sent(&self, bytes: u64) {
        let now_ms = self.client.timer.now_ms();
        let read_at_ms = self.read_at_ms.get().max(now_ms) + bytes / SLOWEST_BYTES_PER_MS;
        self.read_at_ms
            .set(read_at_ms.min(now_ms + UNREAD_MAX_BYTES / SLOWEST_BYTES_PER_MS));
    }

    /// Starts the idle timeout if no stream is open.
    fn set_idle_timeout(&self) {
        if self.open.get() == 0 {
            let configured = self.client.worker.options.limits.idle_timeout;
            let timeout = match self.closing.get() {
                true => CLOSE_TIMEOUT + self.unread_time(),
                false => self.short_idle_timeout.get().unwrap_or(configured),
            };
            self.client.timer.wait(ConnectionState::Idle, timeout);
        }
    }

    fn is_overdue(&self) -> bool {
        self.open.get() == 0 && self.client.timer.is_overdue()
    }

    /// Whether to send `GOAWAY`.
    fn should_close(&self) -> bool {
        self.client.closes_after_request()
            || self.is_overdue()
            || self.stalled.get()
            || self.resets.is_exceeded()
    }

    fn record_progress(&self) {
        self.last_progress_ms.set(self.client.timer.running_ms());
    }

    /// Records that a stream is being reset (`CANCEL`) because the client does not read its response. If no other
    /// stream has made progress meanwhile, the connection is marked as stalled, so that the client gets a `GOAWAY`.
    fn drop_stalled_stream(&self) {
        let stalled_ms = self
            .client
            .timer
            .running_ms()
            .saturating_sub(self.last_progress_ms.get());
        let grace_ms = self.client.worker.options.limits.rate_grace.as_millis();
        if u128::from(stalled_ms) >= grace_ms {
            self.stalled.set(true);
        }
        tracing::debug!(client = %self.client.address_text, stood_ms = stalled_ms, "client does not read its response; stream reset");
    }

    /// Whether to close the connection without waiting for the client.
    pub fn should_abort(&self) -> bool {
        if self.resets.is_far_exceeded() {
            tracing::debug!(client = %self.client.address_text, "client resets too many streams (rapid reset)");
            return true;
        }
        self.client.timer.is_stalled()
    }

    /// Whether the last stream has ended, and the client has not closed in time after `GOAWAY`.
    pub fn has_waited_for_close(&self) -> bool {
        self.closing.get() && self.is_overdue()
    }
}

/// Runs the task of one stream, from its request to the last byte of its response, and ends it if the client stops
/// reading.
pub(super) struct StreamFuture<F> {
    task: Pin<Box<F>>,
    stream: Rc<Client>,
    opened_ms: u64,
    /// The number of response bytes that the client had read at the last check.
    written_bytes: u64,
    /// The connection's `contended_bytes` at the last check, if the stream was waiting for the client then.
    waits_since: Option<u64>,
    hold: ConnectionHold,
}

impl<F> StreamFuture<F> {
    pub fn new(task: Pin<Box<F>>, stream: Rc<Client>, hold: ConnectionHold) -> Self {
        StreamFuture {
            task,
            opened_ms: stream.timer.now_ms(),
            stream,
            written_bytes: 0,
            waits_since: None,
            hold,
        }
    }

    /// Returns how many bytes the other blocked streams of the connection have sent since the last check. Returns 0 if
    /// this stream was not waiting for the client.
    fn take_sibling_bytes(&mut self) -> u64 {
        let (contended, sent_bytes) = (&self.hold.0.contended_bytes, self.stream.newly_sent_bytes.take());
        self.hold.0.count_sent(sent_bytes);
        let since = self.waits_since.take();
        since.map_or(0, |since| contended.replace(contended.get() + sent_bytes) - since)
    }

    /// Whether the client has stopped reading this stream's response.
    ///
    /// On a slow link, streams take turns, and a stream may wait long for its turn. So each waiting stream is credited
    /// with an equal share of what the others have sent. A client with many streams must still reach the minimum rate
    /// for each of them.
    fn is_stalled(&mut self, sibling_bytes: u64) -> bool {
        let (stream, connection) = (&self.stream, &self.hold.0);
        if self.written_bytes != stream.min_rate.bytes() {
            connection.record_progress();
        }
        // The timer is in another state while the stream waits for the upstream, so that wait does not count against
        // the client.
        if stream.timer.state() == ConnectionState::Response {
            if let share @ 1.. = sibling_bytes / connection.open.get() {
                stream.record_progress(usize::try_from(share).unwrap_or(usize::MAX));
            }
            stream.write_blocked();
            self.waits_since = Some(connection.contended_bytes.get());
        }
        self.written_bytes = stream.min_rate.bytes();
        stream.timer.is_stalled()
    }
}

impl<F: Future> Future for StreamFuture<F> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.hold.0.is_paused.get() {
            self.hold.0.wake_after_pause(cx.waker());
            return Poll::Pending;
        }
        self.stream.timer.register_waker(cx);
        let polled = self.task.as_mut().poll(cx);
        let sibling_bytes = self.take_sibling_bytes();
        match polled {
            Poll::Ready(_) => {
                self.hold.0.record_progress();
                Poll::Ready(())
            }
            // Completing this future drops the stream's task, which resets the stream.
            Poll::Pending if self.is_stalled(sibling_bytes) => {
                self.hold.0.drop_stalled_stream();
                Poll::Ready(())
            }
            Poll::Pending => {
                if let Some(response) = self.stream.buffered_response.get().and_then(Weak::upgrade) {
                    response.buffer(cx);
                }
                Poll::Pending
            }
        }
    }
}

impl<F> Drop for StreamFuture<F> {
    fn drop(&mut self) {
        if !self.stream.responded.get() {
            self.hold
                .0
                .resets
                .count(self.opened_ms, self.stream.timer.now_ms());
        }
    }
}
