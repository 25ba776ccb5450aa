//! Counts a request for its service, route, backend, client address and consumer once its response head is known. A
//! successful request costs one lookup and one addition each for the route, the address and the consumer.

use crate::proxy::{
    RequestState,
    client::outcome::{Begun, Outcome},
};
use http::{Method, StatusCode};
use std::{
    net::{IpAddr, SocketAddr},
    time::{Duration, Instant},
};
use troop_api_types::signals::{MediaClass, Signal};
use troop_http::{ClientRequest, HeaderTable, KnownHeader};
use troop_ledger::usage::{Column, Subject};
use troop_plugin_api::keys;
use troop_traffic::{CallerCounts, Cause, Content, ErrorKind, Tally, latency};
use uuid::Uuid;

/// A client that leaves after it has waited this long for a backend has waited in vain. One that leaves sooner has more
/// likely changed its mind, as a browser does when its user types on.
const WAITED_IN_VAIN: Duration = Duration::from_millis(200);

impl RequestState<'_> {
    /// Counts a response. `content` comes from [`content_of`].
    #[inline]
    pub fn count_response(&self, status: StatusCode, content: Option<Content>, took: Duration) {
        let worker = &self.client.worker;
        let class = worker.metrics.response_times.record(took);
        let share = self.client.share.borrow();
        let concurrency = share.as_ref().map_or(0, |share| share.concurrency);
        drop(share);
        if status.as_u16() >= 206 || self.cause.is_some() || !self.attempt_log.failures.is_empty() {
            if status.is_server_error() {
                worker.metrics.server_errors.increment();
            }
            self.count_with_errors(status, content, class);
            return self.count_measure(|tally| tally.count_concurrency(concurrency));
        }
        let backend = self.attempt_log.current_backend();
        self.begin_response(status, backend);
        let (place, callers) = ((&self.routing, &backend), self.callers(self.consumer()));
        worker.traffic.count_request(
            place,
            callers,
            |tally| {
                count_success(tally, class, content);
                tally.count_concurrency(concurrency);
            },
            CallerCounts::count_success,
        );
        self.count_usage(self.consumer(), None);
    }

    /// Counts a response that its client cannot use, because it lacks a header. `is_raw` says that its body is the service's own.
    #[cold]
    pub fn count_lost_headers(&self, status: StatusCode, headers: &HeaderTable, is_raw: bool) {
        let signal = match status.as_u16() {
            301..=303 | 307 | 308 if headers.first("location").is_none() => Signal::WithoutLocation,
            200..=299 if is_raw && !headers.contains(KnownHeader::ContentEncoding) => Signal::LostEncoding,
            _ => return,
        };
        self.client.worker.traffic.signal(&self.routing, signal);
    }

    /// Counts what a preview compares with limits. Call it after [`count_response`](Self::count_response).
    #[inline]
    pub fn count_measures(&self, request: &ClientRequest, took: Duration) {
        self.client.exchange.pauses.begin(self.started, took);
        if self.received > 0 || request.headers.has_seen(&[KnownHeader::ContentLength]) {
            self.count_size(request);
        }
    }

    #[inline(never)]
    fn count_size(&self, request: &ClientRequest) {
        // The response may begin before the whole body has arrived.
        let declared = request.headers.get(KnownHeader::ContentLength);
        let declared = declared.and_then(|text| str::from_utf8(text).ok()?.parse().ok());
        let bytes = self.received.max(declared.unwrap_or(0));
        if bytes > 0 {
            self.count_measure(|tally| tally.measures().body_bytes.count(bytes));
        }
    }

    /// Counts a measure unless the request was refused or has failed, because it could then not fare worse with a lower limit.
    #[inline(never)]
    fn count_measure(&self, count: impl FnOnce(&mut Tally)) {
        let is_refused = self.cause.as_deref().is_some_and(ErrorKind::is_refusal);
        if let Some(begun) = self.client.exchange.begun.get().filter(|_| !is_refused) {
            self.client
                .worker
                .traffic
                .count(&self.routing, &begun.backend, count);
        }
    }

    /// Counts a request that has a route for the ledger. `error` is the column of its outcome, unless it has succeeded.
    #[inline]
    fn count_usage(&self, consumer: Option<Uuid>, error: Option<Column>) {
        let (worker, exchange) = (&self.client.worker, &self.client.exchange);
        let Some(usage) = worker.usage.as_ref().filter(|_| !self.routing.route.is_nil()) else {
            return exchange.forget_subject();
        };
        let subject = Subject {
            consumer: consumer.unwrap_or_default(),
            service: self.routing.service,
            route: self.routing.route,
        };
        exchange.subject.set(Some(subject));
        let names = || {
            let config = worker.config();
            let service = config.service(subject.service);
            let service = service.and_then(|service| service.name.as_deref());
            [service, config.route_name(subject.route)].map(|name| name.map(Vec::from))
        };
        let received = self.received + exchange.uncounted_upload.take();
        let at_ms = usage.count_request((subject, &exchange.row), self.identity.as_ref(), received, names);
        exchange
            .succeeded_at_ms
            .set(if error.is_none() { at_ms } else { 0 });
        usage.count_model_calls(subject, &self.shared);
        if let Some(column) = error {
            exchange.add_usage(worker, column, 1);
        }
    }

    #[inline]
    fn begin_response(&self, status: StatusCode, backend: Option<SocketAddr>) {
        let may_fail_late = !status.is_server_error() && !self.routing.route.is_nil();
        self.client
            .exchange
            .begun
            .set(may_fail_late.then_some(Begun { id: self.id, backend }));
    }

    /// Returns how an exchange has ended whose client got no response.
    pub fn outcome_of_abandoned(&self, request: &ClientRequest) -> Outcome {
        let waited = self
            .attempt_log
            .picked_at
            .filter(|_| self.attempt_log.current_backend().is_some());
        let is_in_vain = |since: Instant| {
            since.elapsed() >= WAITED_IN_VAIN || request.headers.first("grpc-timeout").is_some()
        };
        match Outcome::of_timer(&self.client.timer) {
            Outcome::ClientLeft if waited.is_some_and(is_in_vain) => Outcome::gave_up(),
            outcome => outcome,
        }
    }

    #[inline]
    pub fn consumer(&self) -> Option<Uuid> {
        let id = self.identity.as_ref()?.consumer.id;
        (!id.is_nil()).then_some(id)
    }

    /// Returns the authenticated consumer, or else the consumer whose credential was rejected, for example because a
    /// token had expired.
    pub fn consumer_or_refused(&self) -> Option<Uuid> {
        self.consumer()
            .or_else(|| self.shared.value(keys::REFUSED_CONSUMER).copied())
    }

    #[inline]
    fn callers(&self, consumer: Option<Uuid>) -> (Option<IpAddr>, Option<Uuid>) {
        (self.client.worker.counted_address(self.address), consumer)
    }

    /// Counts whether a WebSocket upgrade succeeded or was refused by the service. Gateway errors and 5xx responses are
    /// left out, because they are already counted as errors.
    #[cold]
    pub fn count_upgrade(&self, request: &ClientRequest, status: StatusCode, has_tunnel: bool) {
        let protocol = request.headers.get(KnownHeader::Upgrade);
        let signal = match has_tunnel {
            true => Signal::Upgraded,
            false if self.error().is_none() && !status.is_server_error() => Signal::UpgradeRefused,
            false => return,
        };
        if protocol.is_some_and(|name| name.eq_ignore_ascii_case(b"websocket")) {
            self.client.worker.traffic.signal(&self.routing, signal);
        }
    }

    /// Counts a request whose head was rejected, or whose client disconnected before the response.
    pub fn count_without_response(&mut self, status: StatusCode) {
        self.client.end_wait();
        let cause = match status.as_u16() {
            499 => Cause::ClientClosed,
            408 => Cause::ClientTimeout,
            413 | 414 | 431 => Cause::TooLarge,
            _ => Cause::BadRequest,
        };
        self.cause = Some(Box::new(ErrorKind::new(status.as_u16(), cause)));
        let took_us = u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.count_with_errors(status, None, latency::class(took_us));
    }

    #[cold]
    fn count_with_errors(&self, status: StatusCode, content: Option<Content>, class: usize) {
        let worker = &self.client.worker;
        let mut routing = self.routing;
        if routing.route.is_nil() && routing.revision == 0 {
            // The request was rejected before it had loaded the configuration, so use the connection's.
            routing = worker.config_of(self.client.number).routing();
        }
        let of_upstream = ErrorKind::new(status.as_u16(), Cause::UpstreamStatus);
        let kind = self.error().unwrap_or(&of_upstream);
        worker
            .traffic
            .count_failed_attempts(&routing, &self.attempt_log.failures, Some(kind));
        // With these causes the last attempt had no backend, although an earlier backend may have responded before a
        // plugin's failover.
        let has_none = matches!(
            kind.cause,
            Cause::NoAddress | Cause::NoTarget | Cause::ConnectionsShort
        );
        let backend = self.attempt_log.current_backend().filter(|_| !has_none);
        self.begin_response(StatusCode::from_u16(kind.status).unwrap_or(status), backend);
        let count = |tally: &mut Tally| match kind.status {
            ..300 | 304 => {
                count_success(tally, class, content);
                tally
                    .signals
                    .add(Signal::Partial, (kind.status == 206 && content.is_some()).into());
                tally
                    .signals
                    .add(Signal::NotModified, (kind.status == 304).into());
            }
            300..400 => {
                tally.count_response(class);
                tally.signals.count(Signal::Redirect);
            }
            _ => tally.count_error(class, kind),
        };
        // A plugin may reject a request with a redirect. That is not an error, but it still counts as a rejection for
        // the client and the consumer.
        let of_caller = self
            .cause
            .as_deref()
            .filter(|error| error.is_refusal())
            .unwrap_or(kind);
        let error = match of_caller.status {
            _ if of_caller.is_refusal() => Some(Column::Refused),
            ..400 => None,
            400..500 => Some(Column::ClientErrors),
            _ => Some(Column::Failed),
        };
        self.count_usage(self.consumer_or_refused(), error);
        let callers = self.callers(self.consumer_or_refused());
        worker
            .traffic
            .count_request((&routing, &backend), callers, count, |counts| {
                counts.count(of_caller)
            });
    }
}

/// Returns what roll-outs compare of the content of a response, or `None` if it is no success with a body of its own.
#[inline]
pub(crate) fn content_of(
    request: &ClientRequest,
    status: StatusCode,
    headers: &HeaderTable,
) -> Option<Content> {
    (status.is_success() && request.method != Method::HEAD).then(|| Content {
        media: MediaClass::of(headers.get(KnownHeader::ContentType)),
        sets_cookie: headers.contains(KnownHeader::SetCookie),
    })
}

#[inline]
fn count_success(tally: &mut Tally, class: usize, content: Option<Content>) {
    tally.count_response(class);
    if let Some(content) = content {
        tally.count_content(content);
    }
}
