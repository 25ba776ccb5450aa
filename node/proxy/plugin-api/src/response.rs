//! The response head as the handlers of `header_filter` see it.

use crate::{
    action::Reply,
    edit::Edits,
    edited_head::EditedHead,
    exchange::RequestInfo,
    head::Head,
    identity::Identity,
    log::{Attempt, Source},
};
use bytes::Bytes;
use http::{HeaderName, HeaderValue};
use std::borrow::Borrow;
use troop_stdx::budget::Charge;
use troop_telemetry::trace::RequestTrace;

/// What a handler may know of the request. It is found again for each call, so that handlers that do not ask cost
/// nothing.
pub trait LateInfo {
    /// Calls `visit` with the properties of the request.
    fn read_info(&self, visit: &mut dyn FnMut(&RequestInfo<'_>));

    /// Where the request was sent.
    fn forwarded(&self) -> Forwarded;
}

/// Calls its argument with the properties of the request: a [`LateInfo`] that does not know where it was sent.
pub type ReadInfo<'a> = dyn Fn(&mut dyn FnMut(&RequestInfo<'_>)) + 'a;

#[derive(Clone, Copy)]
enum Info<'a> {
    Read(&'a ReadInfo<'a>),
    Late(&'a dyn LateInfo),
}

/// Where a request was sent.
#[derive(Clone, Debug, Default)]
pub struct Forwarded {
    /// The attempts, in order. The one that got the response may lack its status.
    pub attempts: Vec<Attempt>,
    /// The path that a handler set instead of the one of route and service.
    pub path: Option<String>,
}

static NO_EDITS: Edits = Edits::new();

/// The response head, before the body is sent.
pub struct Response<'a> {
    status: u16,
    source: Source,
    head: &'a dyn Head,
    request: &'a dyn Head,
    request_edits: &'a Edits,
    identity: Option<&'a Identity>,
    trace: Option<&'a RequestTrace>,
    info: Option<Info<'a>>,
    body: Option<&'a Bytes>,
    headers: Edits,
    replaced: bool,
    reply: Option<Box<Reply>>,
}

/// Changes to the response that is sent to the client.
#[derive(Debug)]
pub struct ResponseEdits {
    /// The status to send.
    pub status: u16,
    /// Header changes.
    pub headers: Edits,
    /// Whether the response is sent with an empty body instead of its own.
    pub replaced: bool,
    /// A response that is sent instead. The header changes above are applied to it.
    pub reply: Option<Box<Reply>>,
}

impl<'a> Response<'a> {
    /// The response as received from the upstream or made by the gateway.
    pub fn new(status: u16, source: Source, head: &'a dyn Head, request: &'a dyn Head) -> Self {
        Response {
            status,
            source,
            head,
            request,
            request_edits: &NO_EDITS,
            identity: None,
            trace: None,
            info: None,
            body: None,
            headers: Edits::default(),
            replaced: false,
            reply: None,
        }
    }

    /// Sets the properties of the request.
    #[must_use]
    pub fn with_info(mut self, info: &'a ReadInfo<'a>) -> Self {
        self.info = Some(Info::Read(info));
        self
    }

    /// As [`Response::with_info`], also with where the request was sent.
    #[must_use]
    pub fn with_late_info(mut self, info: &'a dyn LateInfo) -> Self {
        self.info = Some(Info::Late(info));
        self
    }

    /// Sets what plugins changed of the request headers.
    #[must_use]
    pub fn with_request_edits(mut self, edits: &'a Edits) -> Self {
        self.request_edits = edits;
        self
    }

    /// Sets the body, if it was read whole.
    #[must_use]
    pub fn with_body(mut self, body: Option<&'a Bytes>) -> Self {
        self.body = body;
        self
    }

    /// Sets the authenticated client.
    #[must_use]
    pub fn to(mut self, identity: Option<&'a Identity>) -> Self {
        self.identity = identity;
        self
    }

    /// Sets the node's trace of the request.
    #[must_use]
    pub fn with_trace(mut self, trace: Option<&'a RequestTrace>) -> Self {
        self.trace = trace;
        self
    }

    /// The request head as received.
    pub fn request(&self) -> &'a dyn Head {
        self.request
    }

    /// The request head with the headers as plugins left them.
    pub fn edited_request(&self) -> EditedHead<'a> {
        EditedHead::new(self.request, self.request_edits)
    }

    /// What plugins changed of the request headers.
    pub fn request_edits(&self) -> &'a Edits {
        self.request_edits
    }

    /// The response head as received, without the edits.
    pub fn arrived(&self) -> &'a dyn Head {
        self.head
    }

    /// The authenticated client, if any.
    pub fn identity(&self) -> Option<&'a Identity> {
        self.identity
    }

    /// The node's trace of the request; `None` if it records none.
    pub fn trace(&self) -> Option<&'a RequestTrace> {
        self.trace
    }

    /// Calls `read` with the properties of the request, if the gateway set them.
    pub fn read_info(&self, read: &mut dyn FnMut(&RequestInfo<'_>)) {
        match self.info {
            Some(Info::Read(info)) => info(read),
            Some(Info::Late(info)) => info.read_info(read),
            None => {}
        }
    }

    /// Where the request was sent.
    pub fn forwarded(&self) -> Forwarded {
        match self.info {
            Some(Info::Late(info)) => info.forwarded(),
            Some(Info::Read(_)) | None => Forwarded::default(),
        }
    }

    /// The body, if a handler asked for it to be read whole.
    pub fn body(&self) -> Option<&'a Bytes> {
        self.body
    }

    /// See [`Gateway::body_charge`](crate::gateway::Gateway::body_charge). `None` outside of a gateway.
    pub fn body_charge(&self) -> Option<Charge> {
        let (gateway, mut charge) = (crate::gateway::current()?, None);
        self.read_info(&mut |info| charge = gateway.body_charge(info));
        charge
    }

    /// The response status.
    pub fn status(&self) -> u16 {
        self.status
    }

    /// Changes the status sent to the client.
    pub fn set_status(&mut self, status: u16) {
        self.status = status;
    }

    /// Sends an empty response with this status instead. Header edits are kept.
    pub fn replace_with(&mut self, status: u16) {
        self.status = status;
        self.replaced = true;
    }

    /// Whether a handler sends something else instead.
    pub fn is_replaced(&self) -> bool {
        self.replaced
    }

    /// Sends this response instead. Header edits are kept.
    pub fn respond(&mut self, reply: Reply) {
        self.replace_with(reply.status);
        self.reply = Some(Box::new(reply));
    }

    /// Where the response comes from.
    pub fn source(&self) -> Source {
        self.source
    }

    /// Calls `visit` for each value of a header.
    pub fn each_header(&self, name: &str, visit: &mut dyn FnMut(&[u8])) {
        self.headers.each_of(self.head, name, visit);
    }

    /// Calls `visit` with the name and value of each header.
    pub fn each(&self, visit: &mut dyn FnMut(&str, &[u8])) {
        self.headers.each(self.head, visit);
    }

    /// Replaces all values of a header sent to the client.
    #[inline(always)]
    pub fn set_header(&mut self, name: impl Borrow<HeaderName>, value: impl Borrow<HeaderValue>) {
        self.headers.set(name, value);
    }

    /// Adds a value to a header sent to the client.
    #[inline(always)]
    pub fn add_header(&mut self, name: impl Borrow<HeaderName>, value: impl Borrow<HeaderValue>) {
        self.headers.add(name, value);
    }

    /// Removes a header from the response sent to the client.
    #[inline(always)]
    pub fn remove_header(&mut self, name: impl Borrow<HeaderName>) {
        self.headers.remove(name);
    }

    /// Makes header changes that were prepared in an earlier phase.
    pub fn change_headers(&mut self, edits: Edits) {
        self.headers.append(edits);
    }

    /// The edits made by the handlers.
    pub fn into_edits(self) -> ResponseEdits {
        ResponseEdits {
            status: self.status,
            headers: self.headers,
            replaced: self.replaced,
            reply: self.reply,
        }
    }
}
