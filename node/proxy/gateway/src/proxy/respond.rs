//! Turns the outcome of a request into the response: sets headers, runs the `header_filter` phase, and collects the
//! data for the log.

mod body_filters;
pub(crate) mod client_response;
mod early_headers;
mod exit_phase;
mod late_info;
pub(crate) mod response_body;
mod response_buffering;
pub(crate) mod response_headers;
pub(crate) mod response_parts;
mod response_phase;
mod stored_response;

use crate::{
    proxy::{
        ProxyOutcome, RequestState,
        client::{Tunnel, http3_hosts, outcome::Outcome},
        log::{
            counting::content_of,
            exchange_log::{ExchangeLog, LogPhase, millis_since},
        },
        plugin_failed,
        respond::{
            body_filters::BodyFilters,
            client_response::ClientResponse,
            late_info::LateRequestInfo,
            response_body::{ResponseBody, ResponseSource},
            response_headers::{AfterResponse, ResponseOrigin},
            response_parts::ResponseParts,
        },
    },
    upstream::{
        attempt::{UpstreamBody, UpstreamResponse},
        http1::{
            response_body::{BodyTimeouts, Http1ResponseBody},
            response_head::Framing,
        },
    },
};
use http::{Method, StatusCode, Version};
use std::{
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};
use troop_api_types::signals::MediaClass;
use troop_compiled::{AccessLogMode, PluginEntry};
use troop_http::{
    AcceptedFormat, ClientRequest, Compressor, ErrorPages, ErrorResponse, HeaderTable, KnownHeader,
    MemorySource as _, ProxyError, compression, error, grpc, trailers,
};
use troop_plugin_api::{Phases, Reply, Response, ResponseEdits, Shared, Source, keys};
use troop_traffic::Cause;

impl RequestState<'_> {
    /// Builds the response, runs the header filters and prepares the end of the exchange. If the exchange will be
    /// logged, the contents of `request` are moved into the log entry.
    pub fn respond(
        &mut self,
        request: &mut ClientRequest,
        outcome: Result<UpstreamResponse, ProxyOutcome>,
    ) -> ClientResponse {
        let head_at = Instant::now();
        let took = head_at.saturating_duration_since(self.started);
        let is_replaceable = self.chain.has(Phases::UNFILTERED) && stored_response::is_replaceable(&outcome);
        let mut is_error_page = matches!(outcome, Err(ProxyOutcome::Error(_)));
        let mut parts = match outcome {
            Ok(response) => self.upstream_parts(request, response, head_at, took),
            Err(ProxyOutcome::Prepared(parts)) => *parts,
            Err(outcome) => self.parts_without_upstream(request, outcome),
        };
        if is_error_page {
            self.tell_plugins_of_timeout();
        }
        if is_replaceable && self.replace_with_stored(request, &mut parts) {
            is_error_page = false;
        }
        self.apply_early_headers(&mut parts);
        let is_filtered = self.run_header_filters(&mut parts, request);
        if let Some(internal) = &self.attempt_log.internal_redirect {
            self.report_internal_redirect(internal, request, &parts.headers);
        }
        if request.headers.contains(KnownHeader::Upgrade) {
            self.settle_upgrade(request, &mut parts);
        }
        if request.headers.has_seen(&[KnownHeader::Origin]) {
            self.count_cors_refusal(request, parts.status, &parts.headers);
        }
        // Error pages already specify their charset.
        if !is_error_page && is_filtered {
            response_headers::add_charset(&mut parts.headers, &self.client.worker.options.charset);
        }
        let client = self.client;
        if request.method == Method::HEAD {
            parts.strip_body();
        }
        let mut filters = None;
        if self.chain.handles_body && is_filtered {
            filters = self.body_filters(request, &mut parts);
        }
        let may_change_length = filters
            .as_ref()
            .is_some_and(|filters| filters.may_change_length());
        if may_change_length {
            parts.headers.remove_known(KnownHeader::ContentLength);
        }
        let length = parts.bytes.length().filter(|_| !may_change_length);
        let framing = framing_of(request, parts.status, length);
        if framing == Framing::UntilClose {
            parts.after = AfterResponse::Close;
        }
        if length.is_none() || parts.tunnel.is_some() {
            // The response may be a long-lived stream, so it must not count as overdue however long it lasts.
            client.end_wait();
            self.register_open_caller();
        }
        if length.is_none() {
            self.mark_event_stream(request, &parts);
        }
        let content = content_of(request, parts.status, &parts.headers).filter(|_| parts.tunnel.is_none());
        self.check_headers(&parts, filters.is_some());
        self.count_response(parts.status, content, took);
        self.count_measures(request, took);
        let after = parts.after;
        response_headers::add_gateway_headers(&mut parts.headers, client, &self.id, parts.origin, after);
        if client.announces_http3 {
            http3_hosts::announce(client, request, &mut parts.headers);
        }
        let mut exchange_log = match self.may_be_logged() {
            true => self.exchange_log(request, &parts, head_at),
            false => None,
        };
        if filters.is_some() && (framing == Framing::Empty || parts.tunnel.is_some()) {
            // As in nginx, a body filter cannot add a body to a response that must not have one.
            (filters, parts.bytes) = (None, ResponseSource::Memory(bytes::Bytes::new()));
        }
        if let Some(mut tunnel) = parts.tunnel {
            tunnel.exchange_log = exchange_log.take();
            tunnel.share = client.share.take();
            client.tunnel.replace(Some(tunnel));
        }
        let mut body = ResponseBody::new(parts.bytes, Rc::clone(client), filters, exchange_log);
        body.is_content_counted = content.is_some();
        if length.is_none_or(|bytes| bytes > response_buffering::SMALL_MAX_BYTES) && self.buffers_response {
            body.may_buffer = response_buffering::is_allowed(client, &parts.headers, length);
        }
        ClientResponse {
            status: parts.status,
            reason_length: parts.reason_length,
            headers: parts.headers,
            framing,
            body,
            after,
        }
    }

    #[cold]
    fn tell_plugins_of_timeout(&mut self) {
        if self
            .cause
            .as_ref()
            .is_some_and(|kind| kind.cause == Cause::ResponseTimeout)
        {
            self.shared.set(keys::RESPONSE_TIMED_OUT, ());
        }
    }

    /// Counts the result of a request for an upgrade, and corrects the status of one that was refused.
    #[cold]
    fn settle_upgrade(&self, request: &ClientRequest, parts: &mut ResponseParts) {
        self.count_upgrade(request, parts.status, parts.tunnel.is_some());
        if self.client.is_stream && parts.tunnel.is_none() && parts.status.is_success() {
            // Without a tunnel, a 2xx would wrongly tell the client that its WebSocket is open (RFC 8441 §5).
            parts.status = StatusCode::BAD_GATEWAY;
        }
    }

    /// Marks an event stream for `GET`. Like a WebSocket, it never ends by itself, and its client reconnects, so one that begins
    /// during a drain is closed together with the tunnels. An event stream for `POST`, such as an AI model's output, is finite
    /// and would be lost.
    #[inline(never)]
    fn mark_event_stream(&self, request: &ClientRequest, parts: &ResponseParts) {
        let media = MediaClass::of(parts.headers.get(KnownHeader::ContentType));
        let is_endless = media == MediaClass::EventStream && request.method == Method::GET;
        let client = self.client;
        client.exchange.is_endless.set(is_endless);
        if client.worker.timers.has_drain_begun() {
            client.timer.set_ends_with_tunnels(is_endless);
        }
    }

    /// Has a response counted if it may lack a header that its client needs.
    #[inline(always)]
    fn check_headers(&self, parts: &ResponseParts, is_filtered: bool) {
        if parts.status.is_redirection() || parts.headers.has_seen(&[KnownHeader::ContentEncoding]) {
            let is_raw = !is_filtered && !matches!(parts.bytes, ResponseSource::Memory(_));
            self.count_lost_headers(parts.status, &parts.headers, is_raw);
        }
    }

    #[inline(never)]
    fn body_filters(&self, request: &ClientRequest, parts: &mut ResponseParts) -> Option<Box<BodyFilters>> {
        let is_unmodified = self.chain.has(Phases::UNFILTERED) && self.apply_conditions(request, parts);
        let compressor = self.start_compression(request, parts, is_unmodified);
        if is_unmodified {
            stored_response::mark_unmodified(parts);
            return None;
        }
        BodyFilters::of(self.client, &self.chain, &self.shared, parts.source, compressor)
    }

    /// Negotiates compression and sets its headers. Returns a compressor if there is a body to compress. A response to
    /// `HEAD` gets the same headers as `GET` would.
    fn start_compression(
        &self,
        request: &ClientRequest,
        parts: &mut ResponseParts,
        is_unmodified: bool,
    ) -> Option<Compressor> {
        let worker = &self.client.worker;
        let options = worker
            .options
            .compression
            .as_ref()
            .filter(|_| parts.tunnel.is_none())?;
        let is_head = request.method == Method::HEAD;
        let length = parts.body_length(is_head);
        let (coding, level) = options.negotiate(request, parts.status, &mut parts.headers, length)?;
        let compressor = match is_head || is_unmodified {
            true => None,
            false => {
                let compressor = worker.compressors.take(coding, level)?;
                Some(compressor.charged(self.client.charge())?)
            }
        };
        compression::mark_encoded(&mut parts.headers, coding);
        compressor
    }

    fn gateway_ms(&self) -> u32 {
        let picked = self.attempt_log.picked_at.unwrap_or_else(Instant::now);
        u32::try_from(picked.saturating_duration_since(self.started).as_millis()).unwrap_or(u32::MAX)
    }

    fn after(&self, ends: bool) -> AfterResponse {
        if self.client.is_stream {
            return AfterResponse::Stream;
        }
        // As in nginx, an idle timeout of zero turns keep-alive off.
        let is_last = self.client.worker.options.limits.idle_timeout.is_zero();
        let ends = ends || self.client.has_unread_body.get() || self.client.worker.admission.is_crowded();
        if ends || is_last || !self.keep_alive || self.client.closes_after_request() {
            AfterResponse::Close
        } else {
            AfterResponse::KeepAlive
        }
    }

    /// Converts an upstream response into the parts of the client's response. `took` is the time from the start of the
    /// request until `head_at`.
    pub fn upstream_parts(
        &mut self,
        request: &ClientRequest,
        response: UpstreamResponse,
        head_at: Instant,
        took: Duration,
    ) -> ResponseParts {
        let UpstreamResponse {
            mut head,
            backend,
            sent_at,
            body,
            read_timeout,
        } = response;
        if let Some(cookie) = self.attempt_log.cookie.take() {
            head.headers.push(b"Set-Cookie", cookie.as_bytes());
        }
        if self.client.worker.options.headers.upstream_status {
            // Kong: header filters see this header, so `proxy-cache` stores it with the response.
            head.headers.set_known(
                KnownHeader::XKongUpstreamStatus,
                "X-Kong-Upstream-Status: ",
                head.status.as_str().as_bytes(),
            );
        }
        let origin = self.upstream_origin(sent_at, head_at, took, matches!(body, UpstreamBody::Http2(_)));
        if self.may_log_attempts() {
            self.attempt_log
                .record_success(backend, Some(head.status), head_at, &self.client.worker.clock);
        }
        let mut tunnel = None;
        let (bytes, after) = match body {
            UpstreamBody::Http2(response_body) => {
                self.client.count_grpc_status(head.headers.first("grpc-status"));
                let has_deadline = request.headers.first("grpc-timeout").is_some();
                self.client.exchange.has_deadline.set(has_deadline);
                if !self.client.is_stream {
                    announce_grpc_trailers(&mut head.headers, &request.headers);
                }
                (ResponseSource::Http2(response_body), self.after(false))
            }
            UpstreamBody::Http1 {
                connection,
                mut pool_guard,
                ..
            } if head.framing == Framing::Tunnel => {
                let (stream, early) = connection.into_parts();
                tunnel = Some(Tunnel {
                    stream,
                    early,
                    idle_timeout: read_timeout,
                    active_request: pool_guard.active_request.take(),
                    exchange_log: None,
                    share: None,
                });
                let after = if self.client.is_stream {
                    // HTTP/2 has no `101`. After a 200, the stream itself becomes the tunnel (RFC 8441).
                    head.status = StatusCode::OK;
                    head.headers.remove(b"sec-websocket-accept");
                    AfterResponse::Stream
                } else {
                    AfterResponse::Tunnel
                };
                (ResponseSource::Memory(bytes::Bytes::new()), after)
            }
            UpstreamBody::Http1 {
                connection,
                pool_guard,
                request_body,
            } => {
                let body_timeouts = BodyTimeouts {
                    read: read_timeout,
                    send: self.client.worker.options.limits.send_timeout,
                };
                let timer = Rc::clone(&self.client.timer);
                let after = self.after(request_body.as_ref().is_some_and(|rest| !rest.body.can_discard()));
                let response_body = Http1ResponseBody::new(
                    connection,
                    pool_guard,
                    head.framing,
                    head.reusable_for,
                    request_body,
                    body_timeouts,
                    timer,
                );
                (ResponseSource::Http1(response_body), after)
            }
        };
        ResponseParts {
            status: head.status,
            reason_length: head.reason_length,
            headers: head.headers,
            bytes,
            source: Source::Upstream,
            origin,
            after,
            tunnel,
        }
    }

    #[inline]
    fn upstream_origin(
        &self,
        sent_at: Instant,
        head_at: Instant,
        took: Duration,
        is_http2: bool,
    ) -> ResponseOrigin {
        // Reuse `took` if possible, because subtracting two `Instant`s costs more than subtracting two `Duration`s.
        let waited = if sent_at == self.started {
            took
        } else {
            head_at.saturating_duration_since(sent_at)
        };
        let millis = |time: Duration| u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
        ResponseOrigin::Upstream {
            gateway_ms: millis(took.saturating_sub(waited)),
            upstream_ms: millis(waited),
            is_http2,
        }
    }

    fn parts_without_upstream(&mut self, request: &ClientRequest, outcome: ProxyOutcome) -> ResponseParts {
        // A single test covers both phases, to keep this cheap for routes that have neither.
        if self.chain.has_any(Phases::UNFILTERED.and(Phases::EXIT)) {
            return self.replayed_or_changed_parts(request, outcome);
        }
        self.generated_parts(request, outcome)
    }

    /// Builds a generated response and runs the `exit` phase on it. A response that a plugin replays from a cache skips
    /// that phase, and counts as the upstream's until the header filters have run.
    #[inline(never)]
    fn replayed_or_changed_parts(&mut self, request: &ClientRequest, outcome: ProxyOutcome) -> ResponseParts {
        if self.is_replayed(&self.shared) {
            let mut parts = self.generated_parts(request, outcome);
            self.present_as_upstream(&mut parts);
            return parts;
        }
        let exit = self.exit_of(&outcome);
        let mut parts = self.generated_parts(request, outcome);
        if let Some(exit) = exit {
            self.run_exit_phase(&exit, &mut parts, request);
        }
        parts
    }

    #[inline(always)]
    fn generated_parts(&mut self, request: &ClientRequest, outcome: ProxyOutcome) -> ResponseParts {
        let mut parts = self.gateway_parts(request, outcome);
        if self.needs_new_handshake(parts.status) {
            // Over HTTP/2, a 421 makes the client retry on a new connection.
            if self.client.is_stream {
                parts = self.gateway_parts(request, ProxyError::Misdirected.into());
            }
            parts.after = self.after(true);
        }
        parts
    }

    /// Whether the request was rejected for lack of a client certificate, although the connection's handshake never
    /// requested one.
    fn needs_new_handshake(&self, status: StatusCode) -> bool {
        let tls = self.client.tls.as_ref();
        !status.is_success()
            && tls.is_some_and(|tls| !tls.asked_for_certificate)
            && self.shared.has(keys::LACKS_CERTIFICATE)
    }

    fn is_replayed(&self, shared: &Shared) -> bool {
        self.chain.has(Phases::UNFILTERED) && shared.has(keys::REPLAYED)
    }

    /// Builds the parts of a response that the gateway or a plugin generated.
    pub(super) fn gateway_parts(&mut self, request: &ClientRequest, outcome: ProxyOutcome) -> ResponseParts {
        self.record_outcome(&outcome);
        let is_grpc = grpc::expects_grpc_response(request);
        let (accepted, pages) = self.error_format(request, is_grpc);
        let id = self.id.as_str();
        let (mut response, ends): (ErrorResponse, bool) = match &outcome {
            ProxyOutcome::Error(error) => (error.response(accepted, pages, id), error.ends_connection()),
            _ => (ErrorResponse::default(), false),
        };
        // Kong: an unrouted gRPC call gets `NOT_FOUND`. Only on ports of `listeners` entities does it get
        // `UNIMPLEMENTED`.
        if is_grpc
            && self.client.cache.port.is_some()
            && matches!(outcome, ProxyOutcome::Error(ProxyError::NoRoute))
        {
            grpc::mark_unimplemented(&mut response);
        }
        let reached_upstream = matches!(
            outcome,
            ProxyOutcome::Error(ProxyError::UpstreamFailed | ProxyError::UpstreamTimeout)
        );
        let response = match outcome {
            ProxyOutcome::Error(_) | ProxyOutcome::Prepared(_) => response,
            ProxyOutcome::PluginResponse(_, reply) => response_headers::plugin_response(
                *reply,
                |status, text| error::plugin_error(status, text, accepted, pages, id),
                |status| error::error_page_for(status, accepted, pages, id).filter(|_| !is_grpc),
            ),
        };
        let response = if is_grpc {
            grpc::into_grpc_response(response)
        } else {
            response
        };
        let (status, headers, body) = response_headers::into_parts(response);
        ResponseParts {
            status,
            reason_length: 0,
            headers,
            bytes: ResponseSource::Memory(body),
            source: Source::Gateway,
            origin: self.gateway_origin(reached_upstream),
            after: self.after(ends),
            tunnel: None,
        }
    }

    /// Returns the format in which this client accepts error messages, and the templates for rendering them.
    fn error_format<'a>(
        &'a self,
        request: &'a ClientRequest,
        is_grpc: bool,
    ) -> (AcceptedFormat<'a>, &'a ErrorPages) {
        if is_grpc {
            return (grpc::JSON_FORMAT, &*grpc::PAGES);
        }
        let accepted = AcceptedFormat {
            accept: self.edits.headers.first(request, "accept"),
            content_type: request.headers.get(KnownHeader::ContentType),
        };
        (accepted, &self.client.worker.options.error_pages)
    }

    fn gateway_origin(&self, reached_upstream: bool) -> ResponseOrigin {
        match self.attempt_log.picked_at.filter(|_| reached_upstream) {
            Some(picked) => ResponseOrigin::Upstream {
                gateway_ms: self.gateway_ms(),
                upstream_ms: millis_since(picked),
                is_http2: false,
            },
            None if self.shared.has(keys::PROXY_CACHE_HIT) => ResponseOrigin::Cache {
                gateway_ms: millis_since(self.started),
            },
            None => ResponseOrigin::Gateway {
                gateway_ms: millis_since(self.started),
            },
        }
    }

    /// Applies the header changes that plugins made before there was a response.
    pub fn apply_early_headers(&mut self, parts: &mut ResponseParts) {
        if !self.response_headers.is_empty() {
            let edits = std::mem::take(&mut self.response_headers);
            early_headers::apply(&edits, parts.source, &mut parts.headers);
        }
    }

    /// Runs the `header_filter` phase, and returns false if a filter failed. The response is then replaced with an
    /// error, because the filter might have had to remove something. Body filters must not run on that error, because
    /// they were prepared for the original response.
    fn run_header_filters(&mut self, parts: &mut ResponseParts, request: &ClientRequest) -> bool {
        if !self.chain.has(Phases::HEADER_FILTER) {
            return true;
        }
        let (chain, mut shared) = (Rc::clone(&self.chain), std::mem::take(&mut self.shared));
        if chain.has(Phases::UNFILTERED) && parts.source == Source::Upstream {
            let status = parts.status.as_u16();
            for plugin in chain.of(Phases::UNFILTERED) {
                plugin
                    .handler
                    .read_unfiltered_head(&mut shared, status, &parts.headers);
            }
        }
        for plugin in chain.of(Phases::HEADER_FILTER) {
            if let Some(identity) = shared.late_identity() {
                self.identity = identity;
            }
            let body = parts.read_body();
            let read_info = LateRequestInfo(self, request);
            let response = Response::new(parts.status.as_u16(), parts.source, &parts.headers, request);
            let mut response = response
                .to(self.identity.as_ref())
                .with_trace(self.exchange_trace.as_deref().map(|traced| &traced.trace))
                .with_late_info(&read_info)
                .with_request_edits(&self.edits.headers)
                .with_body(body.as_ref());
            if let Err(failure) = plugin.handler.header_filter(&mut shared, &mut response) {
                let error = plugin_failed(plugin.position.plugin(), &self.id, &failure);
                let ends = matches!(parts.after, AfterResponse::Close | AfterResponse::Tunnel);
                *parts = self.gateway_parts(request, error);
                parts.after = self.after(ends);
                self.shared = shared;
                return false;
            }
            let edits = response.into_edits();
            self.apply_response_edits(plugin, edits, parts, request);
        }
        if self.is_replayed(&shared) {
            parts.source = Source::Gateway;
        }
        self.shared = shared;
        true
    }

    /// Applies the edits that a plugin made in one of the response phases.
    pub fn apply_response_edits(
        &mut self,
        plugin: &PluginEntry,
        mut edits: ResponseEdits,
        parts: &mut ResponseParts,
        request: &ClientRequest,
    ) {
        let reply = edits.reply.take().map(|reply| self.rendered(*reply, request));
        let status = parts.status;
        parts.apply(edits, reply);
        if parts.status != status {
            self.record_new_status(plugin.position.plugin(), parts.status);
        }
    }

    /// Renders a reply that a plugin made in a response phase. Unlike in earlier phases, an empty reply gets no error
    /// page.
    fn rendered(&self, reply: Reply, request: &ClientRequest) -> ErrorResponse {
        let is_grpc = grpc::expects_grpc_response(request);
        let (accepted, pages) = self.error_format(request, is_grpc);
        let message = |status, text: &_| error::plugin_error(status, text, accepted, pages, self.id.as_str());
        let response = response_headers::plugin_response(reply, message, |_| None);
        if is_grpc {
            grpc::into_grpc_response(response)
        } else {
            response
        }
    }

    /// Logs a request whose client disconnected before there was a response. Kong: the logged status is nginx's 499.
    pub fn log_abandoned(&mut self, request: &mut ClientRequest) {
        let status = StatusCode::from_u16(499).expect("invariant: a number of three digits");
        self.attempt_log.record_abandoned(&self.client.worker.clock);
        self.log_without_filters(request, status, 0);
    }

    /// Logs a request whose response did not pass the header and body filters. `sent` is the size of the response body.
    pub fn log_without_filters(&mut self, request: &mut ClientRequest, status: StatusCode, sent: u64) {
        self.count_without_response(status);
        let outcome = match status.as_u16() {
            499 => self.client.end_exchange(self.outcome_of_abandoned(request)),
            _ => Outcome::Complete,
        };
        let parts = ResponseParts {
            status,
            reason_length: 0,
            headers: HeaderTable::default(),
            bytes: ResponseSource::Memory(bytes::Bytes::new()),
            source: Source::Gateway,
            origin: self.gateway_origin(true),
            after: AfterResponse::Close,
            tunnel: None,
        };
        if let Some(exchange_log) = self.exchange_log(request, &parts, Instant::now()) {
            exchange_log.finish(&self.client.worker, sent, &outcome);
        }
    }

    pub fn may_be_logged(&self) -> bool {
        self.chain.has(Phases::LOG) || self.may_log_attempts()
    }

    fn may_log_attempts(&self) -> bool {
        self.exchange_trace.is_some() || self.chain.logs_details || self.client.worker.logs_requests.get()
    }

    /// Collects the data for logging this exchange. Returns `None` if no log and no trace needs it.
    fn exchange_log(
        &mut self,
        request: &mut ClientRequest,
        parts: &ResponseParts,
        head_at: Instant,
    ) -> Option<Box<ExchangeLog>> {
        let (gateway_ms, upstream_ms) = match parts.origin {
            ResponseOrigin::Upstream {
                gateway_ms,
                upstream_ms,
                ..
            } => (gateway_ms, Some(upstream_ms)),
            ResponseOrigin::Gateway { gateway_ms } | ResponseOrigin::Cache { gateway_ms } => {
                (gateway_ms, None)
            }
        };
        let tailed = self
            .client
            .worker
            .is_tailed
            .get()
            .then(|| self.offer_to_tail(request, parts.status.as_u16(), upstream_ms));
        let logs = self.chain.has(Phases::LOG);
        let is_logged = self.client.worker.should_log_next();
        let is_sampled = self
            .exchange_trace
            .as_ref()
            .is_some_and(|exchange_trace| exchange_trace.trace.sampled);
        if !logs && !is_logged && !is_sampled && tailed.is_none() {
            return None;
        }
        if self.cause.is_some() || !self.attempt_log.failures.is_empty() {
            self.keep_causes();
        }
        let (route, service) = self
            .matched
            .take()
            .map_or((None, None), |(route, service)| (Some(route), service));
        let sent_requests = self.attempt_log.sent.take().map(|sent| Arc::new(sent.for_spans));
        if let Some(sent) = &sent_requests {
            self.shared.set_arc(keys::SENT_REQUESTS, Arc::clone(sent));
        }
        if self.chain.logs_details && !self.chain.secrets.is_empty() {
            self.shared
                .set_arc(keys::CLIENT_SECRETS, Arc::clone(&self.chain.secrets));
        }
        if self.chain.logs_details && !self.chain.configured_secrets.is_empty() {
            let secrets = Arc::clone(&self.chain.configured_secrets);
            self.shared.set_arc(keys::CONFIGURED_SECRETS, secrets);
        }
        Some(Box::new(ExchangeLog {
            id: self.id,
            started: self.started,
            started_at_ms: self.client.worker.unix_us_at(self.started) / 1_000,
            head_at,
            tailed,
            request: std::mem::take(request),
            status: parts.status.as_u16(),
            source: parts.source,
            cause: self.cause.take(),
            gateway_ms,
            upstream_ms,
            client: self.address,
            route,
            service,
            identity: self.identity.take(),
            attempts: std::mem::take(&mut self.attempt_log.attempts),
            sent_requests,
            request_body_bytes: self.received,
            access_log: if is_logged {
                self.access_log
            } else {
                AccessLogMode::Off
            },
            exchange_trace: self.exchange_trace.take(),
            chain: Rc::clone(&self.chain),
            scheme: self.client.scheme(),
            tls: self.client.tls.clone(),
            port: self.client.port,
            request_edits: std::mem::take(&mut self.edits.headers),
            hidden: self.shared.hidden().to_vec(),
            log_phase: logs.then(|| LogPhase {
                subject: self.client.exchange.subject.get(),
                shared: std::mem::take(&mut self.shared),
                response: if self.chain.logs_details {
                    parts.headers.clone()
                } else {
                    HeaderTable::default()
                },
                upstream_target: self.upstream_target.take(),
            }),
        }))
    }
}

/// Whether a response with this status to a request with this method may have a body (RFC 9110 §6.4.1).
fn may_have_body(method: &Method, status: StatusCode) -> bool {
    let is_bodiless = matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    *method != Method::HEAD && !is_bodiless && !status.is_informational()
}

/// Adds a `Trailer` header for gRPC's trailers when an HTTP/2 response goes to an HTTP/1.1 client that accepts
/// trailers. HTTP/1.1 requires trailers to be announced, while HTTP/2 does not.
fn announce_grpc_trailers(headers: &mut HeaderTable, request_headers: &HeaderTable) {
    if !trailers::are_accepted(request_headers) {
        headers.remove_known(KnownHeader::Trailer);
    } else if !headers.contains(KnownHeader::Trailer) {
        headers.push(b"Trailer", b"grpc-status, grpc-message");
    }
}

/// Returns how the client learns where a response's body ends. `length` is the body's size, if it is known.
#[inline(always)]
fn framing_of(request: &ClientRequest, status: StatusCode, length: Option<u64>) -> Framing {
    match length {
        _ if !may_have_body(&request.method, status) => Framing::Empty,
        Some(bytes) => Framing::Exactly(bytes),
        None if request.version == Version::HTTP_10 => Framing::UntilClose,
        None => Framing::Chunked,
    }
}
