//! The request as handlers see it: the received head with the edits of earlier handlers applied.

use crate::{
    edit::Edits,
    edited_head::EditedHead,
    head::{Head, is_same_field},
};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use http::{HeaderName, HeaderValue, Method};
use rustls::sign::CertifiedKey;
use std::{borrow::Borrow, sync::Arc, time::Duration};
use thiserror::Error;

/// Changes to the request that is sent to the upstream.
#[derive(Debug, Default)]
pub struct RequestEdits {
    /// The edits to the request headers.
    pub headers: Edits,
    /// A new query string, without the `?`. An empty string removes the `?` too.
    pub query: Option<String>,
    /// A new path. It replaces the path computed from the route, the service and the client's path.
    pub path: Option<String>,
    /// A new request method.
    pub method: Option<Method>,
    /// A new `Host` header. It takes precedence over the route and the service.
    pub host: Option<HeaderValue>,
    /// Overrides of how the request is sent upstream. They are boxed because few handlers set any.
    pub upstream: Option<Box<UpstreamEdits>>,
}

impl RequestEdits {
    /// Returns the overrides of how the request is sent upstream, creating them if necessary.
    pub fn upstream_mut(&mut self) -> &mut UpstreamEdits {
        self.upstream.get_or_insert_default()
    }
}

/// Overrides of the service's settings for sending one request upstream.
#[derive(Debug, Default)]
pub struct UpstreamEdits {
    /// The host or upstream to send the request to, instead of the service's.
    pub destination: Option<Destination>,
    /// Whether the upstream is reached over TLS.
    pub tls: Option<bool>,
    /// Whether the upstream's certificate is verified.
    pub tls_verify: Option<bool>,
    /// The maximum number of intermediate certificates allowed when the upstream's certificate is verified.
    pub tls_verify_depth: Option<usize>,
    /// The client certificate to present if the upstream requests one.
    pub client_certificate: Option<Arc<CertifiedKey>>,
    /// The timeouts for each attempt.
    pub timeouts: Option<UpstreamTimeouts>,
    /// The maximum number of retries.
    pub retries: Option<u16>,
    /// Whether the whole response body is buffered before `header_filter`. It has no effect on gRPC and WebSockets.
    pub buffer_response: bool,
    /// Whether `header_filter` is delayed until the first chunk of the response body has arrived, or the body has
    /// ended.
    pub await_body: bool,
    /// `X-Forwarded-*` headers that replace the ones that the gateway would send. An empty value suppresses the header.
    pub forwarded: Vec<(HeaderName, HeaderValue)>,
    /// Header names in the exact letter case that the upstream needs, such as `SOAPAction`. They have no effect on
    /// HTTP/2.
    pub spellings: Vec<String>,
}

/// Where a request is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Destination {
    /// A host name or address, and a port.
    Host(String, u16),
    /// The name of an upstream entity, whose targets receive the request.
    Upstream(String),
}

/// The timeouts for one attempt to send a request upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UpstreamTimeouts {
    /// The timeout for establishing a connection.
    pub connect: Duration,
    /// The timeout between two successful writes.
    pub write: Duration,
    /// The timeout between two successful reads.
    pub read: Duration,
}

/// The client's request, together with the edits that handlers have made so far.
pub struct Request<'a> {
    head: &'a dyn Head,
    body: &'a mut dyn BodySource,
    edits: RequestEdits,
}

impl<'a> Request<'a> {
    /// Wraps a received request, with no edits yet.
    pub fn new(head: &'a dyn Head, body: &'a mut dyn BodySource) -> Self {
        Request::with_edits(head, body, RequestEdits::default())
    }

    /// Wraps a received request together with the edits from an earlier phase.
    pub fn with_edits(head: &'a dyn Head, body: &'a mut dyn BodySource, edits: RequestEdits) -> Self {
        Request { head, body, edits }
    }

    /// The method that is sent to the upstream.
    pub fn method(&self) -> &str {
        match &self.edits.method {
            Some(method) => method.as_str(),
            None => self.head.method(),
        }
    }

    /// The path as received, without the query.
    pub fn raw_path(&self) -> &str {
        let target = self.head.target();
        target.split_once('?').map_or(target, |(path, _)| path)
    }

    /// Returns the current query string without the `?`, or an empty string if there is none.
    pub fn query(&self) -> &str {
        match &self.edits.query {
            Some(query) => query,
            None => self.head.target().split_once('?').map_or("", |(_, query)| query),
        }
    }

    /// Replaces the query sent to the upstream. An empty query removes the question mark too.
    pub fn set_query(&mut self, query: String) {
        self.edits.query = Some(query);
    }

    /// Replaces the path sent to the upstream. It must begin with a slash and be percent-encoded.
    pub fn set_path(&mut self, path: String) {
        self.edits.path = Some(path);
    }

    /// Replaces the method sent to the upstream.
    pub fn set_method(&mut self, method: Method) {
        self.edits.method = Some(method);
    }

    /// Replaces the `Host` header sent to the upstream.
    pub fn set_host(&mut self, host: HeaderValue) {
        self.edits.host = Some(host);
    }

    /// Returns the first value of a header, with edits applied. `name` must be in lower case.
    #[inline]
    pub fn first_header(&self, name: &str) -> Option<&[u8]> {
        self.edits.headers.first(self.head, name)
    }

    /// Like `first_header`, but returns an owned copy.
    pub fn header(&self, name: &str) -> Option<Vec<u8>> {
        self.first_header(name).map(<[u8]>::to_vec)
    }

    /// Whether the request has this header.
    pub fn has_header(&self, name: &str) -> bool {
        self.first_header(name).is_some()
    }

    /// Calls `visit` for each value of a header.
    pub fn each_header(&self, name: &str, visit: &mut dyn FnMut(&[u8])) {
        self.edits.headers.each_of(self.head, name, visit);
    }

    /// Calls `visit` with the name of each header that was changed.
    pub fn each_edited_header(&self, visit: &mut dyn FnMut(&HeaderName)) {
        self.edits.headers.each_name(visit);
    }

    /// Returns a view of the request head with the edits made so far.
    #[inline]
    pub fn edited(&self) -> EditedHead<'_> {
        EditedHead::new(self.head, &self.edits.headers).with_method(self.method())
    }

    /// Returns the head as received, without edits. It includes values that earlier handlers replaced or removed, so
    /// use it only to reproduce exactly what the client sent, such as its URL.
    pub fn arrived(&self) -> &'a dyn Head {
        self.head
    }

    /// Replaces all values of a header sent to the upstream.
    #[inline(always)]
    pub fn set_header(&mut self, name: impl Borrow<HeaderName>, value: impl Borrow<HeaderValue>) {
        self.edits.headers.set(name, value);
    }

    /// Adds a value to a header sent to the upstream.
    #[inline(always)]
    pub fn add_header(&mut self, name: impl Borrow<HeaderName>, value: impl Borrow<HeaderValue>) {
        self.edits.headers.add(name, value);
    }

    /// Removes a header from the request sent to the upstream.
    #[inline(always)]
    pub fn remove_header(&mut self, name: impl Borrow<HeaderName>) {
        self.edits.headers.remove(name);
    }

    /// Removes the headers that the client sent under these names, in [any spelling](is_same_field). Values that
    /// handlers have set or added are kept.
    pub fn remove_received(&mut self, names: &[HeaderName]) {
        if names.is_empty() {
            return;
        }
        let mut removals = Edits::new();
        self.head.each(&mut |received, _| {
            let is_named = |name: &HeaderName| is_same_field(name.as_str().as_bytes(), received.as_bytes());
            if names.iter().any(is_named)
                && !self.edits.headers.replaces(received.as_bytes())
                && let Ok(received) = HeaderName::try_from(received)
            {
                removals.remove(received);
            }
        });
        if !removals.is_empty() {
            // The removals go before the existing edits, so that they do not remove values that handlers set.
            removals.append(std::mem::take(&mut self.edits.headers));
            self.edits.headers = removals;
        }
    }

    /// Applies a list of header edits to the request.
    pub fn change_headers(&mut self, edits: Edits) {
        self.edits.headers.append(edits);
    }

    /// The request body.
    pub fn body(&mut self) -> &mut dyn BodySource {
        self.body
    }

    /// Calls `visit` with the name and value of each header.
    pub fn each(&self, visit: &mut dyn FnMut(&str, &[u8])) {
        self.edits.headers.each(self.head, visit);
    }

    /// The edits made so far.
    pub fn edits(&self) -> &RequestEdits {
        &self.edits
    }

    /// Returns the edits for direct modification, for changes that have no dedicated method.
    pub fn edits_mut(&mut self) -> &mut RequestEdits {
        &mut self.edits
    }

    /// Consumes the request and returns the edits that handlers have made.
    pub fn into_edits(self) -> RequestEdits {
        self.edits
    }
}

/// Why the body cannot be read.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum BodyError {
    /// The body is larger than a handler may hold in memory.
    #[error("the body is larger than {limit_bytes} bytes")]
    TooLarge {
        /// The limit in bytes.
        limit_bytes: usize,
    },
    /// The client closed the connection or sent a malformed body.
    #[error("the body could not be read: {0}")]
    Broken(String),
}

/// Access to the request body, for the few handlers that need it.
///
/// Bodies are streamed. A handler that reads the body gets all of it in memory, up to a limit, and the
/// upstream then gets the same bytes. A request whose body no handler reads is not buffered.
pub trait BodySource {
    /// Reads the whole body. A second call returns the same bytes.
    fn read(&mut self) -> LocalBoxFuture<'_, Result<Bytes, BodyError>>;

    /// Lowers the maximum size of the request body. The limit also applies if the body is streamed instead of read.
    fn limit(&mut self, max_bytes: u64);

    /// Replaces the body that is sent to the upstream.
    fn replace(&mut self, body: Bytes);

    /// Returns how many times the body has been replaced, modulo 256. The trace of a test request compares this count
    /// before and after each handler.
    fn replacements(&self) -> u8 {
        0
    }

    /// Returns whether the body is known to be empty without reading it.
    fn is_known_empty(&self) -> bool {
        false
    }
}
