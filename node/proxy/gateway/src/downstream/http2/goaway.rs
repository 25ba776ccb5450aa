//! Chooses the moment for the first `GOAWAY` of an HTTP/2 connection.
//!
//! If Chromium reads the end of a stream and a `GOAWAY` at once, it fails the requests that were queued for that stream's
//! place. So the streams of a client that may have a queue pause for one round trip, after which the `GOAWAY` comes first.

use crate::downstream::{
    http2::{io::Http2Io, keep_alive::KeepAlive},
    multiplexed::MultiplexedConnection,
};
use std::{pin::Pin, task::Context, time::Duration};
use tokio::time::{Sleep, sleep};

/// How long the streams pause for a client that has nothing left to read. No working line has a longer round trip.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);
/// How much longer the streams pause while earlier responses are on their way. A line of 16 KB/s needs this long for what
/// the kernel holds.
const UNREAD_MAX: Duration = Duration::from_secs(32);

#[derive(Default)]
pub(super) struct GoAway {
    /// The end of the pause, while the streams pause.
    deadline: Option<Pin<Box<Sleep>>>,
    has_pinged: bool,
}

impl GoAway {
    /// Returns true exactly once, when the codec must send the `GOAWAY`. Call this before each poll of the codec.
    #[inline]
    pub fn is_due(
        &mut self,
        streams: &MultiplexedConnection,
        io: &Http2Io,
        keep_alive: &mut KeepAlive,
        cx: &mut Context<'_>,
    ) -> bool {
        let Some(deadline) = &mut self.deadline else {
            return streams.begins_to_close() && !self.pause(streams, cx);
        };
        // An earlier PING was sent ahead of some responses, so its acknowledgement would come too soon.
        if !self.has_pinged && !io.is_blocked() && !keep_alive.awaits_pong() {
            self.has_pinged = true;
            keep_alive.ping_now(streams);
        }
        let is_due = (self.has_pinged && !keep_alive.awaits_pong()) || deadline.as_mut().poll(cx).is_ready();
        if is_due {
            self.deadline = None;
            streams.resume();
        }
        is_due
    }

    /// Pauses the streams if the client may have a queue, and returns whether it did.
    #[cold]
    fn pause(&mut self, streams: &MultiplexedConnection, cx: &Context<'_>) -> bool {
        let client = &streams.client;
        let is_busy = streams.open_streams() > 0 || !streams.unread_time().is_zero();
        let may_queue =
            is_busy && client.requests.get() >= u64::from(client.worker.options.limits.http2_streams_max);
        if may_queue {
            streams.pause();
            self.deadline = Some(Box::pin(sleep(
                ROUND_TRIP_MAX + streams.unread_time().min(UNREAD_MAX),
            )));
            // The PING follows in the next poll, because it would overtake the frames that the codec still holds.
            cx.waker().wake_by_ref();
        }
        may_queue
    }
}
