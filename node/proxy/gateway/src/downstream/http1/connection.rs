//! Reads requests and their bodies from an HTTP/1.1 client, and detects when the client disconnects.
//!
//! The proxy reads the request body while it forwards it, so the connection and the body share the socket. Both run in
//! the same task.

use crate::{
    downstream::{
        client_io::ClientIo,
        http1::{
            close_reason::CloseReason,
            io::Http1Io,
            request::{BodyFraming, ParsedRequest, parse},
            response_head::write_interim,
        },
    },
    protections::admission::{
        held_input::{InputCharge, SMALL_HEAD_BYTES},
        transfer_memory::TransferCharge,
    },
    proxy::client::Client,
};
use bytes::Bytes;
use std::{
    cell::{RefCell, RefMut},
    rc::Rc,
    task::{Context, Poll, ready},
};
use troop_http::{
    BodyReader, ChunkedDecoder, ClientConnection, ConnectionState, Decoded, OptionalBody, RequestBody,
    RequestBodyError, Trailers, chunked::take_bytes,
};

const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

pub(super) struct Http1Connection {
    client: Rc<Client>,
    state: RefCell<ReadState>,
}

pub(super) struct ReadState {
    pub io: Http1Io,
    /// The number of input bytes that have already been parsed without finding the end of the request head.
    head_seen: usize,
    /// The charge for a request head that has partly arrived. It is boxed, because few connections have one.
    head_memory: Option<Box<InputCharge>>,
    body: Remaining,
    /// The reservation for the buffer of the body's latest chunk, if that buffer is large.
    body_memory: TransferCharge,
    /// Whether the rest of the request body is read and discarded, so that the next request can be read.
    discards_body: bool,
    /// The client waits for `100 Continue`.
    expects_continue: bool,
    trailers: Option<Box<Trailers>>,
}

/// The part of the current request's body that has not been read yet.
enum Remaining {
    Nothing,
    Exactly(u64),
    Chunked(Box<ChunkedDecoder>),
}

impl Http1Connection {
    pub fn new(client: Rc<Client>, stream: ClientIo) -> Self {
        let body_memory = client.worker.admission.transfer_memory.charge();
        Http1Connection {
            client,
            state: RefCell::new(ReadState {
                head_memory: None,
                body_memory,
                io: Http1Io::new(stream),
                head_seen: 0,
                body: Remaining::Nothing,
                discards_body: false,
                expects_continue: false,
                trailers: None,
            }),
        }
    }

    pub fn client(&self) -> &Rc<Client> {
        &self.client
    }

    pub fn io(&self) -> RefMut<'_, Http1Io> {
        RefMut::map(self.state.borrow_mut(), |state| &mut state.io)
    }

    pub fn into_io(self) -> Http1Io {
        self.state.into_inner().io
    }

    /// Whether the client may still be sending the body of the last request.
    pub fn has_unread_body(&self) -> bool {
        !matches!(self.state.borrow().body, Remaining::Nothing)
    }

    /// Reads the next request, after discarding what is left of the previous request's body.
    pub fn poll_request(&self, cx: &mut Context<'_>) -> Poll<Result<ParsedRequest, CloseReason>> {
        let client = &self.client;
        let mut state = self.state.borrow_mut();
        let request = state.poll_request(client.worker.options.limits.head_max_bytes, cx);
        if request.is_ready() {
            return request;
        }
        if !state.io.input.is_empty() {
            if client.timer.state() == ConnectionState::Idle {
                client.request_head_started();
            }
            if !state.hold_head(client) {
                return Poll::Ready(Err(CloseReason::Gone));
            }
        }
        if (client.worker.is_draining() || client.timer.is_draining())
            && state.io.input.is_empty()
            && !state.discards_body
        {
            client.start_draining();
        }
        if client.timer.is_overdue() {
            return Poll::Ready(Err(match client.timer.state() {
                ConnectionState::Head => CloseReason::SlowHead,
                _ => CloseReason::Done,
            }));
        }
        Poll::Pending
    }

    /// Returns a reader for the body of `request`, which must be the connection's current request.
    pub fn start_body(self: &Rc<Self>, request: &ParsedRequest) -> OptionalBody {
        let client: Rc<dyn ClientConnection> = Rc::clone(&self.client) as _;
        let (remaining, declared) = match request.body {
            BodyFraming::Exactly(0) => {
                if request.expects_continue {
                    self.queue_continue();
                }
                return OptionalBody::new(None, client);
            }
            BodyFraming::Exactly(bytes) => (Remaining::Exactly(bytes), Some(bytes)),
            BodyFraming::Chunked => (Remaining::Chunked(Box::new(ChunkedDecoder::strict())), None),
        };
        let mut state = self.state.borrow_mut();
        state.body = remaining;
        state.expects_continue = request.expects_continue;
        let input = Rc::clone(self) as Rc<dyn BodyReader>;
        let body = RequestBody::new(
            Some(input),
            declared,
            request.expects_continue,
            Rc::clone(&client),
        );
        OptionalBody::new(Some(body), client)
    }

    /// Queues a `100 Continue` response. As in nginx, a client that expects it gets it even if the request has no body.
    /// Otherwise boto3 misreads the next response on the connection.
    #[cold]
    fn queue_continue(&self) {
        self.io().output().extend_from_slice(CONTINUE);
    }

    /// Sends interim responses and watches the client while the proxy waits for the final response. Becomes ready if
    /// the client has closed its side or has stopped reading.
    pub fn poll_while_waiting(&self, cx: &mut Context<'_>) -> Poll<CloseReason> {
        let client = &self.client;
        let mut state = self.state.borrow_mut();
        if client.interim.are_waiting() {
            write_interim(state.io.output(), &client.interim);
        }
        if state.io.has_output() && matches!(state.io.poll_flush(client, cx), Poll::Ready(Err(_))) {
            return Poll::Ready(CloseReason::Gone);
        }
        if client.timer.is_stalled() {
            return Poll::Ready(CloseReason::Stalled);
        }
        if state.has_client_left(cx) {
            return Poll::Ready(CloseReason::Gone);
        }
        Poll::Pending
    }

    /// Cancels a pending `100 Continue`. Call this when the final response starts, because the `100 Continue` would end
    /// up in the middle of it.
    pub fn cancel_continue(&self) {
        self.state.borrow_mut().expects_continue = false;
    }

    /// Whether the client has closed its side. Call this while waiting for more of the response body.
    pub fn has_client_left(&self, cx: &mut Context<'_>) -> bool {
        self.state.borrow_mut().has_client_left(cx)
    }
}

impl ReadState {
    fn poll_request(
        &mut self,
        head_max_bytes: usize,
        cx: &mut Context<'_>,
    ) -> Poll<Result<ParsedRequest, CloseReason>> {
        if self.discards_body && ready!(self.poll_discard(cx)).is_err() {
            return Poll::Ready(Err(CloseReason::Gone));
        }
        if !matches!(self.body, Remaining::Nothing) {
            // The previous request's body was not read to its end, so the next bytes are not a request.
            return Poll::Ready(Err(CloseReason::Done));
        }
        loop {
            if self.may_hold_a_head(head_max_bytes) {
                match parse(&mut self.io.input, head_max_bytes) {
                    Ok(None) => self.head_seen = self.io.input.len(),
                    Ok(Some(request)) => {
                        self.head_seen = 0;
                        self.head_memory = None;
                        self.io.release_input();
                        return Poll::Ready(Ok(request));
                    }
                    Err(error) => return Poll::Ready(Err(CloseReason::Refused(error))),
                }
            }
            match ready!(self.io.poll_fill(cx)) {
                Ok(0) if self.io.input.is_empty() => return Poll::Ready(Err(CloseReason::Done)),
                Ok(0) | Err(_) => return Poll::Ready(Err(CloseReason::Gone)),
                Ok(_) => {}
            }
        }
    }

    /// Charges the part of a head that has arrived. Returns false if the connection must end for lack of memory.
    #[cold]
    fn hold_head(&mut self, client: &Client) -> bool {
        self.io.shrink_input();
        let bytes = self.io.input.len();
        let memory = self
            .head_memory
            .get_or_insert_with(|| Box::new(client.input_charge()));
        memory.resize(bytes);
        bytes <= SMALL_HEAD_BYTES || !memory.is_overrun()
    }

    /// Whether the input may contain a complete request head. The check avoids parsing again after every byte when a
    /// head arrives slowly.
    fn may_hold_a_head(&self, head_max_bytes: usize) -> bool {
        let input = &self.io.input[..];
        if self.head_seen == 0 || input.len() >= head_max_bytes {
            return !input.is_empty();
        }
        let new = &input[self.head_seen.saturating_sub(3).min(input.len())..];
        new.windows(2).any(|pair| pair == b"\n\n") || new.windows(3).any(|end| end == b"\n\r\n")
    }

    /// Whether the client has closed its side. Also keeps reading a request body that is being discarded, so that a
    /// client which alternates between sending the body and reading the response does not block.
    fn has_client_left(&mut self, cx: &mut Context<'_>) -> bool {
        if self.discards_body && matches!(self.poll_discard(cx), Poll::Ready(Err(_))) {
            return true;
        }
        // A client that has already sent its next request counts as still connected.
        matches!(self.body, Remaining::Nothing)
            && self.io.input.is_empty()
            && matches!(self.io.poll_fill(cx), Poll::Ready(Ok(0) | Err(_)))
    }

    /// Reads and drops the rest of the body.
    fn poll_discard(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), RequestBodyError>> {
        while let Some(chunk) = ready!(self.poll_chunk(cx)) {
            chunk?;
        }
        self.discards_body = false;
        Poll::Ready(Ok(()))
    }

    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, RequestBodyError>>> {
        loop {
            let input = &mut self.io.input;
            match &mut self.body {
                Remaining::Nothing => return Poll::Ready(None),
                Remaining::Exactly(left) if !input.is_empty() => {
                    let count = usize::try_from(*left).unwrap_or(usize::MAX).min(input.len());
                    *left -= count as u64;
                    if *left == 0 {
                        self.body = Remaining::Nothing;
                        self.body_memory.resize(0);
                    }
                    return Poll::Ready(Some(Ok(take_bytes(input, count))));
                }
                Remaining::Exactly(_) => {}
                Remaining::Chunked(decoder) => match decoder.read(input) {
                    Ok(Decoded::Data(count)) => {
                        decoder.consume(count);
                        return Poll::Ready(Some(Ok(take_bytes(input, count))));
                    }
                    Ok(Decoded::End(trailers)) => {
                        self.trailers = trailers;
                        self.body = Remaining::Nothing;
                        self.body_memory.resize(0);
                        return Poll::Ready(None);
                    }
                    Ok(Decoded::More) => {}
                    Err(error) => return Poll::Ready(Some(Err(error.into()))),
                },
            }
            match ready!(self.io.poll_fill_body(&mut self.body_memory, cx)) {
                Ok(0) | Err(_) => return Poll::Ready(Some(Err(RequestBodyError::Broken))),
                Ok(_) => {}
            }
        }
    }
}

impl BodyReader for Http1Connection {
    fn poll_chunk(&self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, RequestBodyError>>> {
        let mut state = self.state.borrow_mut();
        if std::mem::take(&mut state.expects_continue) && state.io.input.is_empty() {
            state.io.output().extend_from_slice(CONTINUE);
            // If the flush is incomplete, `poll_while_waiting` sends the rest.
            let _ = state.io.poll_flush(&self.client, cx);
        }
        state.poll_chunk(cx)
    }

    fn take_trailers(&self) -> Option<Box<Trailers>> {
        self.state.borrow_mut().trailers.take()
    }

    fn discard(&self) {
        self.state.borrow_mut().discards_body = true;
    }
}
