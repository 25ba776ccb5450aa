//! Serves one HTTP/3 client connection after its handshake.
//!
//! QUIC limits windows and concurrent streams, and [`MultiplexedConnection`] enforces the limits shared with HTTP/2.
//! The client's address stays the one seen in the handshake, because a later address may be spoofed.

use crate::{
    downstream::{
        http3::{
            control::{self, ControlStream},
            errors::{EXCESSIVE_LOAD, NO_ERROR, REQUEST_REJECTED},
            stream,
            transport::Transport,
        },
        lingering::PAUSE_MAX,
        multiplexed::{HEAD_FACTOR, MultiplexedConnection, StreamFuture},
    },
    in_place::boxed,
    proxy::{
        client::{Client, DRAIN_GRACE, body_budget::Http3Memory},
        log::refused_head::log_unreadable_request,
    },
};
use futures_util::FutureExt;
use http::Version;
use quinn::{RecvStream, SendStream};
use std::{future::poll_fn, pin::pin, rc::Rc, task::Poll, time::Duration};
use tokio::{
    task::spawn_local,
    time::{sleep, timeout},
};

/// How many requests a client may have queued because it has no streams left. Chromium lets a page have 2,700 requests
/// open. It retries the streams that a `GOAWAY` rejects, but fails the requests that have no stream yet.
const QUEUED_MAX: u32 = 3_000;
/// The memory that the QUIC library needs to allow [`QUEUED_MAX`] more streams.
const QUEUED_STREAMS_BYTES: usize = 192 * 1024;
/// The time that a client is given to act on a frame, in addition to the time of its way.
const REACTION_TIME: Duration = Duration::from_millis(50);
/// How often a client that has used up most of its streams is granted those that have ended.
const GRANT_INTERVAL: Duration = Duration::from_millis(50);

enum Event {
    Grant,
    Accepted(SendStream, RecvStream),
    Close,
    End,
}

/// A guard that closes the QUIC connection when dropped. Without it, the stream tasks would keep the connection open.
struct OpenConnection {
    transport: Rc<Transport>,
    control: Option<ControlStream>,
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.transport.connection.close(NO_ERROR, b"");
    }
}

/// Serves an HTTP/3 connection. When `port_closed` resolves, the connection is closed after its current requests.
pub(crate) async fn serve(client: Client, quic: quinn::Connection, port_closed: impl Future<Output = ()>) {
    let client = Rc::new(client);
    let head_max_bytes = client.worker.options.limits.head_max_bytes;
    let transport = Transport::new(quic, &client.worker, head_max_bytes.saturating_mul(HEAD_FACTOR));
    let mut open = OpenConnection {
        transport: Rc::clone(&transport),
        control: None,
    };
    spawn_local(control::accept_all(Rc::clone(&transport)));
    let opening = client.timer.until_deadline(ControlStream::open(&transport));
    open.control = client.timer.wake_on_timeout(opening).await.flatten();
    if let Some(control) = &mut open.control {
        serve_streams(&client, &transport, control, port_closed).await;
    }
    if let Some(error) = transport.violation.get() {
        tracing::debug!(client = %client.address_text, %error, "client connection failed");
        log_unreadable_request(&client, Version::HTTP_3);
    } else if let Some(reason) = transport.connection.close_reason() {
        tracing::debug!(client = %client.address_text, %reason, "client connection ended");
    }
}

async fn serve_streams(
    client: &Rc<Client>,
    transport: &Rc<Transport>,
    control: &mut ControlStream,
    port_closed: impl Future<Output = ()>,
) {
    let connection = MultiplexedConnection::new(Rc::clone(client));
    let mut port_closed = pin!(port_closed.map(|()| client.cache.requests_max.set(0)).fuse());
    let (mut rejected_from, mut is_limit_raised, mut is_concurrent) = (u64::MAX, false, false);
    let mut queued_streams = Http3Memory::new(&client.worker.body_budget);
    let mut streams_max = client.worker.options.limits.http2_streams_max;
    loop {
        match next_event(&connection, transport, streams_max, &mut port_closed).await {
            Event::Grant => {
                // quinn announces ended streams only once they exceed an eighth of the limit. With a limit of 0, one does.
                for count in [0, streams_max] {
                    transport.connection.set_max_concurrent_bi_streams(count.into());
                }
            }
            Event::Accepted(mut send, mut receive)
                if send.id().index() >= rejected_from || client.is_port_closed() =>
            {
                if send.id().index() == rejected_from {
                    // A reset could overtake the `GOAWAY`, and Chromium retries a request only if the `GOAWAY` ends it.
                    sleep(2 * transport.connection.rtt() + REACTION_TIME).await;
                }
                // Resetting and stopping fail only if the stream has already ended.
                _ = (send.reset(REQUEST_REJECTED), receive.stop(REQUEST_REJECTED));
            }
            Event::Accepted(send, receive) => {
                let (stream_client, hold) = connection.open_stream();
                let task = boxed(|| stream::serve(Rc::clone(&stream_client), send, receive, transport));
                spawn_local(StreamFuture::new(task, stream_client, hold));
                is_concurrent |= connection.open_streams() > 1;
                let requests_max = &client.cache.requests_max;
                if client.requests.get() == requests_max.get()
                    && !is_limit_raised
                    && (is_concurrent || was_blocked(transport))
                {
                    // Such a client may have more requests than it has sent, which a `GOAWAY` would make Chromium fail.
                    // The connection therefore ends at its next pause.
                    is_limit_raised = true;
                    requests_max.update(|max| max + u64::from(QUEUED_MAX));
                    connection.close_when_idle_for(DRAIN_GRACE);
                }
            }
            Event::Close => {
                // Leave room for requests that are already in flight, so that they are still served. Streams are
                // accepted in the order of their ids.
                let limits = &client.worker.options.limits;
                rejected_from = match client.requests.get() {
                    0 => 0,
                    accepted => accepted + u64::from(limits.http2_streams_max),
                };
                let is_busy = connection.open_streams() > 0 || was_blocked(transport);
                if is_busy && queued_streams.resize_required(QUEUED_STREAMS_BYTES) {
                    // This reaches the client ahead of the `GOAWAY`, and turns its queued requests into streams.
                    streams_max = limits.http2_streams_max.saturating_add(QUEUED_MAX);
                    transport
                        .connection
                        .set_max_concurrent_bi_streams(streams_max.into());
                }
                let sent = timeout(limits.send_timeout, control.send_goaway(rejected_from)).await;
                if !matches!(sent, Ok(Some(()))) {
                    return;
                }
            }
            Event::End if connection.resets.is_far_exceeded() => {
                return transport
                    .connection
                    .close(EXCESSIVE_LOAD, b"too many streams were reset");
            }
            Event::End => return,
        }
    }
}

/// Whether the client has had the time to read its last responses. Unlike TCP, QUIC lets a client discard what it has
/// received but not read when the connection is closed. Only a node that stops has a reason to hurry.
fn has_had_time_to_read(connection: &MultiplexedConnection) -> bool {
    let client = &connection.client;
    let pause_max = match client.worker.stops_accepting() || client.timer.is_draining() {
        true => PAUSE_MAX,
        false => client.worker.options.limits.send_timeout,
    };
    connection.time_since_read().is_none_or(|time| time >= pause_max)
}

/// Whether the client has ever reported that it had no streams left.
fn was_blocked(transport: &Transport) -> bool {
    transport.connection.stats().frame_rx.streams_blocked_bidi > 0
}

async fn next_event(
    connection: &MultiplexedConnection,
    transport: &Transport,
    streams_max: u32,
    port_closed: &mut (impl Future<Output = ()> + Unpin),
) -> Event {
    let (client, mut accepting) = (&connection.client, pin!(transport.connection.accept_bi()));
    let is_nearly_full = connection.open_streams() * 4 >= u64::from(streams_max) * 3;
    let mut granting = is_nearly_full.then(|| Box::pin(sleep(GRANT_INTERVAL)));
    poll_fn(|cx| {
        client.timer.register_waker(cx);
        _ = port_closed.poll_unpin(cx);
        // A `GOAWAY` would reject a first request that is still in flight, so wait a little for that request.
        if client.requests.get() == 0 && !client.timer.is_overdue() {
            if client.closes_after_request() {
                client.start_draining();
            }
        } else if connection.begins_to_close() {
            return Poll::Ready(Event::Close);
        } else if connection.should_abort()
            || (connection.has_waited_for_close() && has_had_time_to_read(connection))
        {
            return Poll::Ready(Event::End);
        }
        if granting.as_mut().is_some_and(|due| due.poll_unpin(cx).is_ready()) {
            return Poll::Ready(Event::Grant);
        }
        let accepted = accepting.as_mut().poll(cx);
        accepted.map(|streams| streams.map_or(Event::End, |(send, receive)| Event::Accepted(send, receive)))
    })
    .await
}
