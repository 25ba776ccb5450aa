//! One HTTP/3 client connection, after its handshake.
//!
//! QUIC limits windows and concurrent streams, the codec limits decoded heads, and [`MultiplexedConnection`] has the
//! limits that HTTP/2 has too. The client keeps the address of its handshake: a later one may be forged.

use crate::{
    downstream::{
        http3::{
            stream::{self, Resolver},
            transport::{QuicConnection, Transport},
        },
        multiplexed::{HEAD_FACTOR, MultiplexedConnection, StreamFuture},
    },
    in_place::boxed,
    proxy::{client::Client, log::refused_head::log_unreadable_request},
};
use bytes::Bytes;
use futures_util::FutureExt;
use h3::error::{Code, ConnectionError};
use http::Version;
use std::{future::poll_fn, pin::pin, rc::Rc, task::Poll};
use tokio::{task::spawn_local, time::timeout};

/// The codec panics at more than 24,576 fields. A field counts at least 32 bytes, so this allows 16,384.
const FIELD_SECTION_MAX_BYTES: usize = 512 * 1024;

type Codec = h3::server::Connection<QuicConnection, Bytes>;

enum Event {
    Accepted(Result<Option<Resolver>, ConnectionError>),
    Close,
    Abort,
}

/// The connection ends after its current requests when `port_closed` resolves.
pub(crate) async fn serve(client: Client, quic: quinn::Connection, port_closed: impl Future<Output = ()>) {
    let client = Rc::new(client);
    let head_max_bytes = client.worker.options.limits.head_max_bytes;
    let section_max_bytes = head_max_bytes
        .saturating_mul(HEAD_FACTOR)
        .min(FIELD_SECTION_MAX_BYTES);
    let transport = Transport::new(quic, &client.worker, section_max_bytes);
    let mut builder = h3::server::builder();
    builder
        .max_field_section_size(section_max_bytes as u64)
        .send_grease(false);
    let building = client
        .timer
        .until_deadline(builder.build(QuicConnection::new(&transport)));
    let ended = match client.timer.wake_on_timeout(building).await {
        Some(Ok(codec)) => serve_streams(&client, codec, &transport, port_closed).await,
        Some(Err(error)) => Err(error),
        None => Ok(()),
    };
    if let Some(error) = transport.frame_error() {
        tracing::debug!(client = %client.address_text, %error, "client connection failed");
        log_unreadable_request(&client, Version::HTTP_3);
    } else if let Err(error) = ended
        && !error.is_h3_no_error()
    {
        tracing::debug!(client = %client.address_text, %error, "client connection failed");
        if matches!(error, ConnectionError::Local { .. }) {
            log_unreadable_request(&client, Version::HTTP_3);
        }
    }
}

/// Dropping the codec closes the connection.
async fn serve_streams(
    client: &Rc<Client>,
    mut codec: Codec,
    transport: &Rc<Transport>,
    port_closed: impl Future<Output = ()>,
) -> Result<(), ConnectionError> {
    let connection = MultiplexedConnection::new(Rc::clone(client));
    let mut port_closed = pin!(port_closed.map(|()| client.cache.requests_max.set(0)).fuse());
    loop {
        match next_event(client, &connection, &mut codec, &mut port_closed).await {
            Event::Accepted(accepted) => {
                let (Some(resolver), Some(end)) = (accepted?, transport.take_stream_end()) else {
                    return Ok(());
                };
                let (own, hold) = connection.open_stream();
                let task = boxed(|| stream::serve(Rc::clone(&own), resolver, end, Rc::clone(transport)));
                spawn_local(StreamFuture::new(task, own, hold));
            }
            Event::Close => {
                // Requests that are on their way are still served. Streams are accepted in the order of their ids.
                let (accepted, limits) = (client.requests.get(), &client.worker.options.limits);
                let more = if accepted == 0 {
                    0
                } else {
                    limits.http2_streams_max
                };
                transport.reject_streams_from(accepted + u64::from(more));
                let Ok(sent) = timeout(limits.send_timeout, codec.shutdown(more as usize + 1)).await else {
                    return Ok(());
                };
                sent?;
            }
            Event::Abort => {
                if connection.resets.is_far_exceeded() {
                    transport.close(Code::H3_EXCESSIVE_LOAD, b"too many streams were reset");
                }
                return Ok(());
            }
        }
    }
}

async fn next_event(
    client: &Client,
    connection: &MultiplexedConnection,
    codec: &mut Codec,
    port_closed: &mut (impl Future<Output = ()> + Unpin),
) -> Event {
    let mut accepting = pin!(codec.accept());
    poll_fn(|cx| {
        client.timer.register_waker(cx);
        _ = port_closed.poll_unpin(cx);
        // The codec's `GOAWAY` would reject a first request that is on its way, so that request gets some time.
        if client.requests.get() == 0 && !client.timer.is_overdue() {
            if client.closes_after_request() {
                client.start_draining();
            }
        } else if connection.begins_to_close() {
            return Poll::Ready(Event::Close);
        } else if connection.should_abort() {
            return Poll::Ready(Event::Abort);
        }
        accepting.as_mut().poll(cx).map(Event::Accepted)
    })
    .await
}
