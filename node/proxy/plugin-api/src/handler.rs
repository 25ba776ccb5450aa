//! The code of a plugin together with the configuration of one instance.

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

/// The result of `rewrite` and `access`. Most handlers decide at once; some have to wait, for a lookup for
/// example.
pub enum AccessResult<'a> {
    /// The result is known.
    Done(Result<Action, PluginError>),
    /// The result has to be awaited.
    Later(LocalBoxFuture<'a, Result<Action, PluginError>>),
}

impl<'a> AccessResult<'a> {
    /// Continues with the next handler.
    pub const CONTINUE: AccessResult<'static> = AccessResult::Done(Ok(Action::Continue));

    /// A result that has to be awaited.
    pub fn later(future: impl Future<Output = Result<Action, PluginError>> + 'a) -> Self {
        AccessResult::Later(Box::pin(future))
    }
}

/// A chunk of the response body.
#[derive(Debug)]
pub struct Chunk {
    /// The bytes of the chunk. Set them to empty to drop the chunk.
    pub data: Bytes,
    /// Whether this is the last chunk. A body filter may set it: the body ends here then, and no plugin sees
    /// what the upstream still sends.
    pub last: bool,
}

/// One configured instance of a plugin. It is shared by all requests of all workers.
///
/// A phase is only called if [`Handler::phases`] contains it.
pub trait Handler: Send + Sync {
    /// The phases in which the handler takes part.
    fn phases(&self) -> Phases;

    /// Names of query arguments and headers that hold client secrets. Their values are not written to the access
    /// log, and not sent to the provider of a model.
    fn secrets(&self) -> &[String] {
        &[]
    }

    /// Names of the request headers in which the handler may tell the upstream about the client.
    ///
    /// The gateway removes what the client sent under these names, in any spelling and also as trailers, whatever the
    /// handler then does with the request. Values that other handlers set stay. It does so before `access`; a header
    /// that is among the [`secrets`](Self::secrets) of any handler can be read until this handler has run.
    fn identity_headers(&self) -> &[HeaderName] {
        &[]
    }

    /// Whether [`log`](Self::log) reads the head of the response, the attempts or the upstream's target. If no handler of
    /// a request does, they are not kept for it, and may be empty.
    fn logs_details(&self) -> bool {
        true
    }

    /// Whether [`log`](Self::log) makes a span of each attempt, and reads [`LogRecord::sent_requests`] for that.
    fn exports_spans(&self) -> bool {
        false
    }

    /// Whether `access` sends some requests elsewhere than others. A cache that runs earlier then waits for its choice.
    fn reroutes(&self) -> bool {
        false
    }

    /// Whether the clients of its routes are asked for a certificate.
    fn certificate_request(&self) -> Option<&CertificateRequest> {
        None
    }

    /// What other instances of the same plugin get from [`Gateway::offers`](crate::gateway::Gateway::offers).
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

    /// Runs before the first `access`, to tell earlier handlers what kind of request this is: see [`ENVELOPE`](crate::keys::ENVELOPE).
    fn before_access(&self, _exchange: &mut Exchange<'_>) {}

    /// Runs after routing, before a backend is selected.
    fn access<'a>(&'a self, _exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::CONTINUE
    }

    /// Runs when every handler has let the request pass in `access`: it sees the request as the upstream gets it. It
    /// must not change the request, which other handlers of this phase rely on.
    ///
    /// # Errors
    /// [`PluginError`]: the client gets a 500.
    fn after_access(&self, _exchange: &mut Exchange<'_>) -> Result<Action, PluginError> {
        Ok(Action::Continue)
    }

    /// Takes the place of [`after_access`](Self::after_access) for a cache: it can wait, and it may change
    /// `If-None-Match` and `If-Modified-Since`.
    fn before_forward<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::Done(self.after_access(exchange))
    }

    /// Runs when `access` has ended, in whatever way. It is the last time that a handler can wait for what its filters
    /// and `log` need. `None` if there is nothing to wait for.
    fn prepare_filters<'a>(&'a self, _exchange: &'a Exchange<'_>) -> Option<LocalBoxFuture<'a, ()>> {
        None
    }

    /// Runs when the upstream has failed and the retries of the service are used up, for a request with
    /// [`UpstreamEdits`](crate::UpstreamEdits). If it returns `true`, the request is sent again as it is then; else the
    /// client gets the failure. The request has the edits of the last attempt, and no body unless the handler gives it
    /// one. A request is sent again at most 100 times.
    fn fail_over<'a>(
        &'a self,
        _exchange: &'a mut Exchange<'_>,
        _failure: UpstreamFailure,
    ) -> LocalBoxFuture<'a, bool> {
        Box::pin(ready(false))
    }

    /// Runs when the whole response has been read, before any `header_filter`. The handler must have asked for
    /// it with `RequestEdits::buffer_response`.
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

    /// Runs when the gateway has made the response, or a handler in `rewrite` or `access`, before any `header_filter`.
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

    /// A stored response to send instead of the upstream's, whose status and head no handler has changed yet. `upstream`
    /// is `None` if it failed without a response. Part of [`Phases::UNFILTERED`].
    fn replace_response(&self, _shared: &mut Shared, _upstream: Option<(u16, &dyn Head)>) -> Option<Reply> {
        None
    }

    /// Sees the status and the head of the upstream's response before the first `header_filter`.
    fn read_unfiltered_head(&self, _shared: &mut Shared, _status: u16, _head: &dyn Head) {}

    /// Sees each chunk of the upstream's response body before the first `body_filter`. It is not called if a handler
    /// has replaced the response.
    fn read_unfiltered_body(&self, _shared: &mut Shared, _chunk: &Chunk) {}

    /// Runs when the response head is known, also for responses made by the gateway itself.
    ///
    /// # Errors
    /// [`PluginError`]: the client gets a 500 instead of the response, and no other filter runs.
    fn header_filter(&self, _shared: &mut Shared, _response: &mut Response<'_>) -> Result<(), PluginError> {
        Ok(())
    }

    /// Runs for each chunk of the response body, and then for an empty last one. That has data only if an earlier
    /// filter put some there.
    ///
    /// # Errors
    /// [`PluginError`]: logged; the response is aborted.
    fn body_filter(&self, _shared: &mut Shared, _chunk: &mut Chunk) -> Result<(), PluginError> {
        Ok(())
    }

    /// Sees each chunk of the response body, as the body filters of plugins with a higher priority left it. It is
    /// not called for responses that cannot have a body, such as those to `HEAD`.
    fn read_body(&self, _shared: &mut Shared, _chunk: &Chunk) {}

    /// Runs after the response has been sent or has failed.
    fn log(&self, _record: &LogRecord<'_>) {}

    /// Runs before a backend is selected for a TCP, TLS or UDP session. `Respond` ends the session. A TCP or
    /// TLS client gets only an exact body with a status below 400.
    ///
    /// # Errors
    /// [`PluginError`]: the session ends.
    fn preread(&self, _session: &Session<'_>) -> Result<Action, PluginError> {
        Ok(Action::Continue)
    }

    /// Runs when a TCP, TLS or UDP session has ended.
    fn session_log(&self, _record: &SessionRecord<'_>) {}

    /// [`Handler::preread`] for handlers that keep a [script state](Shared::script_state) for the session.
    ///
    /// # Errors
    /// [`PluginError`]: the session ends.
    fn preread_with(&self, session: &Session<'_>, _shared: &Shared) -> Result<Action, PluginError> {
        self.preread(session)
    }

    /// [`Handler::session_log`] with that state.
    fn session_log_with(&self, record: &SessionRecord<'_>, _shared: &Shared) {
        self.session_log(record);
    }
}
