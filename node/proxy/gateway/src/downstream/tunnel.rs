//! Copies bytes in both directions for WebSockets and TCP sessions, buffering only what the receiver has not accepted.
//! A fast sender gets larger reads, or `splice` if neither side uses TLS.
//!
//! The tunnel may be idle for the service's read timeout. A half-close is passed on, and if one side fails, the other
//! still gets everything that it had sent. A WebSocket counts as one exchange, and gets a close frame if the gateway ends it.

use crate::{
    downstream::{
        lingering::linger,
        websocket_frames::{FramePosition, GOING_AWAY},
    },
    proxy::{
        client::{Client, Tunnel, outcome::Outcome},
        log::exchange_log::ExchangeLog,
    },
    upstream::large_reads::{LARGE_READ_BYTES, LargeReads},
};
use bytes::{Buf, Bytes, BytesMut};
use std::{
    cell::Cell,
    future::poll_fn,
    mem::MaybeUninit,
    pin::{Pin, pin},
    rc::Rc,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use troop_api_types::signals::Signal;
use troop_balancer::ActiveRequest;
use troop_http::{ConnectionState, ConnectionTimer, MemorySource};
use troop_ledger::usage::Column;
use troop_runtime::{PlainTcp, splice};
use troop_traffic::{Cause, ErrorKind};

/// The normal read size, which fits one TLS record or one HTTP/2 frame.
const READ_BYTES: usize = 16 * 1024;

/// How long a WebSocket that the gateway ends has to finish its frame, and to answer the close frame.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// One end of a tunnel.
pub(crate) trait TunnelStream: AsyncRead + AsyncWrite + PlainTcp + Unpin {}

impl<S: AsyncRead + AsyncWrite + PlainTcp + Unpin> TunnelStream for S {}

struct Side<'a, S> {
    stream: S,
    /// The bytes from this side that the other side has not accepted yet. Nothing more is read from this side until
    /// they are written.
    backlog: Bytes,
    /// Whether the last read from this side returned at least [`READ_BYTES`], so that the next read is probably large
    /// too.
    is_fast: bool,
    /// The memory reservation for large reads. It is held while this side sends fast, and released when the side
    /// pauses.
    large_reads: Option<Box<LargeReads>>,
    read_bytes: &'a Cell<u64>,
    needs_flush: bool,
    /// Whether reading from or writing to this side has failed. Data that this side sent earlier is still delivered,
    /// and data for it is dropped.
    is_broken: bool,
    /// Whether this side has finished sending.
    has_ended: bool,
    /// Whether all data from this side has been delivered, or dropped because the other side is broken.
    is_delivered: bool,
    /// The position in the frames from this side. Only a WebSocket has one.
    frames: Option<FramePosition>,
    /// Whether this side's data ends with a close frame as soon as its current frame is complete.
    is_going_away: bool,
}

/// The protocol of a tunnel.
pub(crate) enum Content {
    Opaque,
    /// A WebSocket, with the bytes that each side sent before the tunnel started.
    WebSocket {
        from_client: Bytes,
        from_upstream: Bytes,
    },
}

/// The number of bytes read from each side of a tunnel, and how it has ended.
#[derive(Default)]
pub(crate) struct TunnelRecord {
    /// It is set when the first side ends, because the other side's end only follows from that.
    pub outcome: Cell<Option<Outcome>>,
    pub from_client: Cell<u64>,
    pub from_upstream: Cell<u64>,
    /// Whether the service has closed a WebSocket with a code that is not normal.
    is_closed_abnormally: Cell<bool>,
}

/// An exchange that became a tunnel. Dropping it logs the exchange, so the log entry is also written when the node ends
/// the tunnel.
struct TunneledExchange<'a> {
    client: &'a Client,
    exchange_log: Option<Box<ExchangeLog>>,
    record: TunnelRecord,
    /// The bytes from the client and from the upstream that are in the usage.
    counted: [Cell<u64>; 2],
    _active_request: Option<ActiveRequest>,
}

impl TunneledExchange<'_> {
    fn count_bytes(&self) {
        let carried = [
            (Column::BytesReceived, self.record.from_client.get()),
            (Column::BytesSent, self.record.from_upstream.get()),
        ];
        for ((column, total), counted) in carried.into_iter().zip(&self.counted) {
            let bytes = total - counted.replace(total);
            self.client.exchange.add_usage(&self.client.worker, column, bytes);
        }
    }
}

impl Drop for TunneledExchange<'_> {
    fn drop(&mut self) {
        let outcome = self
            .record
            .outcome
            .take()
            .unwrap_or_else(|| Outcome::of_timer(&self.client.timer));
        if self.record.is_closed_abnormally.get() {
            self.client.signal(Signal::AbnormalClose);
        }
        let outcome = self.client.end_exchange(outcome);
        if let Some(mut exchange_log) = self.exchange_log.take() {
            exchange_log.request_body_bytes += self.record.from_client.get();
            exchange_log.finish(&self.client.worker, self.record.from_upstream.get(), &outcome);
        }
    }
}

impl Tunnel {
    /// Logs the exchange of a tunnel that never started, for example because the client disconnected.
    pub fn give_up(self, client: &Client) {
        if let Some(exchange_log) = self.exchange_log {
            exchange_log.finish(&client.worker, 0, &Outcome::ClientLeft);
        }
    }
}

/// Runs the tunnel until both sides have closed or it has been idle for too long. `early` holds the bytes that the
/// client has already sent.
pub(crate) async fn run<S: TunnelStream>(client: Rc<Client>, stream: S, early: Bytes, tunnel: Tunnel) {
    client.tunnel_started();
    let exchange = TunneledExchange {
        client: &client,
        exchange_log: tunnel.exchange_log,
        _active_request: tunnel.active_request,
        record: TunnelRecord::default(),
        counted: Default::default(),
    };
    let _open = client.worker.open_websocket();
    let content = Content::WebSocket {
        from_client: early,
        from_upstream: tunnel.early,
    };
    let still_sending = {
        let mut copying = pin!(copy_both_ways(
            &client.timer,
            &*client,
            stream,
            tunnel.stream,
            tunnel.idle_timeout,
            content,
            &exchange.record,
        ));
        poll_fn(|cx| {
            let polled = copying.as_mut().poll(cx);
            exchange.count_bytes();
            polled
        })
        .await
    };
    // The tunnel has ended. Dropping the exchange logs it before the lingering close.
    drop((exchange, tunnel.share));
    if let Some(mut stream) = still_sending {
        client.response_ended();
        // The future is boxed, so that an open tunnel does not reserve memory for the lingering timers.
        Box::pin(linger(&client.worker, &mut stream)).await;
    }
}

/// Copies bytes in both directions until the tunnel ends. Returns the client's stream if the upstream failed, or the
/// gateway ended a WebSocket, while the client may still be sending. The caller must then close that stream with
/// [`linger`], or the client may lose the last bytes.
pub(crate) async fn copy_both_ways<N, F>(
    timer: &ConnectionTimer,
    memory: &dyn MemorySource,
    downstream: N,
    upstream: F,
    idle_timeout: Duration,
    content: Content,
    record: &TunnelRecord,
) -> Option<N>
where
    N: TunnelStream,
    F: TunnelStream,
{
    timer.wait(ConnectionState::Response, idle_timeout);
    let (from_client, from_upstream, is_websocket) = match content {
        Content::Opaque => (Bytes::new(), Bytes::new(), false),
        Content::WebSocket {
            from_client,
            from_upstream,
        } => (from_client, from_upstream, true),
    };
    let frames = || is_websocket.then(FramePosition::default);
    let mut client = Side::new(downstream, from_client, &record.from_client, frames());
    let mut upstream = Side::new(upstream, from_upstream, &record.from_upstream, frames());
    poll_fn(|cx| {
        timer.register_waker(cx);
        if is_websocket && !upstream.is_going_away && timer.is_going_away() {
            upstream.is_going_away = true;
            timer.extend(CLOSE_TIMEOUT);
        }
        let is_going_away = upstream.is_going_away;
        let extend = || {
            if !is_going_away {
                timer.extend(idle_timeout);
            }
        };
        let is_downloaded = upstream.poll_copy(&mut client, memory, extend, cx).is_ready();
        let is_uploaded = client.poll_copy(&mut upstream, memory, extend, cx).is_ready();
        let is_over =
            (is_downloaded && (is_uploaded || upstream.is_broken)) || (is_uploaded && client.is_broken);
        let outcome = record.outcome.take();
        record
            .outcome
            .set(outcome.or_else(|| outcome_of(timer, &client, &upstream)));
        let is_cut = !is_going_away && (timer.is_aborted() || timer.is_going_away());
        if is_over || is_cut || timer.is_overdue() {
            return Poll::Ready(());
        }
        Poll::Pending
    })
    .await;
    let frames = upstream.frames.as_ref();
    record
        .is_closed_abnormally
        .set(frames.is_some_and(FramePosition::has_closed_abnormally));
    let may_be_sending = !client.has_ended && !client.is_broken;
    // Lingering is pointless if the client was sent no data. An immediate close tells it sooner that its input is not
    // being read.
    let has_bytes_to_read = upstream.is_delivered && record.from_upstream.get() > 0;
    let is_ended_here = upstream.is_broken || upstream.is_going_away;
    (is_ended_here && may_be_sending && has_bytes_to_read).then_some(client.stream)
}

/// Returns how the tunnel ends, or `None` while both sides are open.
fn outcome_of<N, F>(
    timer: &ConnectionTimer,
    client: &Side<'_, N>,
    upstream: &Side<'_, F>,
) -> Option<Outcome> {
    let has_closed = |frames: &Option<FramePosition>| frames.as_ref().is_some_and(|frames| frames.has_closed);
    let failed = |status, cause, signal| Some(Outcome::failed(ErrorKind::new(status, cause), signal));
    if timer.is_going_away() || timer.is_aborted() {
        Some(Outcome::of_timer(timer))
    } else if has_closed(&client.frames) || has_closed(&upstream.frames) {
        Some(Outcome::Complete)
    } else if client.has_ended || client.is_broken {
        Some(Outcome::ClientLeft)
    } else if upstream.is_broken || (upstream.has_ended && upstream.frames.is_some()) {
        failed(502, Cause::ResponseBroken, Some(Signal::BrokenTunnel))
    } else if upstream.has_ended {
        Some(Outcome::Complete)
    } else if !timer.is_overdue() {
        None
    } else if !upstream.backlog.is_empty() {
        failed(408, Cause::SlowClient, None)
    } else {
        failed(504, Cause::IdleTimeout, Some(Signal::IdleTunnel))
    }
}

impl<'a, S: TunnelStream> Side<'a, S> {
    fn new(stream: S, early: Bytes, read_bytes: &'a Cell<u64>, mut frames: Option<FramePosition>) -> Self {
        frames.iter_mut().for_each(|frames| frames.advance(&early));
        read_bytes.set(read_bytes.get() + early.len() as u64);
        Side {
            stream,
            backlog: early,
            is_fast: false,
            large_reads: None,
            read_bytes,
            needs_flush: false,
            is_broken: false,
            has_ended: false,
            is_delivered: false,
            frames,
            is_going_away: false,
        }
    }

    /// Copies data from this side to `to`, and becomes ready when all data and the end of the stream have been
    /// delivered. Each read extends the idle deadline, unless its bytes are dropped because `to` is broken.
    fn poll_copy<T: TunnelStream>(
        &mut self,
        to: &mut Side<'_, T>,
        memory: &dyn MemorySource,
        extend_deadline: impl Fn(),
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        let (mut small, mut large) = ([MaybeUninit::<u8>::uninit(); READ_BYTES], Vec::new());
        loop {
            ready!(to.poll_write_all(&mut self.backlog, cx));
            // Replace the empty backlog, because it would still keep its allocation alive.
            self.backlog = Bytes::new();
            if self.has_ended {
                break;
            }
            if to.is_broken && to.is_delivered {
                // The tunnel is over.
                return Poll::Pending;
            }
            let Some(max_bytes) = self.readable_bytes() else {
                continue;
            };
            if self.is_fast && self.large_reads.is_none() {
                self.large_reads = LargeReads::request(memory);
            }
            let unseen_bytes = self
                .frames
                .as_ref()
                .map_or(usize::MAX, FramePosition::payload_left);
            let may_splice = unseen_bytes >= READ_BYTES && to.stream.plain_tcp().is_some();
            if self.large_reads.is_some()
                && may_splice
                && !to.is_broken
                && self.splice_to(to, unseen_bytes, cx)
            {
                extend_deadline();
                continue;
            }
            // Where `splice` applies, the small buffer is enough, because this read only finds out why it moved nothing.
            let buffer = if self.large_reads.is_some() && !may_splice {
                large.reserve(LARGE_READ_BYTES);
                large.spare_capacity_mut()
            } else {
                &mut small
            };
            let length = buffer.len().min(max_bytes);
            let mut input = ReadBuf::uninit(&mut buffer[..length]);
            let Poll::Ready(read) = Pin::new(&mut self.stream).poll_read(cx, &mut input) else {
                self.large_reads = None;
                ready!(to.poll_flush(cx));
                return Poll::Pending;
            };
            let mut data = input.filled();
            // A read from TLS or HTTP/2 returns only one record or frame, so a larger buffer helps only with plain TCP.
            self.is_fast = data.len() >= READ_BYTES && self.stream.plain_tcp().is_some();
            self.frames.iter_mut().for_each(|frames| frames.advance(data));
            self.is_broken |= read.is_err();
            self.has_ended = data.is_empty();
            self.read_bytes.set(self.read_bytes.get() + data.len() as u64);
            if !to.is_broken {
                extend_deadline();
            }
            if to.poll_write_all(&mut data, cx).is_pending() {
                self.backlog = Bytes::copy_from_slice(data);
                return Poll::Pending;
            }
        }
        self.large_reads = None;
        ready!(to.poll_flush(cx));
        if !self.is_delivered && !to.is_broken {
            to.is_broken = ready!(Pin::new(&mut to.stream).poll_shutdown(cx)).is_err();
        }
        self.is_delivered = true;
        Poll::Ready(())
    }

    /// Returns how much may be read next. A side that is going away reads only to the end of its frame. It then queues
    /// the close frame as its last data, and returns `None`.
    fn readable_bytes(&mut self) -> Option<usize> {
        let Some(frames) = self.frames.as_ref().filter(|_| self.is_going_away) else {
            return Some(usize::MAX);
        };
        if frames.frame_left() > 0 {
            return Some(frames.frame_left());
        }
        if !frames.has_closed {
            self.backlog = Bytes::from_static(GOING_AWAY);
        }
        self.has_ended = true;
        None
    }

    /// Moves up to `max_bytes` to `to` with `splice`. Returns false if this side has to be read in the usual way.
    fn splice_to<T: TunnelStream>(
        &mut self,
        to: &Side<'_, T>,
        max_bytes: usize,
        cx: &mut Context<'_>,
    ) -> bool {
        let Some(sockets) = self.stream.plain_tcp().zip(to.stream.plain_tcp()) else {
            return false;
        };
        let mut rest = BytesMut::new();
        match splice(sockets, LARGE_READ_BYTES.min(max_bytes), &mut rest, cx) {
            Ok(None) => return false,
            Ok(Some(accepted)) => {
                let taken = accepted + rest.len();
                self.read_bytes.update(|sum| sum + taken as u64);
                self.frames.iter_mut().for_each(|frames| frames.skip(taken));
                self.is_fast = taken >= READ_BYTES;
                self.backlog = rest.freeze();
            }
            Err(_) => (self.is_broken, self.has_ended) = (true, true),
        }
        true
    }

    fn poll_write_all(&mut self, data: &mut impl Buf, cx: &mut Context<'_>) -> Poll<()> {
        while data.has_remaining() && !self.is_broken {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, data.chunk())) {
                Ok(0) | Err(_) => self.is_broken = true,
                Ok(count) => data.advance(count),
            }
            self.needs_flush = true;
        }
        Poll::Ready(())
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.needs_flush && !self.is_broken {
            self.is_broken = ready!(Pin::new(&mut self.stream).poll_flush(cx)).is_err();
            self.needs_flush = false;
        }
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{io, pin::pin};
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use troop_http::Timers;
    use troop_stdx::budget::{Budget, Charge};

    fn memory() -> Charge {
        Budget::new(1 << 20, Box::new(|_, _| {})).charge(0)
    }

    impl PlainTcp for BreakingStream {}

    /// The data that the failing stream sends. It is larger than one read, so that a write can fail before all of it
    /// has been read.
    static FINAL_DATA: [u8; 20_000] = [b'x'; 20_000];

    /// A stream that yields the given bytes and then fails. Every write to it fails.
    struct BreakingStream(&'static [u8]);

    impl AsyncRead for BreakingStream {
        fn poll_read(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            buf: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            let text = &mut self.get_mut().0;
            if text.is_empty() {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            let (now, later) = text.split_at(text.len().min(buf.remaining()));
            buf.put_slice(now);
            *text = later;
            Poll::Ready(Ok(()))
        }
    }

    impl AsyncWrite for BreakingStream {
        fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, _: &[u8]) -> Poll<io::Result<usize>> {
            Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[derive(Clone, Copy, Debug)]
    enum Breaks {
        Client,
        Upstream,
    }

    /// Returns the bytes that the healthy side of a tunnel receives when the other side fails. The healthy side first
    /// sends `sent`, and half-closes if `ends` is true.
    async fn read_beside(breaks: Breaks, accepted_bytes: usize, sent: &str, ends: bool) -> Vec<u8> {
        let (timer, memory) = (Timers::default().register(), memory());
        let record = TunnelRecord::default();
        let early = Content::Opaque;
        let timeout = Duration::from_secs(60);
        let broken = BreakingStream(&FINAL_DATA);
        let (near, mut far) = duplex(accepted_bytes);
        let copying = async {
            match breaks {
                Breaks::Upstream => {
                    _ = copy_both_ways(&timer, &memory, near, broken, timeout, early, &record).await;
                }
                Breaks::Client => {
                    _ = copy_both_ways(&timer, &memory, broken, near, timeout, early, &record).await;
                }
            }
        };
        let mut received = Vec::new();
        let talking = async {
            // The tunnel may be over already.
            let _ = far.write_all(sent.as_bytes()).await;
            if ends {
                let _ = far.shutdown().await;
            }
            far.read_to_end(&mut received).await
        };
        let ((), read) = tokio::join!(copying, talking);
        read.expect("bytes");
        received
    }

    #[tokio::test]
    async fn everything_that_was_sent_before_a_reset_arrives() {
        for breaks in [Breaks::Upstream, Breaks::Client] {
            // Test a receiver that accepts four bytes at a time, and a receiver that accepts everything at once.
            for accepted_bytes in [4, 64_000] {
                for (sent, ends) in [("", false), ("", true), ("an upload", false), ("an upload", true)] {
                    let received = read_beside(breaks, accepted_bytes, sent, ends).await;
                    let case = format!("{breaks:?} {accepted_bytes} {sent:?} {ends}");
                    assert_eq!(received.len(), FINAL_DATA.len(), "{case}");
                }
            }
        }
    }

    #[tokio::test]
    async fn an_idle_tunnel_keeps_no_buffer_of_its_handshake() {
        let (timer, memory) = (Timers::default().register(), memory());
        let record = TunnelRecord::default();
        let buffer = Bytes::from(vec![0; 1024]);
        let mut used = buffer.clone();
        used.advance(1024);
        let early = Content::WebSocket {
            from_client: buffer.slice(..5),
            from_upstream: used,
        };
        let timeout = Duration::from_secs(60);
        let ((downstream, _client), (upstream, _backend)) = (duplex(64), duplex(64));
        let mut copying = pin!(copy_both_ways(
            &timer, &memory, downstream, upstream, timeout, early, &record
        ));
        assert!(futures_util::poll!(&mut copying).is_pending());
        assert!(buffer.is_unique());
    }

    #[tokio::test]
    async fn early_bytes_come_first_and_are_counted() {
        let (timer, memory) = (Timers::default().register(), memory());
        let record = TunnelRecord::default();
        let early = Content::WebSocket {
            from_client: Bytes::from_static(b"early"),
            from_upstream: Bytes::from_static(b"hello "),
        };
        let timeout = Duration::from_secs(60);
        let ((downstream, mut client), (upstream, mut backend)) = (duplex(64), duplex(64));
        let copying = copy_both_ways(&timer, &memory, downstream, upstream, timeout, early, &record);
        let (mut sent, mut received) = (String::new(), String::new());
        let talking = async {
            client.write_all(b" and late").await?;
            client.shutdown().await?;
            backend.write_all(b"client").await?;
            backend.shutdown().await?;
            backend.read_to_string(&mut sent).await?;
            client.read_to_string(&mut received).await
        };
        let (still_sending, talked) = tokio::join!(copying, talking);
        talked.expect("text");
        assert!(still_sending.is_none());
        assert_eq!((&*sent, &*received), ("early and late", "hello client"));
        let counted = (record.from_client.get(), record.from_upstream.get());
        assert_eq!(counted, (14, 12));
    }
}
