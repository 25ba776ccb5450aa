//! Sends a request body over HTTP/2.
//!
//! The codec reads the body in a separate task for as long as the stream lasts. Both sides may send in any order or
//! pause, so the body is not buffered first and has no minimum rate. The read timeout applies once the client has
//! finished sending, and until then PINGs check that it is alive. The body ends with the exchange at the latest.

use crate::upstream::upload_counter::UploadCounter;
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use std::{
    cell::{Cell, RefCell},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};
use troop_http::{ConnectionState, ConnectionTimer, RequestBody, RequestBodyError};

/// A request body that the gateway and the HTTP/2 codec share. It can be sent again on another connection within one
/// attempt.
pub(crate) struct SharedRequestBody {
    /// The client's request body, or `None` once the exchange is over.
    body: RefCell<Option<Box<RequestBody>>>,
    /// The number of bytes that had been received from the client when the body was closed, or when `counter` was last told.
    received: Cell<u64>,
    counter: RefCell<Option<Rc<dyn UploadCounter>>>,
    /// The waker of the codec's task, set while that task waits for data from the client.
    waiting: Cell<Option<Waker>>,
    timer: Rc<ConnectionTimer>,
    idle_timeout: Duration,
    /// The number of the attempt that is currently allowed to read the body.
    attempt: Cell<u32>,
    client_error: Cell<Option<RequestBodyError>>,
    /// Whether PINGs check the client's connection, in which case the client may be silent indefinitely.
    is_client_pinged: bool,
}

impl SharedRequestBody {
    pub fn new(
        mut request_body: Box<RequestBody>,
        timer: Rc<ConnectionTimer>,
        idle_timeout: Duration,
    ) -> Rc<Self> {
        request_body.disable_min_rate();
        Rc::new(SharedRequestBody {
            is_client_pinged: request_body.is_client_pinged(),
            body: RefCell::new(Some(request_body)),
            received: Cell::new(0),
            counter: RefCell::new(None),
            waiting: Cell::default(),
            timer,
            idle_timeout,
            attempt: Cell::new(0),
            client_error: Cell::new(None),
        })
    }

    /// Returns a reader of the body for a new attempt. The previous attempt's reader fails from now on.
    pub fn for_attempt(self: &Rc<Self>) -> Http2RequestBody {
        self.attempt.set(self.attempt.get() + 1);
        Http2RequestBody {
            shared: Rc::clone(self),
            attempt: self.attempt.get(),
            position: 0,
            trailers_sent: false,
        }
    }

    /// Returns the length of the body, or `None` if it is not known in advance.
    pub fn length(&self) -> Option<u64> {
        self.body.borrow().as_ref()?.length()
    }

    pub fn can_replay(&self) -> bool {
        self.body.borrow().as_ref().is_some_and(|body| body.can_replay())
    }

    /// Bytes received from the client.
    pub fn received(&self) -> u64 {
        let body = self.body.borrow();
        body.as_ref().map_or(self.received.get(), |body| body.received())
    }

    /// Tells `counter` of all bytes that are received from now on, until the body is closed.
    pub fn count_rest(&self, counter: Rc<dyn UploadCounter>) {
        self.received.set(self.received());
        self.counter.replace(Some(counter));
    }

    /// Takes the body away from the codec, which gets an error if it tries to read more.
    pub fn close(&self) -> Option<Box<RequestBody>> {
        self.attempt.set(self.attempt.get() + 1);
        self.received.set(self.received());
        self.counter.take();
        if let Some(waiting) = self.waiting.take() {
            waiting.wake();
        }
        self.body.take()
    }

    /// Updates the timer after a poll of the body. `waits` is true if the client has not finished its body but has no
    /// data right now.
    fn wait_for_client(&self, waits: bool) {
        self.timer.set_client_quiet(waits && self.is_client_pinged);
        self.timer.request.set_awaits_client(waits);
        if !waits && self.timer.state() == ConnectionState::Exchange {
            self.timer.extend(self.idle_timeout);
        }
    }

    /// Returns the error from reading the client's body, if that caused the failure.
    pub fn client_error(&self) -> Option<RequestBodyError> {
        self.client_error.get()
    }
}

/// A guard that ties a request body to its exchange. Dropping it closes the body, because whatever an HTTP/1.1 client
/// sends next is another request, which this upstream must not receive.
pub(crate) struct BodyOwner(Rc<SharedRequestBody>);

impl BodyOwner {
    pub fn new(shared_body: &Rc<SharedRequestBody>) -> Self {
        BodyOwner(Rc::clone(shared_body))
    }
}

impl Drop for BodyOwner {
    fn drop(&mut self) {
        self.0.close();
    }
}

pub(crate) struct Http2RequestBody {
    shared: Rc<SharedRequestBody>,
    attempt: u32,
    position: usize,
    trailers_sent: bool,
}

impl Body for Http2RequestBody {
    type Data = Bytes;
    type Error = RequestBodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, RequestBodyError>>> {
        let this = self.get_mut();
        let shared_body = &this.shared;
        let is_current = this.attempt == shared_body.attempt.get();
        let mut request_body = shared_body.body.borrow_mut();
        let Some(request_body) = request_body.as_mut().filter(|_| is_current) else {
            return Poll::Ready(Some(Err(RequestBodyError::Broken)));
        };
        let chunk = request_body.poll_chunk(cx, &mut this.position);
        if let Some(counter) = &*shared_body.counter.borrow() {
            let received = request_body.received();
            counter.count_upload(received - shared_body.received.replace(received));
        }
        shared_body.wait_for_client(chunk.is_pending());
        if chunk.is_pending() {
            shared_body.waiting.set(Some(cx.waker().clone()));
        }
        let chunk = ready!(chunk);
        if chunk.is_none()
            && !this.trailers_sent
            && let Some(trailers) = request_body.trailers()
        {
            this.trailers_sent = true;
            return Poll::Ready(Some(Ok(Frame::trailers(trailers.to_map()))));
        }
        Poll::Ready(chunk.map(|chunk| {
            let chunk = chunk.inspect_err(|error| shared_body.client_error.set(Some(*error)))?;
            Ok(Frame::data(chunk))
        }))
    }

    fn is_end_stream(&self) -> bool {
        let body = self.shared.body.borrow();
        body.as_ref().is_some_and(|body| body.is_empty())
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::default()
    }
}
