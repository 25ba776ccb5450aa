//! The `Handler` trait: a plugin's code combined with the configuration of one instance.

use crate::{
    action::{Action, PluginError, Reply},
    certificates::CertificateRequest,
    exchange::Exchange,
    exit::Exit,
    head::Head,
    log::LogRecord,
    phase::Phases,
    response::Response,
    session::{Handshake, Session, SessionRecord},
    shared::Shared,
    upstream_failure::UpstreamFailure,
};
use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, ready};
use http::HeaderName;
use std::{any::Any, future::Future, sync::Arc};

/// The result of `rewrite` and `access`. Most handlers decide immediately, but some have to wait, for example for a
/// lookup.
pub enum AccessResult<'a> {
    /// The handler has finished, with this result.
    Done(Result<Action, PluginError>),
    /// The result has to be awaited.
    Later(LocalBoxFuture<'a, Result<Action, PluginError>>),
}

impl<'a> AccessResult<'a> {
    /// The result that lets the request continue with the next handler.
    pub const CONTINUE: AccessResult<'static> = AccessResult::Done(Ok(Action::Continue));

    /// Wraps a future that produces the result.
    pub fn later(future: impl Future<Output = Result<Action, PluginError>> + 'a) -> Self {
        AccessResult::Later(Box::pin(future))
    }
}

/// A chunk of the response body.
#[derive(Debug)]
pub struct Chunk {
    /// The bytes of the chunk. A filter can drop the chunk by making them empty.
    pub data: Bytes,
    /// Whether this is the last chunk. A body filter may set this to end the body early, and no plugin then sees the
    /// rest of the upstream's body.
    pub last: bool,
}

/// One configured instance of a plugin. It is shared by all requests of all workers.
///
/// The method for a phase is only called if [`Handler::phases`] contains that phase.
pub trait Handler: Send + Sync {
    /// Returns the phases in which the handler runs.
    fn phases(&self) -> Phases;

    /// Returns the names of the query arguments and headers that hold client secrets. Their values are not written to
    /// the access log or by the bundled log plugins, and are not sent to AI model providers.
    fn secrets(&self) -> &[String] {
        &[]
    }

    /// Returns the names of the request headers that the handler may set to identify the client to the upstream.
    ///
    /// The gateway always removes client-sent headers and trailers with these names, in any spelling, and keeps values
    /// that other handlers set. The removal happens before `access`, except that a header listed in any handler's
    /// [`secrets`](Self::secrets) stays readable until this handler has run.
    fn identity_headers(&self) -> &[HeaderName] {
        &[]
    }

    /// Returns whether [`log`](Self::log) reads the response head, the attempts or the upstream target. If no handler
    /// of a request does, the gateway does not keep that data, and it may be empty.
    fn logs_details(&self) -> bool {
        true
    }

    /// Returns whether [`log`](Self::log) exports a span for each attempt, and therefore needs
    /// [`LogRecord::sent_requests`].
    fn exports_spans(&self) -> bool {
        false
    }

    /// Returns whether `access` may choose a different upstream for each request. If so, a cache that runs earlier
    /// defers its lookup until that choice is made.
    fn reroutes(&self) -> bool {
        false
    }

    /// Returns a request for client certificates, if the handler needs them on its routes.
    fn certificate_request(&self) -> Option<&CertificateRequest> {
        None
    }

    /// Returns a value that other instances of the same plugin can get through
    /// [`Gateway::offers`](crate::gateway::Gateway::offers).
    fn offer(&self) -> Option<Arc<dyn Any + Send + Sync>> {
        None
    }

    /// Runs while the TLS handshake selects a certificate.
    ///
    /// # Errors
    /// [`PluginError`]: the handshake fails.
    fn certificate(&self, _handshake: &Handshake<'_>) -> Result<(), PluginError> {
        Ok(())
    }

    /// Runs before routing.
    fn rewrite<'a>(&'a self, _exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::CONTINUE
    }

    /// Runs before any handler's `access`, so that this handler can tell higher-priority handlers what kind of request
    /// this is. See [`ENVELOPE`](crate::keys::ENVELOPE).
    fn before_access(&self, _exchange: &mut Exchange<'_>) {}

    /// Runs after routing, before a backend is selected.
    fn access<'a>(&'a self, _exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::CONTINUE
    }

    /// Runs after all handlers have let the request through in `access`, and sees the request as it will be sent
    /// upstream. It must not change the request, because other handlers in this phase rely on that.
    ///
    /// # Errors
    /// [`PluginError`]: the client gets a 500.
    fn after_access(&self, _exchange: &mut Exchange<'_>) -> Result<Action, PluginError> {
        Ok(Action::Continue)
    }

    /// An alternative to [`after_access`](Self::after_access) for caches. It can wait, and it may change
    /// `If-None-Match` and `If-Modified-Since`.
    fn before_forward<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::Done(self.after_access(exchange))
    }

    /// Runs when `access` has ended, however it ended. This is the handler's last chance to wait for data that its
    /// filters and `log` need. Returns `None` if there is nothing to wait for.
    fn prepare_filters<'a>(&'a self, _exchange: &'a Exchange<'_>) -> Option<LocalBoxFuture<'a, ()>> {
        None
    }

    /// Runs when the upstream has failed and the service's retries are exhausted, if the request has
    /// [`UpstreamEdits`](crate::UpstreamEdits). If it returns `true`, the request is sent again with the handler's
    /// changes, at most 100 times. Otherwise the client gets the error. The request keeps the edits of the last
    /// attempt, but has no body unless the handler sets one.
    fn fail_over<'a>(
        &'a self,
        _exchange: &'a mut Exchange<'_>,
        _failure: UpstreamFailure,
    ) -> LocalBoxFuture<'a, bool> {
        Box::pin(ready(false))
    }

    /// Runs when the whole response has been buffered, before any `header_filter`. The handler must have requested
    /// buffering with `RequestEdits::buffer_response`.
    ///
    /// # Errors
    /// [`PluginError`]: the client gets a 500 instead of the response.
    fn response<'a>(
        &'a self,
        _shared: &'a mut Shared,
        _response: &'a mut Response<'_>,
    ) -> LocalBoxFuture<'a, Result<(), PluginError>> {
        Box::pin(ready(Ok(())))
    }

    /// Runs before any `header_filter` if the response was generated by the gateway, or by a handler in `rewrite` or
    /// `access`.
    ///
    /// # Errors
    /// [`PluginError`]: the client gets a 500 instead of the response.
    fn exit(
        &self,
        _shared: &mut Shared,
        _exit: &Exit,
        _response: &mut Response<'_>,
    ) -> Result<(), PluginError> {
        Ok(())
    }

    /// Lets a cache return a stored response to send instead of the upstream's. `upstream` holds the unmodified status
    /// and head, or `None` if the upstream failed without a response. This is part of [`Phases::UNFILTERED`].
    fn replace_response(&self, _shared: &mut Shared, _upstream: Option<(u16, &dyn Head)>) -> Option<Reply> {
        None
    }

    /// Receives the status and head of the upstream's response before any `header_filter` has run.
    fn read_unfiltered_head(&self, _shared: &mut Shared, _status: u16, _head: &dyn Head) {}

    /// Receives each chunk of the upstream's response body before any `body_filter` has run. It is not called if a
    /// handler has replaced the response.
    fn read_unfiltered_body(&self, _shared: &mut Shared, _chunk: &Chunk) {}

    /// Runs when the response head is available, including for responses that the gateway generates.
    ///
    /// # Errors
    /// [`PluginError`]: the client gets a 500 instead of the response, and no other filter runs.
    fn header_filter(&self, _shared: &mut Shared, _response: &mut Response<'_>) -> Result<(), PluginError> {
        Ok(())
    }

    /// Runs for each chunk of the response body, and then once more for a final chunk, which is empty unless an earlier
    /// filter has added data.
    ///
    /// # Errors
    /// [`PluginError`]: the error is logged and the response is aborted.
    fn body_filter(&self, _shared: &mut Shared, _chunk: &mut Chunk) -> Result<(), PluginError> {
        Ok(())
    }

    /// Receives each chunk of the response body, after the body filters of higher-priority plugins. It is not called
    /// for responses that cannot have a body, such as those to `HEAD`.
    fn read_body(&self, _shared: &mut Shared, _chunk: &Chunk) {}

    /// Runs after the response has been sent or has failed.
    fn log(&self, _record: &LogRecord<'_>) {}

    /// Runs before a backend is selected for a TCP, TLS or UDP session. Returning `Respond` ends the session. A TCP or
    /// TLS client receives the reply's body only if it is `ReplyBody::Exact` and the status is below 400.
    ///
    /// # Errors
    /// [`PluginError`]: the session ends.
    fn preread(&self, _session: &Session<'_>) -> Result<Action, PluginError> {
        Ok(Action::Continue)
    }

    /// Runs when a TCP, TLS or UDP session has ended.
    fn session_log(&self, _record: &SessionRecord<'_>) {}

    /// Like [`Handler::preread`], for handlers that keep a [script state](Shared::script_state) for the session.
    ///
    /// # Errors
    /// [`PluginError`]: the session ends.
    fn preread_with(&self, session: &Session<'_>, _shared: &Shared) -> Result<Action, PluginError> {
        self.preread(session)
    }

    /// Like [`Handler::session_log`], with the `Shared` state that `preread_with` received.
    fn session_log_with(&self, record: &SessionRecord<'_>, _shared: &Shared) {
        self.session_log(record);
    }
}
