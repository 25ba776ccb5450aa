//! One attempt: picks a backend that has not yet failed for the request, sends the request, and reads the response head.
//!
//! If an idle connection turns out to be closed at once, the request is sent again on a new one, as part of the same attempt.
//! That happens at most once for each request.

use crate::upstream::{
    attempt_log::AttemptLog,
    connect::Dial,
    context::{UpstreamContext, UpstreamRequest},
    forward_proxy::address_to_proxy,
    http1::{
        connection::{LivenessCheck, UpstreamConnection},
        request_body::{Http1RequestBody, RestOfRequest},
        response_body::BodyTimeouts,
        response_head::ResponseHead,
        send::{FailedAttempt, Http1Exchange, UpstreamError},
    },
    http2::{
        request_body::{BodyOwner, SharedRequestBody},
        response_body::Http2ResponseBody,
        send::{build_request, split_response, try_http2},
    },
    picker::{PickedBackend, Picker},
    pinning,
    pool::{ConnectionKey, PoolGuard},
    retry::is_idempotent,
    sent_requests::{traced_http1, traced_http2},
    server_names::tls_key,
};
use std::{
    future::poll_fn,
    net::SocketAddr,
    rc::Rc,
    task::Poll,
    time::{Duration, Instant},
};
use troop_api_types::routing::ServiceRequest;
use troop_client::HttpProxy;
use troop_compiled::{CompiledConfig, Service};
use troop_http::{ProxyError, location};
use troop_plugin_api::UpstreamFailure;

/// A reused connection that closes later than this after the request was sent is unlikely to have been closed for being
/// idle.
const CLOSING_MAX: Duration = Duration::from_secs(5);

/// A close that has crossed the request arrives within one round trip, which is shorter than this between continents too. After
/// a later close, the server has probably worked on the request, so sending it again counts as a retry.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(500);

/// A response head, with the body still to come.
pub(crate) struct UpstreamResponse<B = UpstreamBody> {
    pub head: ResponseHead,
    pub backend: SocketAddr,
    /// When the last attempt began.
    pub sent_at: Instant,
    pub body: B,
    pub read_timeout: Duration,
}

/// The upstream connection or stream over which the rest of the request body and the response body are transferred.
pub(crate) enum UpstreamBody {
    Http1 {
        connection: Box<UpstreamConnection>,
        pool_guard: PoolGuard,
        /// The unsent rest of the request body, if the upstream responded early.
        request_body: Option<Box<RestOfRequest>>,
    },
    Http2(Box<Http2ResponseBody>),
}

/// Why an attempt has no response.
pub(crate) struct NoResponse {
    /// The error that the client gets unless another attempt follows.
    pub error: ProxyError,
    /// How the upstream failed, or `None` if the client or this node caused the error.
    pub failure: Option<UpstreamFailure>,
    /// Whether a retry could help: there was a backend to try, and the request body can be sent again.
    pub is_repeatable: bool,
    /// The backend, and what went wrong with it.
    failed: Option<(SocketAddr, FailedAttempt)>,
    hint: Option<&'static str>,
}

/// The attempt that is under way.
pub(crate) struct Attempt<'a> {
    config: &'a CompiledConfig,
    service: &'a Service,
    request: &'a UpstreamRequest<'a>,
    context: &'a UpstreamContext<'a>,
    log: &'a mut AttemptLog,
}

impl<'a> Attempt<'a> {
    #[inline(always)]
    pub fn new(
        config: &'a CompiledConfig,
        service: &'a Service,
        request: &'a UpstreamRequest<'a>,
        context: &'a UpstreamContext<'a>,
        log: &'a mut AttemptLog,
    ) -> Self {
        Attempt {
            config,
            service,
            request,
            context,
            log,
        }
    }

    /// Sends the request over HTTP/1.1, on an idle connection if there is one and otherwise on a new connection.
    pub async fn send_http1(
        &mut self,
        body: &mut Http1RequestBody,
    ) -> Result<UpstreamResponse<(Box<UpstreamConnection>, PoolGuard)>, Box<NoResponse>> {
        let (service, request, context) = (self.service, self.request, self.context);
        let mut picker = self.picker();
        let picked = match picker.pick_now(context) {
            Some(picked) => picked,
            None => self.pick_later(&mut picker).await,
        };
        let whole_head = |host: &str| Some(traced_http1(&request.head(host, body.length())));
        let (mut picked, key, sent_at) = self.begin(&mut picker, picked, whole_head)?;
        let idle = request
            .client_pool
            .idle(request.headers, &key, context.pool, context.timer.now_ms());
        let check = if !is_idempotent(request.method) {
            body.send_once();
            LivenessCheck::Thorough
        } else if body.is_done() {
            LivenessCheck::Quick
        } else {
            LivenessCheck::Thorough
        };
        let failed = loop {
            let now_ms = context.timer.now_ms();
            let reused = if self.log.needs_new_connection {
                None
            } else {
                poll_fn(|cx| Poll::Ready(idle.take(check, now_ms, cx))).await
            };
            let is_reused = reused.is_some();
            let mut connection = match reused {
                Some(connection) => connection,
                None => match Box::pin(self.dial(&picker).http1(&key)).await {
                    Ok(connection) => connection,
                    Err(error) => break FailedAttempt { error, sent: false },
                },
            };
            if !is_reused {
                context.metrics.upstream_connects.increment();
            }
            let head = request.head(request.host.unwrap_or(&picked.host), body.length());
            let written = connection.begin_request();
            head.write_to(written);
            if let (Some(proxied), None) = (&service.proxied, &key.tls) {
                address_to_proxy(written, proxied);
            }
            let responded = Http1Exchange::new(
                &mut connection,
                body,
                request.expected,
                context.timer,
                service.timeouts,
                context.limits,
                context.hints,
            );
            let mut failed = match responded.await {
                Ok(head) => {
                    if service.proxied.is_some()
                        && key.tls.is_none()
                        && let Some(refusal) = refusal_of_proxy(&head)
                    {
                        break refusal;
                    }
                    self.responded(&picker, &mut picked, &head);
                    return Ok(UpstreamResponse {
                        head,
                        backend: picked.address,
                        sent_at,
                        body: (connection, PoolGuard::new(idle, picked.active_request.take())),
                        read_timeout: service.timeouts.read,
                    });
                }
                Err(error) => FailedAttempt {
                    error,
                    sent: connection.request_sent,
                },
            };
            if !(is_reused && matches!(failed.error, UpstreamError::Closed | UpstreamError::Broken(_))) {
                break failed;
            }
            idle.close_unused_since(now_ms);
            let waited = sent_at.elapsed();
            let may_resend = !failed.sent || (is_idempotent(request.method) && waited < ROUND_TRIP_MAX);
            if !body.can_replay() || !may_resend {
                if waited < CLOSING_MAX {
                    failed.error = UpstreamError::Stale;
                }
                break failed;
            }
            self.log.needs_new_connection = true;
            body.rewind();
        };
        Err(self.failed(&picker, picked, failed, body.can_replay()))
    }

    /// Sends the request over HTTP/2, and returns when the response head has arrived. The codec's task may still be
    /// sending the request body at that point.
    pub async fn send_http2(
        &mut self,
        body: &Rc<SharedRequestBody>,
    ) -> Result<UpstreamResponse<Http2ResponseBody>, Box<NoResponse>> {
        let (service, request, context) = (self.service, self.request, self.context);
        let mut picker = self.picker();
        let picked = match picker.pick_now(context) {
            Some(picked) => picked,
            None => self.pick_later(&mut picker).await,
        };
        let (mut picked, key, sent_at) = self.begin(&mut picker, picked, |host| {
            let head = build_request(host, service, request, body.length(), ());
            Some(traced_http2(&head.ok()?, host))
        })?;
        let host = request.host.unwrap_or(&picked.host);
        let (response, permit) = match try_http2(&key, host, self.dial(&picker), request, body).await {
            Ok(responded) => responded,
            Err(failed) => return Err(self.failed(&picker, picked, failed, body.can_replay())),
        };
        let (head, incoming) = split_response(response);
        self.responded(&picker, &mut picked, &head);
        let timeouts = BodyTimeouts {
            read: service.timeouts.read,
            send: context.limits.send_timeout,
        };
        let (active_request, timer) = (picked.active_request.take(), Rc::clone(context.timer));
        Ok(UpstreamResponse {
            head,
            backend: picked.address,
            sent_at,
            body: Http2ResponseBody::new(incoming, permit, active_request, timeouts, timer),
            read_timeout: service.timeouts.read,
        })
    }

    #[inline(always)]
    fn picker(&self) -> Picker<'a> {
        let (config, service, log) = (self.config, self.service, &*self.log);
        let mut picker = Picker::new(config, service, &self.request.hash_inputs);
        if log.pin != 0 {
            picker.avoid(pinning::others(config, service, self.context.resolver, log.pin).into_iter());
        }
        if !log.failures.is_empty() {
            picker.avoid(log.failures.iter().map(|(backend, _)| *backend));
        } else if self.request.client_pool.is_in_use() && log.pin == 0 {
            picker.avoid(
                pinning::without_login(config, service, self.context.resolver, self.request.client_pool)
                    .into_iter(),
            );
        }
        picker
    }

    fn dial<'d>(&self, picker: &'d Picker<'a>) -> Dial<'d> {
        Dial {
            service: self.service,
            picker,
            context: self.context,
            failures: self.log.failures.len(),
        }
    }

    /// Picks a backend when that has to wait for DNS resolution.
    async fn pick_later(&mut self, picker: &mut Picker<'a>) -> Result<PickedBackend<'a>, ProxyError> {
        self.log.begins_at = None;
        picker.next(self.context).await
    }

    /// Records the picked backend, and returns it with its connection pool key and the start time of the attempt. This
    /// is not combined with the pick in one `async fn`, because the result would be copied several times. `whole_head`
    /// is called only for a test request, with the attempt's `Host`.
    #[inline(always)]
    fn begin(
        &mut self,
        picker: &mut Picker<'a>,
        picked: Result<PickedBackend<'a>, ProxyError>,
        whole_head: impl FnOnce(&str) -> Option<ServiceRequest>,
    ) -> Result<(PickedBackend<'a>, ConnectionKey, Instant), Box<NoResponse>> {
        let sent_at = self.log.begins_at.take().unwrap_or_else(Instant::now);
        let picked = picked.map_err(|error| self.without_backend(error))?;
        picked.check_client_certificate(self.service)?;
        self.log.picked_at = Some(sent_at);
        self.log.backend = Some(picked.address);
        self.context.timer.request.set_backend(self.log.backend);
        if picker.cookie.is_some() {
            self.log.cookie = picker.cookie.take();
        }
        let host = self.request.host.unwrap_or(&picked.host);
        if let Some(sent) = &mut self.log.sent {
            sent.begin(
                self.log.attempts.len(),
                self.service,
                self.request,
                host,
                whole_head,
            );
        }
        let key = ConnectionKey {
            address: picked.address,
            tls: tls_key(self.service, picker, &picked, || self.request.sent_name()),
        };
        Ok((picked, key, sent_at))
    }

    #[inline(always)]
    fn responded(&mut self, picker: &Picker<'_>, picked: &mut PickedBackend<'_>, head: &ResponseHead) {
        self.context.timer.request.set_backend(None);
        picker.responded(picked, head.status.as_u16());
        if head.status.is_redirection() {
            self.note_redirect(picked, head);
        }
    }

    /// Records the backend's name or address if the response redirects the client to it.
    #[cold]
    fn note_redirect(&mut self, picked: &PickedBackend<'_>, head: &ResponseHead) {
        let address = picked.address.to_string();
        let mut internal = [&*picked.host, &address].into_iter();
        let found = internal.find(|internal| location::leads_to(&head.headers, internal.as_bytes()));
        self.log.internal_redirect = found.map(Box::from);
    }

    #[cold]
    fn failed(
        &mut self,
        picker: &Picker<'_>,
        mut picked: PickedBackend<'_>,
        failed: FailedAttempt,
        is_repeatable: bool,
    ) -> Box<NoResponse> {
        self.context.timer.request.set_backend(None);
        self.context.timer.request.set_awaits_client(false);
        if let Err(refused) = picked.check_shortage(&failed.error) {
            self.log.backend = None;
            return refused.into();
        }
        if !failed.sent
            && let Some(sent) = &self.log.sent
        {
            sent.mark_unsent(self.log.attempts.len());
        }
        picker.failed(&mut picked, &failed.error);
        self.log
            .record_failure(picked.address, &failed.error, self.context.clock);
        if let Some(kind) = failed.kind() {
            self.log.record_cause(picked.address, kind);
        }
        tracing::debug!(peer = %picked.address, error = %failed.error, "upstream attempt failed");
        Box::new(NoResponse {
            error: failed.to_proxy_error(),
            failure: failed.failure(),
            is_repeatable,
            hint: self.service.hint.filter(|_| !failed.sent),
            failed: Some((picked.address, failed)),
        })
    }

    #[cold]
    fn without_backend(&self, error: ProxyError) -> Box<NoResponse> {
        let reason: &str = match &error {
            ProxyError::Refused(_) => return error.into(),
            ProxyError::NameResolution => "its name has no address, or the lookup took too long",
            ProxyError::NameServer { reason, .. } => reason,
            _ => "it has no ready endpoint, or its upstream no healthy target",
        };
        let request = String::from_utf8_lossy(self.request.forwarded.request_id);
        let (service, host) = (self.service.id, &*self.service.host_header);
        tracing::error!(%service, %request, host, reason, hint = self.service.hint, "no address for the service");
        NoResponse::new(error, Some(UpstreamFailure::Error { was_sent: false }), false)
    }
}

/// Returns the failure if the forward proxy has written this response itself.
#[cold]
fn refusal_of_proxy(head: &ResponseHead) -> Option<FailedAttempt> {
    let error = HttpProxy::check_relayed(head.status.as_u16(), |name| head.headers.first(name)).err()?;
    Some(FailedAttempt {
        error: UpstreamError::Connect(error),
        // A proxy also answers with 5xx if the server has received the request and then failed.
        sent: head.status.is_server_error(),
    })
}

impl<B> UpstreamResponse<B> {
    #[inline(always)]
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

impl UpstreamResponse<Http2ResponseBody> {
    /// Ties the request body to the response, so that sending the body stops when the response is dropped.
    pub fn with_request_body(self, owner: BodyOwner) -> UpstreamResponse {
        self.with_body(|body| UpstreamBody::Http2(Box::new(body.with_request_body(owner))))
    }
}

impl NoResponse {
    #[cold]
    pub fn new(error: ProxyError, failure: Option<UpstreamFailure>, is_repeatable: bool) -> Box<Self> {
        Box::new(NoResponse {
            error,
            failure,
            is_repeatable,
            failed: None,
            hint: None,
        })
    }

    /// Logs a backend's failure. Call this only if the request is not retried.
    pub fn log(&self, service: &Service, request: &str, is_over_budget: bool) {
        if let (Some((peer, failed)), Some(_)) = (&self.failed, self.failure) {
            let (service, cause) = (service.id, is_over_budget.then_some("retry_budget"));
            tracing::error!(%service, %request, %peer, sent = failed.sent, error = %failed.error, cause, hint = self.hint, "no valid response from the service");
        }
    }
}

impl From<ProxyError> for Box<NoResponse> {
    fn from(error: ProxyError) -> Self {
        NoResponse::new(error, None, false)
    }
}
