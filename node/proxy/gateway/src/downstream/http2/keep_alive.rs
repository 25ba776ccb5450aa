//! Detects dead clients on idle HTTP/2 connections. A gRPC call may be silent for hours, so silence alone never closes
//! a connection, but an unacknowledged PING does. A PING waits behind the responses that were sent before it, so its
//! timeout begins only when a slow client can have read those.

use crate::{
    downstream::{http2::io::Http2Io, multiplexed::MultiplexedConnection},
    proxy::client::Client,
};
use h2::{Ping, PingPong};
use std::{pin::Pin, task::Context, time::Duration};
use tokio::time::{Instant, Sleep, sleep};

/// If a slow client might need longer than this for its last responses, a PING asks how far it has read. Otherwise a stop
/// would wait for every idle client as if it were slow.
const UNREAD_UNASKED_MAX: Duration = Duration::from_secs(5);

pub(super) struct KeepAlive {
    /// The codec's handle for sending PINGs. It becomes `None` once the client has failed to acknowledge a PING.
    pings: Option<PingPong>,
    timer: Pin<Box<Sleep>>,
    awaits_pong: bool,
    /// The number of requests and of written bytes when the last PING was sent between two requests.
    asked_at: Option<(u64, u64)>,
}

impl KeepAlive {
    pub fn new(pings: Option<PingPong>, client: &Client) -> Self {
        KeepAlive {
            pings,
            timer: Box::pin(sleep(client.worker.options.limits.http2_ping_interval)),
            awaits_pong: false,
            asked_at: None,
        }
    }

    pub fn awaits_pong(&self) -> bool {
        self.awaits_pong
    }

    /// Sends a PING, unless the last one has not been acknowledged yet.
    pub fn ping_now(&mut self, streams: &MultiplexedConnection) {
        if let Some(pings) = self.pings.as_mut().filter(|_| !self.awaits_pong) {
            // Sending fails only if the connection has ended, which the codec reports anyway.
            _ = pings.send_ping(Ping::opaque());
            self.awaits_pong = true;
            self.wait_for_pong(streams);
        }
    }

    /// Sends the PING ahead of the frames that the codec still holds, so that a client which stops reading at the end of its
    /// response has seen it.
    #[cold]
    fn ask_for_progress(&mut self, streams: &MultiplexedConnection, io: &Http2Io) {
        self.asked_at = Some((streams.client.requests.get(), io.written_bytes()));
        self.ping_now(streams);
    }

    /// The client has read all that was written before the PING. Later responses may still be in the codec, so nothing is
    /// concluded if there are any.
    fn note_progress(&mut self, streams: &MultiplexedConnection, io: &Http2Io) {
        if let Some((requests, written_bytes)) = self.asked_at.take()
            && requests == streams.client.requests.get()
            && !io.is_blocked()
        {
            streams.limit_unread(io.written_bytes() - written_bytes);
        }
    }

    fn wait_for_pong(&mut self, streams: &MultiplexedConnection) {
        let timeout = streams.client.worker.options.limits.http2_ping_timeout;
        self.timer
            .as_mut()
            .reset(Instant::now() + timeout + streams.unread_time());
    }

    /// Sends a PING when one is due, and returns true once when its acknowledgement is overdue. Call this before each
    /// poll of the codec.
    pub fn has_just_expired(
        &mut self,
        streams: &MultiplexedConnection,
        io: &Http2Io,
        cx: &mut Context<'_>,
    ) -> bool {
        let client = &streams.client;
        let limits = &client.worker.options.limits;
        let quiet = || Duration::from_millis(client.timer.now_ms().saturating_sub(io.last_read_ms()));
        while let Some(pings) = &mut self.pings {
            if self.awaits_pong && pings.poll_pong(cx).is_ready() {
                self.awaits_pong = false;
                self.timer
                    .as_mut()
                    .reset(Instant::now() + limits.http2_ping_interval);
                self.note_progress(streams, io);
            } else if !self.awaits_pong && streams.may_be_unread_for(UNREAD_UNASKED_MAX) {
                self.ask_for_progress(streams, io);
            } else if self.timer.as_mut().poll(cx).is_pending() {
                break;
            } else if !self.awaits_pong {
                match limits.http2_ping_interval.saturating_sub(quiet()) {
                    Duration::ZERO => self.ping_now(streams),
                    left => self.timer.as_mut().reset(Instant::now() + left),
                }
            } else if io.is_blocked() || quiet() < limits.http2_ping_timeout {
                // While the socket is blocked, the limits on slow clients apply instead.
                self.wait_for_pong(streams);
            } else {
                self.pings = None;
                return true;
            }
        }
        false
    }
}
