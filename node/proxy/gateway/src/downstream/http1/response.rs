//! Sends an HTTP/1.1 response: the head and the first part of the body in one system call, then the rest as fast as the
//! client reads. Small pieces are copied into one buffer, and large pieces are written from the buffer that received
//! them. Without TLS, body filters or chunked encoding, the rest of a large body is moved with `splice`.

use crate::{
    downstream::http1::{
        close_reason::CloseReason,
        connection::Http1Connection,
        response_head::{write_head, write_interim},
    },
    proxy::client::Client,
    proxy::respond::{
        client_response::ClientResponse, response_body::ResponseBody, response_headers::AfterResponse,
    },
    upstream::http1::{response_body::ResponseBodyError, response_head::Framing},
};
use http::StatusCode;
use std::task::{Context, Poll, ready};
use troop_http::{
    ConnectionState, HeaderTable, KnownHeader,
    chunked::{write_end, write_size},
};
use troop_runtime::{PlainTcp as _, SPLICE_MAX_BYTES};

/// Up to this size, copying data into the output buffer is cheaper than a vectored write.
const COPY_MAX_BYTES: usize = 4 * 1024;

/// The maximum amount of output that is collected before it is written to the socket.
const COLLECTED_MAX_BYTES: usize = 16 * 1024;

/// If less than this is left of a body, it is copied instead of spliced, because `splice` gains little on so few pages.
const SPLICE_MIN_BYTES: u64 = 32 * 1024;

/// Whether so little of the current response has been written that the kernel sends it at once, which is about as much
/// as TCP's initial congestion window.
pub(super) fn is_small(client: &Client) -> bool {
    client.min_rate.bytes() <= 16 * 1024
}

/// Appends the response head, preceded by any pending interim responses, to the output buffer.
fn queue_head(connection: &Http1Connection, response: &mut ClientResponse) {
    set_framing(&mut response.headers, response.status, response.framing);
    connection.cancel_continue();
    let mut io = connection.io();
    let out = io.output();
    write_interim(out, &connection.client().interim);
    let reason = response.headers.start(response.reason_length);
    write_head(out, response.status, reason, &response.headers);
}

/// Sets `Content-Length` and `Transfer-Encoding` to match `framing`, overriding any values that plugins have set. The
/// client relies on these headers to find the start of the next response.
pub(crate) fn set_framing(headers: &mut HeaderTable, status: StatusCode, framing: Framing) {
    headers.remove_known(KnownHeader::TransferEncoding);
    match framing {
        Framing::Exactly(length) => set_length(headers, length),
        Framing::Chunked => {
            headers.remove_known(KnownHeader::ContentLength);
            headers.push_known(KnownHeader::TransferEncoding, "Transfer-Encoding: ", b"chunked");
        }
        Framing::UntilClose => headers.remove_known(KnownHeader::ContentLength),
        // RFC 9110 §8.6 forbids `Content-Length` in a 204 response.
        Framing::Empty if status == StatusCode::NO_CONTENT => {
            headers.remove_known(KnownHeader::ContentLength)
        }
        // A response to `HEAD` keeps its `Content-Length`, although no body is sent.
        Framing::Empty | Framing::Tunnel => {}
    }
    if framing != Framing::Chunked {
        headers.remove_known(KnownHeader::Trailer);
    }
}

pub(crate) fn set_length(headers: &mut HeaderTable, length: u64) {
    if !headers.has_only_number(KnownHeader::ContentLength, length) {
        let mut digits = itoa::Buffer::new();
        let value = digits.format(length).as_bytes();
        headers.set_known(KnownHeader::ContentLength, "Content-Length: ", value);
    }
}

/// Sends one response and tracks its progress.
pub(super) struct ResponseSender {
    /// A copy of the response headers, present only if they include a `Trailer` header.
    headers_with_trailer: Option<HeaderTable>,
    after: AfterResponse,
    is_until_close: bool,
    is_chunked: bool,
    /// An upper bound on the number of body bytes that remain to be sent.
    left: u64,
    /// The number of bytes that remain to be written of the current piece of data. With chunked encoding, the size line
    /// of that piece has already been written.
    chunk_left: usize,
    /// Whether the body is incomplete, because the upstream ended it early or a filter failed.
    is_broken: bool,
    /// Whether this is the last response on the connection and `write_last` has not been called yet.
    is_last: bool,
}

impl ResponseSender {
    /// Queues the head of `response`. After this call, only the body of `response` is still needed.
    #[inline]
    pub fn start(connection: &Http1Connection, response: &mut ClientResponse) -> Self {
        queue_head(connection, response);
        if response.framing == Framing::Exactly(0) {
            response.body.end_empty();
        }
        let is_chunked = response.framing == Framing::Chunked;
        let announces_trailers = is_chunked && response.headers.contains(KnownHeader::Trailer);
        ResponseSender {
            headers_with_trailer: announces_trailers.then(|| response.headers.clone()),
            after: response.after,
            is_until_close: response.framing == Framing::UntilClose,
            is_chunked,
            left: match response.framing {
                Framing::Empty | Framing::Tunnel => 0,
                Framing::Exactly(length) => length,
                Framing::Chunked | Framing::UntilClose => u64::MAX,
            },
            chunk_left: 0,
            is_broken: false,
            is_last: response.after == AfterResponse::Close,
        }
    }

    pub fn poll(
        &mut self,
        connection: &Http1Connection,
        body: &mut ResponseBody,
        cx: &mut Context<'_>,
    ) -> Poll<Result<AfterResponse, CloseReason>> {
        Poll::Ready(match self.poll_body(connection, body, cx)? {
            Poll::Ready(()) if !self.is_broken => Ok(self.after),
            Poll::Ready(()) if self.is_until_close => Err(CloseReason::Aborted),
            Poll::Ready(()) => Err(CloseReason::Done),
            Poll::Pending if is_stalled(connection) => Err(CloseReason::Stalled),
            Poll::Pending => {
                if body.may_buffer {
                    body.buffer(cx);
                }
                return Poll::Pending;
            }
        })
    }

    /// Sends the buffered output, followed by the response body.
    fn poll_body(
        &mut self,
        connection: &Http1Connection,
        body: &mut ResponseBody,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), CloseReason>> {
        while self.left > 0 {
            if self.left >= SPLICE_MIN_BYTES && !self.is_chunked && self.splice(connection, body, cx) {
                continue;
            }
            match body.poll_data(cx) {
                Poll::Ready(Some(Ok(count))) => ready!(self.poll_send(connection, body, count, cx))?,
                Poll::Ready(Some(Err(error))) => self.break_off(body, &error),
                Poll::Ready(None) => self.end(connection, body),
                Poll::Pending => {
                    if connection.has_client_left(cx) {
                        return Poll::Ready(Err(CloseReason::Gone));
                    }
                    ready!(poll_flush(connection, cx))?;
                    return Poll::Pending;
                }
            }
        }
        body.free_places();
        // A truncated body must not end with a FIN, or it would look complete to a client that reads until the
        // connection closes.
        if self.is_last && !self.is_broken {
            self.is_last = false;
            let mut io = connection.io();
            if io.has_output() && is_small(connection.client()) {
                io.write_last(connection.client());
            }
        }
        poll_flush(connection, cx)
    }

    /// Moves a part of the body to the client with `splice`. Returns false if the next part has to be read and written
    /// in the usual way.
    #[inline(never)]
    fn splice(
        &mut self,
        connection: &Http1Connection,
        body: &mut ResponseBody,
        cx: &mut Context<'_>,
    ) -> bool {
        // The last byte must not be written while the request holds a place.
        if self.left <= SPLICE_MAX_BYTES as u64 && body.holds_places() {
            return false;
        }
        let io = connection.io();
        let Some(socket) = io.stream.plain_tcp().filter(|_| !io.has_output()) else {
            return false;
        };
        let spliced = body.splice_to(socket, cx);
        drop(io);
        match spliced {
            Ok(0) => return false,
            Ok(count) => {
                connection.client().record_progress(count);
                self.left = self.left.saturating_sub(count as u64);
            }
            Err(error) => self.break_off(body, &error),
        }
        true
    }

    /// Stops the body after an error. The client still receives the data before the error, and can detect that the rest
    /// is missing.
    fn break_off(&mut self, body: &ResponseBody, error: &ResponseBodyError) {
        body.start_last_write(error);
        (self.left, self.is_broken) = (0, true);
    }

    /// Sends up to `count` bytes of the body's current data.
    fn poll_send(
        &mut self,
        connection: &Http1Connection,
        body: &mut ResponseBody,
        count: usize,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), CloseReason>> {
        let mut io = connection.io();
        let out = io.output();
        if self.chunk_left == 0 {
            if self.is_chunked {
                write_size(out, count);
            }
            if count <= COPY_MAX_BYTES && out.len() + count <= COLLECTED_MAX_BYTES {
                out.extend_from_slice(body.data());
                if self.is_chunked {
                    out.extend_from_slice(b"\r\n");
                }
                drop(io);
                self.consume(body, count);
                return Poll::Ready(Ok(()));
            }
            self.chunk_left = count;
            if count as u64 == self.left {
                self.prepare_last_piece(body);
            }
        }
        let data = &body.data()[..self.chunk_left];
        let written = ready!(io.poll_write(connection.client(), data, cx));
        let written = written.map_err(|_| CloseReason::Gone)?;
        self.chunk_left -= written;
        if self.is_chunked && self.chunk_left == 0 {
            io.output().extend_from_slice(b"\r\n");
        }
        drop(io);
        self.consume(body, written);
        Poll::Ready(Ok(()))
    }

    /// Keeps the client from seeing the end of the body while the request holds a place. A slow client may need long for a
    /// large piece, so the place is kept meanwhile, and the last byte is sent separately.
    #[inline(never)]
    fn prepare_last_piece(&mut self, body: &ResponseBody) {
        if self.chunk_left <= COPY_MAX_BYTES {
            body.free_places();
        } else if body.holds_places() {
            self.chunk_left -= 1;
        }
    }

    fn consume(&mut self, body: &mut ResponseBody, count: usize) {
        body.consume(count);
        self.left = self.left.saturating_sub(count as u64);
    }

    fn end(&mut self, connection: &Http1Connection, body: &mut ResponseBody) {
        self.left = 0;
        if !self.is_chunked {
            return;
        }
        // A client gets only the trailers that the `Trailer` header announces (RFC 9110 §6.5.1). That header is sent
        // only to clients that sent `TE: trailers`.
        let mut trailers = body
            .take_trailers()
            .filter(|_| self.headers_with_trailer.is_some());
        if let (Some(trailers), Some(headers)) = (&mut trailers, &self.headers_with_trailer) {
            trailers.retain_announced(headers.all("trailer"));
        }
        write_end(connection.io().output(), trailers.as_deref());
    }
}

/// Flushes all output and puts the write buffer back into the pool.
#[inline]
fn poll_flush(connection: &Http1Connection, cx: &mut Context<'_>) -> Poll<Result<(), CloseReason>> {
    let mut io = connection.io();
    ready!(io.poll_flush(connection.client(), cx)).map_err(|_| CloseReason::Gone)?;
    io.release_output();
    Poll::Ready(Ok(()))
}

/// Whether the client has stopped reading or has exceeded its timeout. The upstream's timeout is checked by the
/// response body.
fn is_stalled(connection: &Http1Connection) -> bool {
    let timer = &connection.client().timer;
    timer.is_stalled() || (timer.state() == ConnectionState::Response && timer.is_overdue())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(framing: Framing, status: StatusCode, expected: &str) {
        let mut headers = HeaderTable::default();
        for (name, value) in [
            ("content-length", "7"),
            ("transfer-encoding", "gzip"),
            ("Content-Length", "8"),
            ("Trailer", "x-sum"),
        ] {
            headers.push(name.as_bytes(), value.as_bytes());
        }
        set_framing(&mut headers, status, framing);
        let mut out = Vec::new();
        headers.write_where(&mut out, |_, _| true);
        assert_eq!(String::from_utf8(out).expect("text"), expected, "{framing:?}");
    }

    #[test]
    fn headers_about_the_length_are_true_whatever_plugins_set() {
        let ok = StatusCode::OK;
        check(Framing::Exactly(5), ok, "Content-Length: 5\r\n");
        check(Framing::Exactly(7), ok, "Content-Length: 7\r\n");
        check(
            Framing::Chunked,
            ok,
            "Trailer: x-sum\r\nTransfer-Encoding: chunked\r\n",
        );
        check(Framing::UntilClose, ok, "");
        check(Framing::Empty, StatusCode::NO_CONTENT, "");
    }
}
