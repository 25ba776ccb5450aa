//! Attempts: send a request to a backend, and if there is no response, perhaps to another one.
//!
//! A retry is safe as long as no byte of the request was sent, or its method may be repeated. A reused
//! connection that was closed in the meantime does not count against `retries`, once for each request. The last
//! attempt's error is the response.

use crate::{
    in_place::boxed,
    upstream::{
        connect::connect,
        context::{UpstreamContext, UpstreamRequest},
        http1::{
            connection::{LivenessCheck, UpstreamConnection},
            request_body::Http1RequestBody,
            response_body::BodyTimeouts,
            response_head::ResponseHead,
            send::{FailedAttempt, Http1Exchange, UpstreamError},
        },
        http2::{
            request_body::{BodyOwner, SharedRequestBody},
            response_body::Http2ResponseBody,
            send::{build_request, split_response, try_http2},
        },
        picker::{PickedBackend, Picker, tls_key},
        pinning,
        pool::{ConnectionKey, IdleConnections, PoolGuard},
        sent_requests::{SentRequests, traced_http1, traced_http2},
    },
};
use http::{HeaderValue, Method, StatusCode};
use std::{
    borrow::Cow,
    future::poll_fn,
    net::SocketAddr,
    rc::Rc,
    task::Poll,
    time::{Duration, Instant},
};
use troop_api_types::routing::ServiceRequest;
use troop_backends::{clock, retry_budget::RetryPermit};
use troop_compiled::{compile::Service, config::CompiledConfig};
use troop_http::{
    error::ProxyError,
    location,
    request_body::RequestBody,
    timer::{ConnectionState, WallClock},
};
use troop_plugin_api::{Attempt, UpstreamFailure};
use troop_traffic::{Cause, ErrorKind};

/// A reused connection that ends later than this was hardly closed for having been idle.
const CLOSING_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct AttemptLog {
    /// When the last backend was picked.
    pub picked_at: Option<Instant>,
    /// The time of the first pick, if it is known before: that saves reading the clock.
    pub begins_at: Option<Instant>,
    pub attempts: Vec<Attempt>,
    /// `None` unless the attempts may become spans, or belong to a test request.
    pub sent: Option<Box<SentRequests>>,
    /// The backends that failed, and how.
    pub failures: Vec<(SocketAddr, ErrorKind)>,
    /// The backend that was picked last, until its attempt is recorded.
    backend: Option<SocketAddr>,
    /// By which the client's next requests reach the same backend.
    pub cookie: Option<HeaderValue>,
    /// Of the last attempt that failed.
    pub failure: Option<UpstreamFailure>,
    /// A reused connection has ended without a response. The request may be the cause, and would end all others too.
    needs_new_connection: bool,
    /// The last attempt would have been retried but for the retry budget.
    pub is_over_budget: bool,
    /// Of the backend that a plugin wants; 0 for any.
    pub pin: u32,
    /// The backend has redirected the client to this address of its own.
    pub internal_redirect: Option<Box<str>>,
}

impl AttemptLog {
    /// Waits until the [budget](troop_backends::retry_budget) of the service allows a retry after the last attempt.
    /// Returns false if it does not in the time that `retries_left` such attempts would take. Counts either answer.
    pub async fn admit_retry<'s>(
        &mut self,
        service: &'s Service,
        context: &UpstreamContext<'_>,
        retries_left: u32,
        permit: &mut Option<RetryPermit<'s>>,
    ) -> bool {
        // A backend that has refused the request has no work with it.
        let was_refused = matches!(self.failure, Some(UpstreamFailure::Error { was_sent: false }));
        if context.limits.has_retry_budget && !was_refused {
            let attempt_time = self.picked_at.map_or(Duration::ZERO, |at| at.elapsed());
            let wait_max = attempt_time.saturating_mul(retries_left);
            context.timer.wait_without_timeout(ConnectionState::Exchange);
            if !service.retry_budget.admit(permit, wait_max, clock::now_ms).await {
                self.is_over_budget = true;
                context.metrics.retries_refused.increment();
                return false;
            }
        }
        context.metrics.retries.increment();
        true
    }

    /// `status` is `None` for TCP, TLS and UDP sessions.
    pub fn record_success(
        &mut self,
        backend: SocketAddr,
        status: Option<StatusCode>,
        at: Instant,
        clock: &WallClock,
    ) {
        self.push(backend, status.map(|s| s.as_u16()), None, at, clock);
    }

    pub fn record_failure(&mut self, backend: SocketAddr, error: &UpstreamError, clock: &WallClock) {
        // Kong: the status that nginx derives from it.
        let failed_as = match error {
            UpstreamError::TimedOut => 504,
            _ => 502,
        };
        self.push(backend, None, Some(failed_as), Instant::now(), clock);
    }

    /// A timeout of the route has passed. Returns the backend that was to respond, if there is one.
    pub fn record_timeout(&mut self, clock: &WallClock) -> Option<SocketAddr> {
        let backend = self.backend;
        let was_sent = backend.is_some();
        self.failure = Some(UpstreamFailure::Timeout { was_sent });
        self.record_failure(backend?, &UpstreamError::TimedOut, clock);
        self.record_cause(backend?, ErrorKind::new(504, Cause::ResponseTimeout));
        backend
    }

    /// Keeps why the last attempt got no response.
    fn record_cause(&mut self, backend: SocketAddr, kind: ErrorKind) {
        if let Some(sent) = &mut self.sent {
            sent.fail(kind.cause);
        }
        self.failures.push((backend, kind));
    }

    /// The client has left, perhaps while a backend was to respond.
    pub fn record_abandoned(&mut self, clock: &WallClock) {
        if let Some(backend) = self.backend {
            self.push(backend, None, None, Instant::now(), clock);
        }
    }

    /// The backend that has responded, or has yet to.
    #[inline]
    pub fn current_backend(&self) -> Option<SocketAddr> {
        self.backend.or_else(|| {
            let last = self.attempts.last().filter(|last| last.failed_as.is_none());
            last.map(|last| last.address)
        })
    }

    /// With the attempt that got the response, which is recorded only for logs.
    pub fn so_far(&self, clock: &WallClock) -> Vec<Attempt> {
        let mut copy = AttemptLog {
            attempts: self.attempts.clone(),
            sent: None,
            failures: Vec::new(),
            cookie: None,
            internal_redirect: None,
            ..*self
        };
        copy.record_abandoned(clock);
        copy.attempts
    }

    fn push(
        &mut self,
        backend: SocketAddr,
        status: Option<u16>,
        failed_as: Option<u16>,
        ended_at: Instant,
        clock: &WallClock,
    ) {
        let picked_at = self.picked_at.unwrap_or(ended_at);
        let took = ended_at.saturating_duration_since(picked_at).as_micros();
        self.backend = None;
        self.attempts.push(Attempt {
            address: backend,
            status,
            failed_as,
            picked_at_us: clock.unix_us_at(picked_at),
            took_us: u64::try_from(took).unwrap_or(u64::MAX),
        });
    }
}

/// Sends the request to backends until one responds or a retry is not allowed.
pub(crate) async fn send_http1(
    config: &CompiledConfig,
    service: &Service,
    upstream_request: &UpstreamRequest<'_>,
    request_body: &mut Http1RequestBody,
    context: &UpstreamContext<'_>,
    attempt_log: &mut AttemptLog,
) -> Result<UpstreamResponse<(Box<UpstreamConnection>, PoolGuard)>, ProxyError> {
    let mut retries = Retries::new(config, service, upstream_request, context, attempt_log);
    loop {
        let picked = match retries.picker.pick_now(context) {
            Some(picked) => picked,
            None => retries.pick_later().await,
        };
        let mut attempt = retries.begin(picked, |host| {
            Some(traced_http1(&upstream_request.head(host, request_body.length())))
        })?;
        let idle = upstream_request.own_pool.idle(
            upstream_request.headers,
            &attempt.key,
            context.pool,
            context.timer.now_ms(),
        );
        match try_http1(&mut retries, &attempt, &idle, request_body).await {
            Ok((head, connection)) => {
                retries
                    .picker
                    .responded(&mut attempt.picked, head.status.as_u16());
                if head.status.is_redirection() {
                    retries.note_redirect(&attempt, &head);
                }
                let pool_guard = PoolGuard::new(idle, attempt.picked.active_request.take());
                return Ok(UpstreamResponse {
                    head,
                    backend: attempt.picked.address,
                    sent_at: attempt.sent_at,
                    body: (connection, pool_guard),
                    read_timeout: service.timeouts.read,
                });
            }
            Err(failed) => boxed(|| retries.failed(&mut attempt, failed, request_body.can_replay())).await?,
        }
        request_body.rewind();
    }
}

/// Sends on an idle connection if there is one, else on a new one.
async fn try_http1(
    retries: &mut Retries<'_, '_>,
    attempt: &CurrentAttempt<'_>,
    idle: &IdleConnections,
    request_body: &mut Http1RequestBody,
) -> Result<(ResponseHead, Box<UpstreamConnection>), FailedAttempt> {
    let Retries {
        service,
        upstream_request,
        context,
        ..
    } = *retries;
    let check = if !is_idempotent(upstream_request.method) {
        request_body.send_once();
        LivenessCheck::Thorough
    } else if request_body.is_done() {
        LivenessCheck::Quick
    } else {
        LivenessCheck::Thorough
    };
    loop {
        let now_ms = context.timer.now_ms();
        let reused = if retries.attempt_log.needs_new_connection {
            None
        } else {
            poll_fn(|cx| Poll::Ready(idle.take(check, now_ms, cx))).await
        };
        let is_reused = reused.is_some();
        let mut connection = match reused {
            Some(connection) => connection,
            None => {
                let connecting = connect(&attempt.key, context.timer, service.timeouts);
                let connected = Box::pin(connecting).await;
                let connected = connected.map_err(|error| FailedAttempt { error, sent: false })?;
                context.metrics.upstream_connects.increment();
                connected
            }
        };
        let head = upstream_request.head(retries.host(attempt), request_body.length());
        head.write_to(connection.begin_request());
        let responded = Http1Exchange::new(
            &mut connection,
            request_body,
            upstream_request.expected,
            context.timer,
            service.timeouts,
            context.limits,
            context.hints,
        );
        let mut failed = match responded.await {
            Ok(head) => return Ok((head, connection)),
            Err(error) => FailedAttempt {
                error,
                sent: connection.request_sent,
            },
        };
        if !(is_reused && was_stale(&failed.error)) {
            return Err(failed);
        }
        if !may_retry(&failed, upstream_request.method, request_body.can_replay()) {
            if attempt.sent_at.elapsed() < CLOSING_MAX {
                failed.error = UpstreamError::Stale;
            }
            return Err(failed);
        }
        // The idle connection was closed meanwhile: this does not count as an attempt.
        retries.attempt_log.needs_new_connection = true;
        request_body.rewind();
    }
}

/// An idle connection that ended without a response.
fn was_stale(error: &UpstreamError) -> bool {
    matches!(error, UpstreamError::Closed | UpstreamError::Broken(_))
}

/// Kong (nginx): what may not be repeated is not repeated once it was sent. A backend that responded, even
/// with an invalid response, has had the request: there is no retry either.
pub(super) fn may_retry(failed: &FailedAttempt, method: &Method, can_replay: bool) -> bool {
    let is_final = matches!(
        failed.error,
        UpstreamError::Client(_) | UpstreamError::Head(_) | UpstreamError::TooManyInterimResponses
    );
    if is_final || !can_replay {
        return false;
    }
    !failed.sent || is_idempotent(method)
}

/// As plugins see it. `None` if the client is the cause.
fn upstream_failure(failed: &FailedAttempt) -> Option<UpstreamFailure> {
    let was_sent = failed.sent;
    match failed.error {
        UpstreamError::Client(_) => None,
        UpstreamError::Head(_) | UpstreamError::TooManyInterimResponses => Some(UpstreamFailure::InvalidHead),
        UpstreamError::TimedOut => Some(UpstreamFailure::Timeout { was_sent }),
        _ => Some(UpstreamFailure::Error { was_sent }),
    }
}

pub(crate) fn is_idempotent(method: &Method) -> bool {
    !matches!(method.as_str(), "POST" | "LOCK" | "PATCH")
}

/// A response head, with the body still to come.
pub(crate) struct UpstreamResponse<B = UpstreamBody> {
    pub head: ResponseHead,
    pub backend: SocketAddr,
    /// When the last attempt began.
    pub sent_at: Instant,
    pub body: B,
    pub read_timeout: Duration,
}

/// What the rest of both bodies is transferred with.
pub(crate) enum UpstreamBody {
    Http1 {
        connection: Box<UpstreamConnection>,
        pool_guard: PoolGuard,
        /// The rest of it, if the upstream responded early.
        request_body: Option<Box<Http1RequestBody>>,
    },
    Http2(Box<Http2ResponseBody>),
}

/// Attempts over HTTP/2, where bodies are transferred while the response head is awaited. Also returns how
/// many bytes of the request body arrived.
pub(crate) async fn send_http2(
    config: &CompiledConfig,
    service: &Service,
    upstream_request: &UpstreamRequest<'_>,
    request_body: Box<RequestBody>,
    context: &UpstreamContext<'_>,
    attempt_log: &mut AttemptLog,
) -> (Result<UpstreamResponse, ProxyError>, u64) {
    let shared_body = SharedRequestBody::new(request_body, Rc::clone(context.timer), service.timeouts.read);
    let body_owner = BodyOwner::new(&shared_body);
    let response = call_http2(
        config,
        service,
        upstream_request,
        &shared_body,
        context,
        attempt_log,
    )
    .await;
    let response = response.map(|response| {
        response.with_body(|body| UpstreamBody::Http2(Box::new(body.with_request_body(body_owner))))
    });
    (response, shared_body.received())
}

impl<B> UpstreamResponse<B> {
    pub fn with_body<C>(self, change: impl FnOnce(B) -> C) -> UpstreamResponse<C> {
        UpstreamResponse {
            head: self.head,
            backend: self.backend,
            sent_at: self.sent_at,
            body: change(self.body),
            read_timeout: self.read_timeout,
        }
    }
}

pub(super) struct Retries<'a, 'p> {
    picker: Picker<'p>,
    retries_left: u32,
    permit: Option<RetryPermit<'p>>,
    service: &'p Service,
    upstream_request: &'a UpstreamRequest<'a>,
    context: &'a UpstreamContext<'a>,
    attempt_log: &'a mut AttemptLog,
}

pub(super) struct CurrentAttempt<'p> {
    pub picked: PickedBackend<'p>,
    pub key: ConnectionKey,
    pub sent_at: Instant,
}

impl<'a, 'p> Retries<'a, 'p> {
    pub fn new(
        config: &'p CompiledConfig,
        service: &'p Service,
        upstream_request: &'a UpstreamRequest<'a>,
        context: &'a UpstreamContext<'a>,
        attempt_log: &'a mut AttemptLog,
    ) -> Self {
        let mut picker = Picker::new(config, service, &upstream_request.hash_inputs);
        if attempt_log.pin != 0 {
            picker.avoid(pinning::others(config, service, context.resolver, attempt_log.pin).into_iter());
        }
        if !attempt_log.failures.is_empty() {
            picker.avoid(attempt_log.failures.iter().map(|(backend, _)| *backend));
            // The request began long before this attempt.
            attempt_log.begins_at = None;
            attempt_log.is_over_budget = false;
        }
        Retries {
            picker,
            retries_left: service.retries,
            permit: None,
            service,
            upstream_request,
            context,
            attempt_log,
        }
    }

    /// Waits for a name to be resolved.
    async fn pick_later(&mut self) -> Result<PickedBackend<'p>, ProxyError> {
        self.attempt_log.begins_at = None;
        self.picker.next(self.context).await
    }

    /// Not in one `async fn` with the pick: its result would be copied several times.
    /// `whole_head` is called with the `Host` of the attempt, and only for a test request.
    #[inline(always)]
    fn begin(
        &mut self,
        picked: Result<PickedBackend<'p>, ProxyError>,
        whole_head: impl FnOnce(&str) -> Option<ServiceRequest>,
    ) -> Result<CurrentAttempt<'p>, ProxyError> {
        let sent_at = self.attempt_log.begins_at.take().unwrap_or_else(Instant::now);
        let picked = match picked {
            Ok(picked) => picked,
            Err(error) => {
                self.log_missing_backend(&error);
                return Err(error);
            }
        };
        picked.check_client_certificate(self.service)?;
        self.attempt_log.picked_at = Some(sent_at);
        self.attempt_log.backend = Some(picked.address);
        if self.picker.cookie.is_some() {
            self.attempt_log.cookie = self.picker.cookie.take();
        }
        let host = self.upstream_request.host.unwrap_or(&picked.host);
        if let Some(sent) = &mut self.attempt_log.sent {
            sent.begin(
                self.attempt_log.attempts.len(),
                self.service,
                self.upstream_request,
                host,
                whole_head,
            );
        }
        let key = ConnectionKey {
            address: picked.address,
            tls: tls_key(self.service, host, picked.certified_keys.as_ref()),
        };
        Ok(CurrentAttempt { picked, key, sent_at })
    }

    /// The `Host` header for this attempt.
    pub fn host<'h>(&self, attempt: &'h CurrentAttempt<'p>) -> &'h str
    where
        'a: 'h,
    {
        self.upstream_request.host.unwrap_or(&attempt.picked.host)
    }

    /// Keeps the name or the address of the backend if the response leads there.
    #[cold]
    fn note_redirect(&mut self, attempt: &CurrentAttempt<'_>, head: &ResponseHead) {
        let address = attempt.picked.address.to_string();
        let mut own = [&*attempt.picked.host, &address].into_iter();
        let found = own.find(|own| location::leads_to(&head.headers, own.as_bytes()));
        self.attempt_log.internal_redirect = found.map(Box::from);
    }

    /// Returns `Ok` if another attempt may follow.
    pub async fn failed(
        &mut self,
        attempt: &mut CurrentAttempt<'_>,
        failed: FailedAttempt,
        can_replay: bool,
    ) -> Result<(), ProxyError> {
        let picked = &mut attempt.picked;
        if let Err(refused) = picked.check_shortage(&failed.error) {
            (self.attempt_log.backend, self.attempt_log.failure) = (None, None);
            return Err(refused);
        }
        if !failed.sent
            && let Some(sent) = &self.attempt_log.sent
        {
            sent.mark_unsent(self.attempt_log.attempts.len());
        }
        self.picker.failed(picked, &failed.error);
        self.attempt_log
            .record_failure(picked.address, &failed.error, self.context.clock);
        self.attempt_log.failure = upstream_failure(&failed);
        if let Some(kind) = failed.kind() {
            self.attempt_log.record_cause(picked.address, kind);
        }
        tracing::debug!(peer = %picked.address, error = %failed.error, "upstream attempt failed");
        // The backend has no work with the request while that waits for its retry.
        picked.active_request = None;
        if !may_retry(&failed, self.upstream_request.method, can_replay)
            || self.retries_left == 0
            || !self
                .attempt_log
                .admit_retry(self.service, self.context, self.retries_left, &mut self.permit)
                .await
        {
            self.log_failure(picked.address, &failed);
            return Err(failed.to_proxy_error());
        }
        self.retries_left -= 1;
        Ok(())
    }

    /// Errors of the client are not worth a line.
    fn log_failure(&self, peer: SocketAddr, failed: &FailedAttempt) {
        if !matches!(failed.error, UpstreamError::Client(_)) {
            let (service, request) = (self.service.id, self.request_id());
            let cause = self.attempt_log.is_over_budget.then_some("retry_budget");
            tracing::error!(%service, %request, %peer, sent = failed.sent, error = %failed.error, cause, "no valid response from the service");
        }
    }

    #[cold]
    fn log_missing_backend(&self, error: &ProxyError) {
        let reason: &str = match error {
            ProxyError::Refused(_) => return,
            ProxyError::NameResolution => "its name has no address, or the lookup took too long",
            ProxyError::NameServer { reason, .. } => reason,
            _ => "it has no ready endpoint, or its upstream no healthy target",
        };
        let (service, request) = (self.service.id, self.request_id());
        let host = &*self.service.host_header;
        tracing::error!(%service, %request, host, reason, "no address for the service");
    }

    fn request_id(&self) -> Cow<'a, str> {
        String::from_utf8_lossy(self.upstream_request.forwarded.request_id)
    }
}

/// Sends the request to backends until one responds or a retry is not allowed.
pub(crate) async fn call_http2(
    config: &CompiledConfig,
    service: &Service,
    upstream_request: &UpstreamRequest<'_>,
    shared_body: &Rc<SharedRequestBody>,
    context: &UpstreamContext<'_>,
    attempt_log: &mut AttemptLog,
) -> Result<UpstreamResponse<Http2ResponseBody>, ProxyError> {
    let mut retries = Retries::new(config, service, upstream_request, context, attempt_log);
    loop {
        let picked = match retries.picker.pick_now(context) {
            Some(picked) => picked,
            None => retries.pick_later().await,
        };
        let mut attempt = retries.begin(picked, |host| {
            let head = build_request(host, service, upstream_request, shared_body.length(), ());
            Some(traced_http2(&head.ok()?, host))
        })?;
        let host = retries.host(&attempt);
        match try_http2(
            &attempt.key,
            host,
            service,
            upstream_request,
            shared_body,
            context,
        )
        .await
        {
            Ok((response, permit)) => {
                retries
                    .picker
                    .responded(&mut attempt.picked, response.status().as_u16());
                let timeouts = BodyTimeouts {
                    read: service.timeouts.read,
                    send: context.limits.send_timeout,
                };
                let (head, body) = split_response(response);
                if head.status.is_redirection() {
                    retries.note_redirect(&attempt, &head);
                }
                let active_request = attempt.picked.active_request.take();
                return Ok(UpstreamResponse {
                    head,
                    backend: attempt.picked.address,
                    sent_at: attempt.sent_at,
                    body: Http2ResponseBody::new(
                        body,
                        permit,
                        active_request,
                        timeouts,
                        Rc::clone(context.timer),
                    ),
                    read_timeout: service.timeouts.read,
                });
            }
            Err(failed) => boxed(|| retries.failed(&mut attempt, failed, shared_body.can_replay())).await?,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::upstream::http1::response_head::HeadError;
    use std::io;
    use troop_http::request_body::RequestBodyError;

    fn check(method: &str, error: UpstreamError, sent: bool, is_retried: bool) {
        let failed = FailedAttempt { error, sent };
        let method = Method::from_bytes(method.as_bytes()).expect("a method");
        assert_eq!(
            may_retry(&failed, &method, true),
            is_retried,
            "{method} {:?} {sent}",
            failed.error
        );
    }

    #[test]
    fn a_retry_is_made_only_where_it_is_safe() {
        let refused = || UpstreamError::Connect(io::ErrorKind::ConnectionRefused.into());
        check("GET", refused(), false, true);
        check("POST", refused(), false, true);
        check("GET", UpstreamError::Closed, true, true);
        check("PUT", UpstreamError::TimedOut, true, true);
        for method in ["POST", "PATCH", "LOCK"] {
            check(method, UpstreamError::Closed, true, false);
            check(method, UpstreamError::TimedOut, true, false);
        }
        check(
            "GET",
            UpstreamError::Client(RequestBodyError::TooSlow),
            true,
            false,
        );
        check("GET", UpstreamError::TooManyInterimResponses, true, false);
        check("GET", HeadError::Length.into(), true, false);
    }
}
