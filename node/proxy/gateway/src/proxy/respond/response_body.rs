//! The response body on its way to the client, and the end of the exchange.
//!
//! HTTP/1.1 sends data straight from the receive buffer, while the HTTP/2 codec takes it in frames. An exchange ends
//! exactly once, when the codec drops this body after the last byte or after a disconnect. The `log` phase runs then.

use crate::{
    proxy::{
        client::{Client, outcome::Outcome},
        log::exchange_log::ExchangeLog,
        respond::{body_filters::BodyFilters, response_buffering::PaceCheck},
    },
    upstream::{
        http1::{
            response_body::{Http1ResponseBody, ResponseBodyError},
            spooled_body::SpooledBody,
        },
        http2::response_body::Http2ResponseBody,
    },
};
use bytes::{Buf, Bytes};
use http_body::{Body, Frame};
use std::{
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};
use tokio::{net::TcpStream, time::Sleep};
use troop_api_types::signals::Signal;
use troop_http::{Compressor, ConnectionState, MemorySource as _, Spool, Trailers};
use troop_ledger::usage::Column;

pub(crate) enum ResponseSource {
    Memory(Bytes),
    Http1(Http1ResponseBody),
    /// An HTTP/1.1 body that is buffered in a temporary file. It replaces `Http1` once the client turns out to be slow.
    Spooled(Box<SpooledBody>),
    Http2(Box<Http2ResponseBody>),
    /// A body that was read in advance for plugins, or that has a deadline from a route's timeout.
    ReadAhead(Box<ReadAhead>),
}

/// A body that was partly or completely read before the response was sent.
pub(crate) struct ReadAhead {
    pub front: Bytes,
    /// The source of the remaining body and the trailers.
    pub rest: ResponseSource,
    /// The timer for the deadline by which the rest of the body must have arrived.
    pub deadline: Option<Pin<Box<Sleep>>>,
}

impl ReadAhead {
    #[inline(never)]
    fn poll_rest(&mut self, cx: &mut Context<'_>) -> PollChunk {
        let deadline = self.deadline.as_mut().filter(|_| !self.rest.is_done());
        if deadline.is_some_and(|deadline| deadline.as_mut().poll(cx).is_ready()) {
            return Poll::Ready(Some(Err(ResponseBodyError::TimedOut)));
        }
        self.rest.poll_chunk(cx)
    }

    fn length(&self) -> Option<u64> {
        let rest = match (self.rest.is_done(), self.rest.has_trailers()) {
            (true, true) => None,
            (true, false) => Some(0),
            (false, _) => self.rest.length(),
        };
        Some(rest? + self.front.len() as u64)
    }
}

impl ResponseSource {
    /// Returns the length of the remaining body, or `None` if it is not known in advance.
    pub fn length(&self) -> Option<u64> {
        match self {
            ResponseSource::Memory(bytes) => Some(bytes.len() as u64),
            ResponseSource::Http1(body) => body.left(),
            ResponseSource::Spooled(body) => body.left(),
            ResponseSource::Http2(_) => None,
            ResponseSource::ReadAhead(body) => body.length(),
        }
    }

    /// Returns the next chunk, or `None` after the last chunk.
    pub fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, ResponseBodyError>>> {
        match self {
            ResponseSource::Memory(bytes) if bytes.is_empty() => Poll::Ready(None),
            ResponseSource::Memory(bytes) => Poll::Ready(Some(Ok(std::mem::take(bytes)))),
            ResponseSource::Http1(body) => body.poll_chunk(cx),
            ResponseSource::Spooled(body) => body.poll_chunk(cx),
            ResponseSource::Http2(body) => body.poll_chunk(cx),
            ResponseSource::ReadAhead(body) if body.front.is_empty() => body.poll_rest(cx),
            ResponseSource::ReadAhead(body) => Poll::Ready(Some(Ok(std::mem::take(&mut body.front)))),
        }
    }

    pub fn is_done(&self) -> bool {
        match self {
            ResponseSource::Memory(bytes) => bytes.is_empty(),
            ResponseSource::Http1(body) => body.is_done(),
            ResponseSource::Spooled(body) => body.finished().is_some(),
            ResponseSource::Http2(body) => body.has_ended(),
            ResponseSource::ReadAhead(body) => body.front.is_empty() && body.rest.is_done(),
        }
    }

    /// Returns the source that reads from the service, skipping any `ReadAhead` wrappers.
    fn innermost(&mut self) -> &mut ResponseSource {
        match self {
            ResponseSource::ReadAhead(body) => body.rest.innermost(),
            source => source,
        }
    }

    /// Stops the upstream's read timeout, because the body now waits for the client although its last poll was pending.
    fn stop_waiting(&mut self) {
        match self {
            ResponseSource::Memory(_) => {}
            ResponseSource::Http1(body) => body.stop_waiting(),
            ResponseSource::Spooled(body) => body.stop_waiting(),
            ResponseSource::Http2(body) => body.stop_waiting(),
            ResponseSource::ReadAhead(body) => body.rest.stop_waiting(),
        }
    }

    fn has_trailers(&self) -> bool {
        match self {
            ResponseSource::Memory(_) => false,
            ResponseSource::Http1(body) => body.has_trailers(),
            ResponseSource::Spooled(body) => body.finished().is_some_and(Http1ResponseBody::has_trailers),
            ResponseSource::Http2(body) => body.has_trailers(),
            ResponseSource::ReadAhead(body) => body.rest.has_trailers(),
        }
    }

    pub fn trailers(&self) -> Option<&Trailers> {
        match self {
            ResponseSource::Memory(_) => None,
            ResponseSource::Http1(body) => body.trailers(),
            ResponseSource::Spooled(body) => body.finished()?.trailers(),
            ResponseSource::Http2(body) => body.trailers(),
            ResponseSource::ReadAhead(body) => body.rest.trailers(),
        }
    }

    fn take_trailers(&mut self) -> Option<Box<Trailers>> {
        match self {
            ResponseSource::Memory(_) => None,
            ResponseSource::Http1(body) => body.take_trailers(),
            ResponseSource::Spooled(body) => body.finished_mut()?.take_trailers(),
            ResponseSource::Http2(body) => body.take_trailers(),
            ResponseSource::ReadAhead(body) => body.rest.take_trailers(),
        }
    }
}

pub(crate) struct ResponseBody {
    source: ResponseSource,
    /// Data that was taken from the source but not sent yet. It is used only when data cannot be sent straight from the
    /// source's buffer.
    chunk: Bytes,
    client: Rc<Client>,
    sent: u64,
    /// Splits chunks into frames. It is set only on HTTP/2 and HTTP/3 streams.
    splitter: Option<Box<FrameSplitter>>,
    filters: Option<Box<BodyFilters>>,
    broken: Option<Box<BrokenBody>>,
    exchange_log: Option<Box<ExchangeLog>>,
    /// Whether the body may be buffered if the client is slow.
    pub may_buffer: bool,
    /// Whether the traffic counts have the media type of this response, so that they also need to know if it is empty.
    pub is_content_counted: bool,
    pace: Option<Box<PaceCheck>>,
}

/// The error of a body that ended early. The codec gets the error only after all earlier data has been sent.
struct BrokenBody {
    error: ResponseBodyError,
    /// The number of the flush after which the error is returned.
    flush_number: u64,
}

impl ResponseBody {
    pub fn new(
        source: ResponseSource,
        client: Rc<Client>,
        filters: Option<Box<BodyFilters>>,
        exchange_log: Option<Box<ExchangeLog>>,
    ) -> Self {
        ResponseBody {
            source,
            chunk: Bytes::new(),
            splitter: client.is_stream.then(Box::default),
            client,
            sent: 0,
            filters,
            broken: None,
            exchange_log,
            may_buffer: false,
            is_content_counted: false,
            pace: None,
        }
    }

    /// Buffers more of the upstream's response if the client is slow. Call this whenever sending is pending and
    /// [`may_buffer`](Self::may_buffer) is set.
    #[inline(never)]
    pub fn buffer(&mut self, cx: &mut Context<'_>) {
        if let ResponseSource::Http1(body) = self.source.innermost()
            && !body.is_done()
            && self.client.timer.state() == ConnectionState::Response
        {
            let pace = self
                .pace
                .get_or_insert_with(|| Box::new(PaceCheck::new(self.sent, body.left())));
            if pace.finds_slow(cx, self.sent, body.left()) {
                self.start_spool();
            }
        }
        if let ResponseSource::Spooled(body) = self.source.innermost() {
            if body.holds_service()
                && let Some(pace) = &mut self.pace
                && pace.finds_slow(cx, self.sent, body.left())
            {
                body.read_ahead(cx);
            }
            if !body.holds_service()
                && let Some(share) = &mut *self.client.share.borrow_mut()
            {
                // The upstream has finished, so release the permit of the service's concurrency limit.
                share.turn = None;
            }
        }
    }

    /// Whether the request counts towards a `max_concurrent_requests`, of its service or of a plugin.
    pub fn holds_places(&self) -> bool {
        self.client
            .share
            .borrow()
            .as_ref()
            .is_some_and(|share| share.turn.is_some())
            || self
                .exchange_log
                .as_ref()
                .is_some_and(|log| log.place().is_some())
    }

    /// Stops counting the request towards any `max_concurrent_requests`. Call this before the client can see the end of the
    /// response, because its next request may reach another worker before this body is dropped.
    #[inline]
    pub fn free_places(&self) {
        if let Some(share) = &mut *self.client.share.borrow_mut() {
            share.turn = None;
        }
        if let Some(place) = self.exchange_log.as_ref().and_then(|log| log.place()) {
            place.give_back();
        }
    }

    /// Starts buffering the body in a temporary file. If memory is short, nothing happens and the next call of
    /// [`buffer`](Self::buffer) tries again.
    fn start_spool(&mut self) {
        let worker = &self.client.worker;
        let files = worker.body_files.as_ref();
        let Some(spool) = files.and_then(|files| Spool::new(files, self.client.charge())) else {
            return;
        };
        if self.filters.is_none()
            && let ResponseSource::Http1(body) = &mut self.source
        {
            // The sender may already have written a chunk size for this data, so the data must stay in one piece.
            self.chunk = Bytes::copy_from_slice(body.data());
            body.consume(self.chunk.len());
        }
        let source = self.source.innermost();
        *source = match std::mem::replace(source, ResponseSource::Memory(Bytes::new())) {
            ResponseSource::Http1(body) => {
                let (timer, send_timeout) = (worker.timers.register(), worker.options.limits.send_timeout);
                ResponseSource::Spooled(Box::new(SpooledBody::new(body, spool, timer, send_timeout)))
            }
            other => other,
        };
    }

    /// Waits until [`data`](Self::data) is not empty, and returns its length. Returns `None` at the end of the body.
    pub fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<usize, ResponseBodyError>>> {
        if self.filters.is_none()
            && let ResponseSource::Http1(body) = &mut self.source
        {
            let polled = body.poll_data(cx);
            if let Poll::Ready(Some(Ok(count))) = polled {
                body.grow_reads(count, &*self.client);
            }
            self.measure_pause(polled.is_pending());
            return polled;
        }
        while self.chunk.is_empty() {
            match ready!(self.poll_filtered(cx)) {
                Some(Ok(chunk)) => self.chunk = chunk,
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => return Poll::Ready(None),
            }
        }
        Poll::Ready(Some(Ok(self.chunk.len())))
    }

    /// Splices data straight from the service to `client` if no filter has to see it, and returns the number of bytes
    /// sent. If that is zero, the caller must continue with [`poll_data`](Self::poll_data).
    pub fn splice_to(
        &mut self,
        client: &TcpStream,
        cx: &mut Context<'_>,
    ) -> Result<usize, ResponseBodyError> {
        let (ResponseSource::Http1(body), None) = (&mut self.source, &self.filters) else {
            return Ok(0);
        };
        let count = body.splice_to(client, cx)?;
        body.grow_reads(count, &*self.client);
        self.count_sent(count);
        if count > 0 {
            self.measure_pause(false);
        }
        Ok(count)
    }

    pub fn data(&self) -> &[u8] {
        match &self.source {
            ResponseSource::Http1(body) if self.filters.is_none() => body.data(),
            _ => &self.chunk,
        }
    }

    /// Marks `count` bytes of the current data as sent.
    pub fn consume(&mut self, count: usize) {
        self.count_sent(count);
        match &mut self.source {
            ResponseSource::Http1(body) if self.filters.is_none() => body.consume(count),
            _ => self.chunk.advance(count),
        }
    }

    /// Tells the plugins that read the body that it is empty. This is needed because the sender never polls an empty
    /// body.
    pub fn end_empty(&mut self) {
        if let Some(filters) = self.filters.as_mut().filter(|filters| !filters.ended) {
            // This cannot fail. Only filtering plugins can fail, and with such a plugin the length is never known in
            // advance.
            _ = filters.apply(Bytes::new(), true);
        }
    }

    /// Runs the filters of an empty body before the head is sent. If the body stays empty, the head can end the stream,
    /// and only then do gRPC clients accept a status in the head.
    pub fn filter_if_empty(&mut self) {
        let Some(filters) = &mut self.filters else {
            return;
        };
        if !self.source.is_done() || self.source.has_trailers() || filters.compressor.is_some() {
            return;
        }
        match filters.apply(Bytes::new(), true) {
            Ok(data) => {
                self.source = ResponseSource::Memory(data);
                self.filters = None;
            }
            Err(error) => self.fail(error),
        }
    }

    /// Takes the trailers and counts their gRPC status. Call this after the end of the body.
    pub fn take_trailers(&mut self) -> Option<Box<Trailers>> {
        let trailers = self.source.take_trailers()?;
        self.client.count_grpc_status(trailers.grpc_status());
        Some(trailers)
    }

    fn poll_filtered(&mut self, cx: &mut Context<'_>) -> PollChunk {
        let polled = match &mut self.filters {
            None => self.source.poll_chunk(cx),
            Some(filters) => poll_compressed(&mut self.source, filters, cx),
        };
        self.measure_pause(polled.is_pending());
        polled
    }

    #[inline]
    fn count_sent(&mut self, bytes: usize) {
        self.sent += bytes as u64;
        let client = &self.client;
        client
            .exchange
            .add_usage(&client.worker, Column::BytesSent, bytes as u64);
    }

    #[inline]
    fn measure_pause(&self, is_pending: bool) {
        let pauses = &self.client.exchange.pauses;
        if is_pending {
            pauses.wait();
        } else if pauses.is_waiting() {
            self.client.count_pause(self.sent);
        }
    }

    /// Records that the body failed, and gives the client `send_timeout` to read the data before the error.
    pub fn start_last_write(&self, error: &ResponseBodyError) {
        let client = &self.client;
        tracing::debug!(client = %client.address_text, %error, "response aborted");
        client.exchange.fail(error.kind(), Some(Signal::BrokenBody));
        client.timer.wait(
            ConnectionState::Response,
            client.worker.options.limits.send_timeout,
        );
    }

    fn fail(&mut self, error: ResponseBodyError) {
        self.start_last_write(&error);
        let flushed = self.client.flushed.as_ref();
        self.broken = Some(Box::new(BrokenBody {
            error,
            flush_number: flushed.map_or(0, |flushed| flushed.next_flush()),
        }));
    }

    fn poll_broken(&mut self, cx: &Context<'_>) -> Poll<Option<Result<Frame<Bytes>, ResponseBodyError>>> {
        if let (Some(broken), Some(flushed)) = (&self.broken, &self.client.flushed) {
            ready!(flushed.poll_flush_number(broken.flush_number, cx));
        }
        Poll::Ready(self.broken.take().map(|broken| Err(broken.error)))
    }
}

type PollChunk = Poll<Option<Result<Bytes, ResponseBodyError>>>;

/// Returns the next chunk after the plugins and the compressor. Whenever the upstream pauses, the compressor is
/// flushed, so that the client gets all data so far.
#[inline(never)]
fn poll_compressed(
    source: &mut ResponseSource,
    filters: &mut BodyFilters,
    cx: &mut Context<'_>,
) -> PollChunk {
    loop {
        let needs_input = filters.compressor.as_ref().is_none_or(Compressor::needs_input);
        let input = needs_input.then(|| poll_plugins(source, filters, cx));
        let Some(compressor) = &mut filters.compressor else {
            return input.unwrap_or(Poll::Ready(None));
        };
        match input {
            Some(Poll::Ready(chunk)) => {
                compressor.push(chunk.transpose()?.unwrap_or_default(), filters.ended)
            }
            Some(Poll::Pending) => {
                let output = compressor.flush().map_err(ResponseBodyError::Compression)?;
                if output.is_empty() {
                    return Poll::Pending;
                }
                source.stop_waiting();
                return Poll::Ready(Some(Ok(output)));
            }
            None => {}
        }
        let (output, is_last) = ready!(compressor.poll_output(cx)).map_err(ResponseBodyError::Compression)?;
        if is_last {
            filters.compressor = None;
        }
        if !output.is_empty() {
            return Poll::Ready(Some(Ok(output)));
        }
    }
}

fn poll_plugins(source: &mut ResponseSource, filters: &mut BodyFilters, cx: &mut Context<'_>) -> PollChunk {
    while !filters.ended {
        let buffered = match &*source {
            ResponseSource::Memory(bytes) => bytes.len(),
            ResponseSource::ReadAhead(body) => body.front.len(),
            ResponseSource::Http1(_) | ResponseSource::Spooled(_) | ResponseSource::Http2(_) => 0,
        };
        ready!(filters.poll_memory(cx, buffered, || source.length()))?;
        let chunk = ready!(source.poll_chunk(cx));
        // As in nginx, the end is signalled by a separate empty chunk, which filters that buffer data rely on. Without
        // filters the body may have a known length, and is then not polled again after its last byte.
        let last = chunk.is_none() || (!filters.has_filtering_plugin() && source.is_done());
        let data = chunk.transpose()?.unwrap_or_default();
        // A cached response has no trailers at this point, because its cache plugin has already set them.
        if last && let Some(trailers) = source.trailers() {
            filters.shared.trailers = Some(Box::new(trailers.to_map()));
        }
        let data = filters.apply(data, last)?;
        if !data.is_empty() {
            return Poll::Ready(Some(Ok(data)));
        }
    }
    Poll::Ready(None)
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = ResponseBodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ResponseBodyError>>> {
        let this = self.get_mut();
        if let Some(splitter) = &mut this.splitter {
            this.client.record_progress(splitter.take_written());
            if let Some(frame) = splitter.next_frame() {
                this.count_sent(frame.len());
                return Poll::Ready(Some(Ok(Frame::data(frame))));
            }
        }
        if this.broken.is_some() {
            return this.poll_broken(cx);
        }
        let chunk = match ready!(this.poll_filtered(cx)) {
            Some(Err(error)) => {
                this.fail(error);
                return this.poll_broken(cx);
            }
            Some(Ok(chunk)) => {
                if let ResponseSource::Http1(body) = &mut this.source {
                    body.grow_reads(chunk.len(), &*this.client);
                }
                Some(chunk)
            }
            None => None,
        };
        // Over HTTP/2, trailers are sent to every client, because the protocol has a frame for them and gRPC depends on
        // them.
        if chunk.is_none()
            && let Some(trailers) = this.take_trailers()
        {
            return Poll::Ready(Some(Ok(Frame::trailers(trailers.into_map()))));
        }
        Poll::Ready(chunk.map(|mut data| {
            if let Some(splitter) = &mut this.splitter {
                data = splitter.split(data);
            }
            this.count_sent(data.len());
            Ok(Frame::data(data))
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.source.is_done()
            && self.broken.is_none()
            && !self.source.has_trailers()
            && self.splitter.as_ref().is_none_or(|splitter| splitter.is_empty())
            && self
                .filters
                .as_ref()
                .is_none_or(|filters| filters.ended && filters.compressor.is_none())
    }
}

impl ResponseBody {
    /// Returns why the sender has dropped the body before its end.
    #[cold]
    fn unfinished(&self) -> Outcome {
        let waited_for_call = self.sent == 0 && self.client.exchange.has_deadline.take();
        match Outcome::of_timer(&self.client.timer) {
            Outcome::ClientLeft if waited_for_call => Outcome::gave_up(),
            outcome => outcome,
        }
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        // A large body can take long without a pause, if its client is slow.
        if self.sent > FRAME_MAX_BYTES as u64 || self.client.exchange.pauses.is_waiting() {
            self.client.count_pause(self.sent);
        }
        let is_whole = self.source.is_done()
            && self.chunk.is_empty()
            && self.splitter.as_ref().is_none_or(|splitter| splitter.is_empty());
        if self.sent == 0 && is_whole && self.is_content_counted {
            self.client.signal(Signal::EmptyBody);
        }
        // A plugin such as grpc-web may have put the trailers into the body, so that the sender has not taken them.
        if self.filters.is_some() {
            self.take_trailers();
        }
        let outcome = self.client.end_exchange(if is_whole {
            Outcome::Complete
        } else {
            self.unfinished()
        });
        self.client.response_ended();
        if let Some(mut exchange_log) = self.exchange_log.take() {
            if let Some(bytes) = self.client.size_of_long_upload() {
                exchange_log.request_body_bytes = exchange_log.request_body_bytes.max(bytes);
            }
            exchange_log.finish(&self.client.worker, self.sent, &outcome);
        }
    }
}

/// The size into which chunks are split, which is HTTP/2's default frame size. One frame per longest allowed client
/// pause (60 s) is only slightly above the minimum rate, so neither limit undercuts the other.
const FRAME_MAX_BYTES: usize = 16 * 1024;

/// Splits chunks into frames, so that the gateway can measure how fast the client reads.
///
/// Progress is recorded only when the sender asks for more, which could take long with a large chunk. The codec would split
/// chunks into frames anyway.
#[derive(Default)]
pub(crate) struct FrameSplitter {
    frame_bytes: usize,
    rest: Bytes,
}

impl FrameSplitter {
    /// Returns the size of the previous frame, once. Call this when the sender asks for more data.
    pub fn take_written(&mut self) -> usize {
        std::mem::take(&mut self.frame_bytes)
    }

    /// Stores `chunk` for splitting and returns its first frame.
    pub fn split(&mut self, chunk: Bytes) -> Bytes {
        self.rest = chunk;
        self.take_frame()
    }

    /// The next frame of the chunk, if there is one.
    pub fn next_frame(&mut self) -> Option<Bytes> {
        (!self.is_empty()).then(|| self.take_frame())
    }

    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    fn take_frame(&mut self) -> Bytes {
        let frame = if self.rest.len() > FRAME_MAX_BYTES {
            self.rest.split_to(FRAME_MAX_BYTES)
        } else {
            std::mem::take(&mut self.rest)
        };
        self.frame_bytes = frame.len();
        frame
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(size: usize, expected: &[usize]) {
        let mut splitter = FrameSplitter::default();
        let mut next = Some(splitter.split(Bytes::from(vec![b'x'; size])));
        let mut seen = Vec::new();
        while let Some(frame) = next {
            assert_eq!(splitter.take_written(), frame.len());
            assert_eq!(splitter.take_written(), 0, "each frame is counted once");
            seen.push(frame.len());
            next = splitter.next_frame();
        }
        assert_eq!(seen, expected, "{size}");
        assert!(splitter.is_empty());
    }

    #[test]
    fn a_chunk_is_split_into_frames_without_loss() {
        const WHOLE: usize = FRAME_MAX_BYTES;
        check(0, &[0]);
        check(7, &[7]);
        check(WHOLE, &[WHOLE]);
        check(WHOLE + 1, &[WHOLE, 1]);
        check(4 * WHOLE - 1, &[WHOLE, WHOLE, WHOLE, WHOLE - 1]);
    }
}
