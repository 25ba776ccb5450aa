//! Serves one HTTP/2 client connection. Each stream is treated like a separate connection ([`Client::for_stream`]).
//!
//! The codec limits frames, headers, windows and concurrent streams. [`MultiplexedConnection`] enforces the other
//! limits.

use crate::{
    downstream::{
        client_io::ClientIo,
        http2::{
            goaway::GoAway,
            io::Http2Io,
            keep_alive::KeepAlive,
            stream,
            uploads::{STREAM_WINDOW_BYTES, Uploads},
        },
        lingering::{self, LastInput},
        multiplexed::{HEAD_FACTOR, MultiplexedConnection},
    },
    protections::admission::held_input::InputCharge,
    proxy::{
        client::{Client, flush_tracker::FlushTracker},
        log::refused_head::log_unreadable_request,
    },
};
use bytes::Bytes;
use h2::{
    Reason,
    server::{Builder, Connection},
};
use http::Version;
use std::{
    cell::Cell,
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
};

/// The memory that is charged for a connection until its first request: the codec's buffers and tables.
const CODEC_BYTES: usize = 32 * 1024;

/// The bookkeeping for small DATA frames that wait in the codec may take this many times the first window. By default the
/// codec allows half of the current window, and would close a connection for one stream of small gRPC messages.
const SMALL_FRAMES_FACTOR: usize = 8;

/// How much of a response body the codec buffers per stream.
const SEND_BUFFER_MAX_BYTES: usize = 64 * 1024;

/// How many streams the codec may reset because of errors before it closes the connection. Data that is still in flight
/// when a stream ends counts as such an error, so each of a connection's 10,000 requests may cause one.
const STREAM_ERRORS_MAX: usize = 10_000;

struct Http2Connection {
    streams: Rc<MultiplexedConnection>,
    io: Http2Io,
    flushed: Rc<FlushTracker>,
    uploads: Rc<Uploads>,
    /// The charge for the codec, which is dropped when the first request has arrived.
    unused_codec: Cell<Option<Box<InputCharge>>>,
}

/// Serves an HTTP/2 connection. This is not an `async fn`, because its future would then reserve space for the `client`
/// argument for the life of the connection.
pub(crate) fn serve_connection(mut client: Client, stream: ClientIo) -> impl Future<Output = ()> {
    let flushed = Rc::new(FlushTracker::default());
    client.flushed = Some(Rc::clone(&flushed));
    let client = Rc::new(client);
    let mut unused_codec = client.input_charge();
    unused_codec.resize(CODEC_BYTES);
    let connection = Http2Connection {
        uploads: Uploads::new(Rc::clone(&client)),
        unused_codec: Cell::new(Some(Box::new(unused_codec))),
        io: Http2Io::new(stream, Rc::clone(&client), Rc::clone(&flushed)),
        streams: MultiplexedConnection::new(client),
        flushed,
    };
    async move {
        let ending = connection
            .serve()
            .await
            .unwrap_or_else(|error| connection.failed(&error));
        Box::pin(connection.close(ending)).await;
    }
}

/// The state in which the codec has left the connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    /// The codec has written its last frame.
    Flushed,
    /// The codec has written its last frame, to a client that did not acknowledge a PING.
    Unresponsive,
    /// The socket has failed, or the client has exceeded a limit.
    Aborted,
}

impl Http2Connection {
    async fn serve(&self) -> Result<Ending, h2::Error> {
        let mut is_to_close = false;
        let handshake = {
            let mut handshake = Box::pin(self.builder().handshake(self.io.clone()));
            poll_fn(|cx| {
                is_to_close |= self.streams.begins_to_close();
                if self.streams.has_waited_for_close() {
                    return Poll::Ready(None);
                }
                let polled = Pin::new(&mut handshake).poll(cx);
                self.after_codec(polled, cx)
            })
            .await
        };
        let Some(mut codec) = handshake.transpose()? else {
            return Ok(Ending::Aborted);
        };
        let mut keep_alive = KeepAlive::new(codec.ping_pong(), &self.streams.client);
        let (mut ending, mut goaway) = (Ending::Flushed, GoAway::default());
        let ended = poll_fn(|cx| {
            let has_expired = keep_alive.has_just_expired(&self.streams, &self.io, cx);
            if std::mem::take(&mut is_to_close) || goaway.is_due(&self.streams, &self.io, &mut keep_alive, cx)
            {
                codec.graceful_shutdown();
            }
            if has_expired {
                ending = Ending::Unresponsive;
                codec.abrupt_shutdown(Reason::NO_ERROR);
            } else if self.streams.has_waited_for_close() && !self.flushed.is_blocked() {
                // This last `GOAWAY` tells the client that it may retry the requests that it has sent meanwhile.
                codec.abrupt_shutdown(Reason::NO_ERROR);
            }
            let polled = self.poll_streams(&mut codec, cx);
            if polled.is_pending() && self.uploads.is_active() && !self.review_uploads(&mut codec, cx) {
                return Poll::Ready(None);
            }
            self.after_codec(polled, cx)
        });
        Ok(ended.await.transpose()?.map_or(Ending::Aborted, |()| ending))
    }

    fn failed(&self, error: &h2::Error) -> Ending {
        let client = &self.streams.client;
        tracing::debug!(client = %client.address_text, %error, "client connection failed");
        // The codec has ended the connection because it could not read what the client sent.
        if error.is_go_away() && error.is_library() {
            log_unreadable_request(client, Version::HTTP_2);
        }
        if error.is_io() {
            Ending::Aborted
        } else {
            Ending::Flushed
        }
    }

    async fn close(self, ending: Ending) {
        // Streams that still pause must notice that their connection has ended.
        self.streams.resume();
        self.unused_codec.set(None);
        let (client, Some(mut stream)) = (&self.streams.client, self.io.into_stream()) else {
            return;
        };
        let expected = match ending {
            Ending::Aborted if client.timer.is_stalled() => return stream.reset_on_drop(),
            Ending::Aborted => return,
            Ending::Unresponsive => LastInput::Unexpected,
            // A client returns window for as long as it reads.
            Ending::Flushed => LastInput::Expected {
                unread: self.streams.unread_time(),
            },
        };
        lingering::close(&client.worker, &mut stream, expected).await;
    }

    fn poll_streams(
        &self,
        codec: &mut Connection<Http2Io, Bytes>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), h2::Error>> {
        while let Some((request, respond)) = std::task::ready!(codec.poll_accept(cx)).transpose()? {
            self.unused_codec.set(None);
            stream::spawn(&self.streams, &self.io, &self.uploads, request, respond);
        }
        Poll::Ready(Ok(()))
    }

    /// See [`Uploads::review`].
    fn review_uploads(&self, codec: &mut Connection<Http2Io, Bytes>, cx: &Context<'_>) -> bool {
        self.uploads.review(self.io.read_bytes(), |window| {
            codec.set_target_window_size(window);
            // The codec sends the `WINDOW_UPDATE` in its next poll.
            cx.waker().wake_by_ref();
        })
    }

    /// Sends what the codec has written. Returns `None` if the connection is to be dropped without waiting for the codec.
    fn after_codec<T>(&self, polled: Poll<T>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        self.streams.client.timer.register_waker(cx);
        let is_broken = matches!(self.io.poll_send(cx), Poll::Ready(Err(_)));
        match polled {
            Poll::Ready(result) => Poll::Ready(Some(result)),
            Poll::Pending if is_broken || self.streams.should_abort() => Poll::Ready(None),
            Poll::Pending => {
                self.flushed.poll_completed(cx);
                Poll::Pending
            }
        }
    }

    fn builder(&self) -> Builder {
        let limits = &self.streams.client.worker.options.limits;
        // The codec gets a higher limit than the configured one. `Http2Io` rewrites the SETTINGS frame so that clients
        // see the configured limit.
        let head_max_bytes = limits.head_max_bytes.saturating_mul(HEAD_FACTOR);
        let windows = self.uploads.windows();
        let small_frames_bytes = windows.first_bytes.saturating_mul(SMALL_FRAMES_FACTOR);
        let mut builder = Builder::new();
        builder
            .enable_connect_protocol()
            .max_concurrent_streams(limits.http2_streams_max)
            .max_pending_accept_reset_streams(self.streams.resets.burst())
            .max_local_error_reset_streams(Some(STREAM_ERRORS_MAX))
            .max_header_list_size(u32::try_from(head_max_bytes).unwrap_or(u32::MAX))
            .initial_window_size(STREAM_WINDOW_BYTES as u32)
            .initial_connection_window_size(windows.first_bytes as u32)
            .data_frame_budget(small_frames_bytes.min(windows.full_bytes / 2))
            .max_send_buffer_size(SEND_BUFFER_MAX_BYTES);
        builder
    }
}
