//! A response body that is read from the service ahead of its slow client.
//!
//! No byte is held back: the client gets what has arrived as fast as it reads, and then the end or the error. Service and
//! client are awaited at the same time, so the service has a timer of its own.

use crate::upstream::http1::response_body::{Http1ResponseBody, ResponseBodyError};
use bytes::Bytes;
use std::{
    rc::Rc,
    task::{Context, Poll, ready},
    time::Duration,
};
use troop_http::{ConnectionState, ConnectionTimer, Spool};

pub(crate) struct SpooledBody {
    /// `None` after an error, which closes the connection.
    upstream: Option<Http1ResponseBody>,
    /// The client gets it after the content of the spool.
    error: Option<ResponseBodyError>,
    spool: Spool,
    upstream_timer: Rc<ConnectionTimer>,
    client_timer: Rc<ConnectionTimer>,
    send_timeout: Duration,
    /// The client has got all that there is, and waits for the service or the disk.
    is_awaited: bool,
}

impl SpooledBody {
    /// `upstream_timer` is a new one. The timer that the body has had so far stays with the client.
    pub fn new(
        mut upstream: Http1ResponseBody,
        spool: Spool,
        upstream_timer: Rc<ConnectionTimer>,
        send_timeout: Duration,
    ) -> Self {
        SpooledBody {
            client_timer: upstream.replace_timer(Rc::clone(&upstream_timer)),
            upstream: Some(upstream),
            error: None,
            spool,
            upstream_timer,
            send_timeout,
            is_awaited: false,
        }
    }

    /// Moves all that the service has sent to the spool, as far as there is room. The task is woken when there is more.
    pub fn read_ahead(&mut self, cx: &mut Context<'_>) {
        // A client that waits for the service, or for a write, polls for that itself. It would miss what is taken here.
        if self.is_awaited && !self.spool.is_reading() {
            return;
        }
        while let Some(upstream) = self.upstream.as_mut().filter(|upstream| !upstream.is_done())
            && let Poll::Ready(room @ 1..) = self.spool.poll_room(cx)
        {
            self.upstream_timer.register_waker(cx);
            match upstream.poll_data(cx) {
                Poll::Pending => break,
                Poll::Ready(Some(Ok(count))) => {
                    self.spool.push(&upstream.data()[..count.min(room)]);
                    upstream.consume(count.min(room));
                }
                Poll::Ready(Some(Err(error))) => (self.upstream, self.error) = (None, Some(error)),
                Poll::Ready(None) => {}
            }
            self.upstream_timer.wait_without_timeout(ConnectionState::Idle);
        }
    }

    /// `None` after the last chunk.
    pub fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, ResponseBodyError>>> {
        let polled = self.poll_next(cx);
        if polled.is_pending() {
            self.is_awaited = true;
            self.client_timer.wait_without_timeout(ConnectionState::Exchange);
        } else {
            self.stop_waiting();
        }
        polled
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, ResponseBodyError>>> {
        if let Some(read) = ready!(self.spool.poll_pop(cx)) {
            return Poll::Ready(Some(read.map_err(|error| {
                tracing::error!(%error, "a response body cannot be read from its temporary file");
                ResponseBodyError::Lost
            })));
        }
        let Some(upstream) = &mut self.upstream else {
            return Poll::Ready(self.error.take().map(Err));
        };
        self.upstream_timer.register_waker(cx);
        let chunk = ready!(upstream.poll_chunk(cx));
        self.upstream_timer.wait_without_timeout(ConnectionState::Idle);
        Poll::Ready(chunk)
    }

    /// From now on it is the client that has to make progress.
    pub fn stop_waiting(&mut self) {
        if std::mem::take(&mut self.is_awaited) {
            self.client_timer
                .wait(ConnectionState::Response, self.send_timeout);
        }
    }

    /// Whether the service has more to send.
    pub fn holds_service(&self) -> bool {
        self.upstream.as_ref().is_some_and(|upstream| !upstream.is_done())
    }

    /// Bytes that the client has yet to get, if that is known.
    pub fn left(&self) -> Option<u64> {
        Some(self.upstream.as_ref()?.left()? + self.spool.bytes())
    }

    /// The body with its trailers, once the client has got all of its data.
    pub fn finished(&self) -> Option<&Http1ResponseBody> {
        let upstream = self.upstream.as_ref();
        upstream.filter(|upstream| upstream.is_done() && self.spool.bytes() == 0)
    }

    /// The same, to take the trailers.
    pub fn finished_mut(&mut self) -> Option<&mut Http1ResponseBody> {
        self.finished()?;
        self.upstream.as_mut()
    }
}
