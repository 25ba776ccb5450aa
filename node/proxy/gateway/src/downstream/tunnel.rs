//! Copies bytes both ways: for WebSockets and for TCP sessions.
//!
//! Either side may be quiet for as long as the service's read timeout. If one side closes its half, the other
//! half is closed too. If one breaks, the other still gets all that it had sent.
//! A WebSocket is one exchange from its handshake to its last byte, and is logged at the end.

use crate::{
    downstream::lingering::linger,
    proxy::{
        client::{Client, Tunnel},
        exchange_log::ExchangeLog,
    },
    timer::{ConnectionState, ConnectionTimer},
};
use bytes::Bytes;
use std::{
    cell::Cell,
    future::{Future, poll_fn},
    io,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, copy_bidirectional};
use troop_balancer::ActiveRequest;

/// Counts the bytes read; each read extends the deadline, unless the bytes are dropped.
///
/// The copying ends with the first error and drops what it has not written yet. So it learns of one only when
/// nothing is left to deliver.
struct TimedStream<'a, S> {
    stream: S,
    /// Received before the tunnel started.
    early: Bytes,
    timer: &'a ConnectionTimer,
    idle_timeout: Duration,
    read_bytes: &'a Cell<u64>,
    own: &'a Side,
    other: &'a Side,
}

/// What both directions know of one side.
#[derive(Default)]
struct Side {
    /// Reading from it or writing to it failed. What it sent before is still delivered; what the other side sends is
    /// dropped.
    is_broken: Cell<bool>,
    /// It sends nothing more.
    has_ended: Cell<bool>,
    /// The other side got all that it sent, or is broken.
    is_delivered: Cell<bool>,
}

/// What the sides sent before the tunnel started.
#[derive(Default)]
pub(crate) struct EarlyBytes {
    pub from_client: Bytes,
    pub from_upstream: Bytes,
}

/// Bytes read from either side.
#[derive(Default)]
pub(crate) struct TunnelBytes {
    pub from_client: Cell<u64>,
    pub from_upstream: Cell<u64>,
}

/// An exchange that became a tunnel. It is logged when this is dropped, also if the node ends the tunnel.
struct TunneledExchange<'a> {
    client: &'a Client,
    exchange_log: Option<Box<ExchangeLog>>,
    read_bytes: TunnelBytes,
    _active_request: Option<ActiveRequest>,
}

impl Drop for TunneledExchange<'_> {
    fn drop(&mut self) {
        if let Some(mut exchange_log) = self.exchange_log.take() {
            exchange_log.request_body_bytes += self.read_bytes.from_client.get();
            exchange_log.finish(&self.client.worker, self.read_bytes.from_upstream.get());
        }
    }
}

impl Tunnel {
    /// The client left before the tunnel started.
    pub fn give_up(self, client: &Client) {
        if let Some(exchange_log) = self.exchange_log {
            exchange_log.finish(&client.worker, 0);
        }
    }
}

/// Returns when both sides have closed or both are quiet for too long. `early` is what the client has sent
/// already.
pub(crate) async fn run<S: AsyncRead + AsyncWrite + Unpin>(
    client: &Client,
    stream: S,
    early: Bytes,
    tunnel: Tunnel,
) {
    client.tunnel_started();
    let exchange = TunneledExchange {
        client,
        exchange_log: tunnel.exchange_log,
        _active_request: tunnel.active_request,
        read_bytes: TunnelBytes::default(),
    };
    let early = EarlyBytes {
        from_client: early,
        from_upstream: tunnel.early,
    };
    let still_sending = copy_both_ways(
        &client.timer,
        stream,
        tunnel.stream,
        tunnel.idle_timeout,
        early,
        &exchange.read_bytes,
    )
    .await;
    // It is over and is logged now.
    drop((exchange, tunnel.share));
    if let Some(mut stream) = still_sending {
        linger(&client.worker, &mut stream).await;
    }
}

/// Returns the client's stream if its upstream broke while the client may still be sending. It is to be closed with
/// [`linger`], or else the client may lose the last bytes.
pub(crate) async fn copy_both_ways<N, F>(
    timer: &ConnectionTimer,
    downstream: N,
    upstream: F,
    idle_timeout: Duration,
    early: EarlyBytes,
    read_bytes: &TunnelBytes,
) -> Option<N>
where
    N: AsyncRead + AsyncWrite + Unpin,
    F: AsyncRead + AsyncWrite + Unpin,
{
    timer.wait(ConnectionState::Response, idle_timeout);
    let (client_side, upstream_side) = (Side::default(), Side::default());
    let mut downstream = TimedStream {
        stream: downstream,
        early: early.from_client,
        timer,
        idle_timeout,
        read_bytes: &read_bytes.from_client,
        own: &client_side,
        other: &upstream_side,
    };
    let mut upstream = TimedStream {
        stream: upstream,
        early: early.from_upstream,
        timer,
        idle_timeout,
        read_bytes: &read_bytes.from_upstream,
        own: &upstream_side,
        other: &client_side,
    };
    {
        let mut passing = pin!(copy_bidirectional(&mut upstream, &mut downstream));
        poll_fn(|cx| {
            timer.register_waker(cx);
            match passing.as_mut().poll(cx) {
                Poll::Ready(_) => Poll::Ready(()),
                Poll::Pending if timer.is_tunnel_over() => Poll::Ready(()),
                Poll::Pending => Poll::Pending,
            }
        })
        .await;
    }
    let may_be_sending = !client_side.has_ended.get() && !client_side.is_broken.get();
    // A client that got nothing loses nothing, and learns at once that nobody takes what it sends.
    let has_bytes_to_read = upstream_side.is_delivered.get() && read_bytes.from_upstream.get() > 0;
    (upstream_side.is_broken.get() && may_be_sending && has_bytes_to_read).then_some(downstream.stream)
}

impl<S> TimedStream<'_, S> {
    fn record_read(&self, count: usize) {
        self.read_bytes.set(self.read_bytes.get() + count as u64);
        if !self.other.is_broken.get() {
            self.timer.extend(self.idle_timeout);
        }
    }

    /// An error if this side has nothing left to deliver.
    fn break_off(&self, error: io::Error) -> io::Result<()> {
        self.own.is_broken.set(true);
        if self.own.is_delivered.get() {
            return Err(error);
        }
        Ok(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TimedStream<'_, S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if !this.early.is_empty() {
            let count = this.early.len().min(buf.remaining());
            buf.put_slice(&this.early.split_to(count));
            this.record_read(count);
            return Poll::Ready(Ok(()));
        }
        let before = buf.filled().len();
        if ready!(Pin::new(&mut this.stream).poll_read(cx, buf)).is_err() {
            this.own.is_broken.set(true);
        }
        let count = buf.filled().len() - before;
        if count == 0 {
            this.own.has_ended.set(true);
        }
        this.record_read(count);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TimedStream<'_, S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.own.is_broken.get() {
            return Poll::Ready(Ok(buf.len()));
        }
        let written = ready!(Pin::new(&mut this.stream).poll_write(cx, buf));
        Poll::Ready(written.or_else(|error| this.break_off(error).map(|()| buf.len())))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.own.is_broken.get() {
            return Poll::Ready(Ok(()));
        }
        let flushed = ready!(Pin::new(&mut this.stream).poll_flush(cx));
        Poll::Ready(flushed.or_else(|error| this.break_off(error)))
    }

    /// Follows the last byte of the other side.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if !this.own.is_broken.get() && ready!(Pin::new(&mut this.stream).poll_shutdown(cx)).is_err() {
            this.own.is_broken.set(true);
        }
        this.other.is_delivered.set(true);
        Poll::Ready(if this.other.is_broken.get() {
            Err(io::ErrorKind::ConnectionReset.into())
        } else {
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timer::Timers;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    /// More than one piece of the copying, so that writing may fail before the end is read.
    static LAST_WORDS: [u8; 20_000] = [b'x'; 20_000];

    /// Sends a text, then breaks. It takes nothing.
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

    /// What the other side reads of one that breaks. It sends a text itself before it reads, and may end its half.
    async fn read_beside(breaks: Breaks, accepted_bytes: usize, sent: &str, ends: bool) -> Vec<u8> {
        let timer = Timers::new().register();
        let read_bytes = TunnelBytes::default();
        let early = EarlyBytes::default();
        let timeout = Duration::from_secs(60);
        let broken = BreakingStream(&LAST_WORDS);
        let (near, mut far) = duplex(accepted_bytes);
        let copying = async {
            match breaks {
                Breaks::Upstream => {
                    _ = copy_both_ways(&timer, near, broken, timeout, early, &read_bytes).await;
                }
                Breaks::Client => {
                    _ = copy_both_ways(&timer, broken, near, timeout, early, &read_bytes).await;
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
            // One that accepts four bytes at once, and one that accepts all.
            for accepted_bytes in [4, 64_000] {
                for (sent, ends) in [("", false), ("", true), ("an upload", false), ("an upload", true)] {
                    let received = read_beside(breaks, accepted_bytes, sent, ends).await;
                    let case = format!("{breaks:?} {accepted_bytes} {sent:?} {ends}");
                    assert_eq!(received.len(), LAST_WORDS.len(), "{case}");
                }
            }
        }
    }

    #[tokio::test]
    async fn early_bytes_come_first_and_are_counted() {
        let timer = Timers::new().register();
        let read_bytes = TunnelBytes::default();
        let early = EarlyBytes {
            from_client: Bytes::from_static(b"early"),
            from_upstream: Bytes::from_static(b"hello "),
        };
        let timeout = Duration::from_secs(60);
        let ((downstream, mut client), (upstream, mut backend)) = (duplex(64), duplex(64));
        let copying = copy_both_ways(&timer, downstream, upstream, timeout, early, &read_bytes);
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
        let counted = (read_bytes.from_client.get(), read_bytes.from_upstream.get());
        assert_eq!(counted, (14, 12));
    }
}
