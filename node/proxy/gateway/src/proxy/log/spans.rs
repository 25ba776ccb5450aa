//! Exports the tracing spans of an exchange.
//!
//! With tracing off, the cost is one check of an `Option`. With tracing on, trace headers are read and written for
//! every request, sampled or not, so that upstream services agree on the trace. Spans are created at the end of the
//! exchange, and only for sampled traces.

use crate::{
    options::Tracing,
    proxy::{
        log::{
            exchange_log::{ExchangeLog, MatchedEntity},
            trace::ExchangeTrace,
        },
        worker::Worker,
    },
};
use http::Version;
use std::{borrow::Cow, time::Instant};
use troop_plugin_api::keys;
use troop_telemetry::trace::{AttributeValue, Span, SpanKind, is_known_method, method_attributes};
use troop_traffic::{Cause, ErrorKind};

impl ExchangeTrace {
    pub fn export_spans(&self, tracing: &Tracing, exchange_log: &ExchangeLog, worker: &Worker) {
        let Some(spans) = tracing.spans.as_ref().filter(|_| self.trace.sampled) else {
            return;
        };
        let ns = |moment: Instant| worker.unix_us_at(moment).saturating_mul(1_000);
        if tracing.balancer {
            (0..exchange_log.attempts.len())
                .for_each(|at| spans.take(self.attempt_span(tracing, exchange_log, at)));
        }
        if tracing.request {
            spans.take(self.request_span(exchange_log, ns(exchange_log.started), ns(Instant::now())));
        }
    }

    fn request_span(&self, exchange_log: &ExchangeLog, from_ns: u64, to_ns: u64) -> Span {
        let request = &exchange_log.request;
        let target = request.target();
        let path = target.split_once('?').map_or(target, |(path, _)| path);
        let route = exchange_log.route.as_ref().map(MatchedEntity::display_name);
        let mut attributes = method_attributes(request.method.as_str());
        attributes.extend([
            ("url.scheme", exchange_log.scheme.as_str().into()),
            // The query is left out, because it may contain API keys.
            ("url.path", path.into()),
            ("client.address", exchange_log.client.to_string().into()),
            ("server.port", exchange_log.port.into()),
            ("network.protocol.version", version(request.version).into()),
            ("kong.request_id", exchange_log.id.as_str().into()),
        ]);
        let (status, cause) = (
            exchange_log.status,
            self.causes.request.as_ref().map(|kind| kind.cause),
        );
        // The status 499 exists only in the access log and was never sent to the client.
        if cause != Some(Cause::ClientClosed) {
            attributes.push(("http.response.status_code", status.into()));
        }
        if status >= 500 {
            attributes.push(("error.type", status.to_string().into()));
        }
        // Also include plugin rejections with a status below 400, such as a redirect to a page that explains the
        // rejection.
        let errors = self
            .causes
            .request
            .iter()
            .filter(|kind| kind.status >= 400 || kind.reason.is_some());
        attributes.extend(errors.flat_map(error_attributes));
        if let Some(usage) = exchange_log
            .log_phase
            .as_ref()
            .and_then(|phase| phase.shared.value(keys::MODEL_USAGE))
        {
            attributes.extend_from_slice(usage.attributes());
        }
        let service = exchange_log.service.as_ref().map(MatchedEntity::display_name);
        let consumer = exchange_log
            .identity
            .as_ref()
            .map(|identity| identity.consumer.id)
            .filter(|id| !id.is_nil())
            .map(|id| id.to_string());
        let optional = [
            ("http.route", route.clone()),
            ("kong.service", service),
            ("kong.consumer.id", consumer),
        ];
        attributes.extend(
            optional
                .into_iter()
                .filter_map(|(name, value)| Some((name, value?.into()))),
        );
        Span {
            trace_id: self.trace.trace_id,
            id: self.trace.id,
            parent: self.trace.parent,
            name: span_name(request.method.as_str(), route.as_deref()),
            kind: SpanKind::Server,
            from_ns,
            to_ns,
            attributes,
            failed: status >= 500,
        }
    }

    /// Builds the span of one attempt. The last attempt gets the span id that was sent to the upstream, which continues
    /// the trace from there.
    fn attempt_span(&self, tracing: &Tracing, exchange_log: &ExchangeLog, at: usize) -> Span {
        let attempt = &exchange_log.attempts[at];
        let is_last = at + 1 == exchange_log.attempts.len();
        let sent = exchange_log.sent_requests.as_ref().and_then(|sent| sent.get(at));
        let mut attributes = sent.map_or_else(Vec::new, |sent| {
            sent.attributes(attempt.address, attempt.status, at)
        });
        let cause = self.causes.of_attempt(&exchange_log.attempts, at);
        attributes.extend(cause.into_iter().flat_map(error_attributes));
        let from_ns = attempt.picked_at_us.saturating_mul(1_000);
        Span {
            trace_id: self.trace.trace_id,
            id: if is_last {
                self.upstream_span_id
            } else {
                rand::random::<u64>().max(1)
            },
            parent: if tracing.request {
                Some(self.trace.id)
            } else {
                self.trace.parent
            },
            // Kong: the span of an attempt has this name.
            name: Cow::Borrowed("kong.balancer"),
            kind: SpanKind::Client,
            from_ns,
            to_ns: from_ns.saturating_add(attempt.took_us.saturating_mul(1_000)),
            attributes,
            failed: sent.is_some_and(|sent| sent.error_type(attempt.status).is_some()),
        }
    }
}

fn error_attributes(kind: &ErrorKind) -> Vec<(&'static str, AttributeValue)> {
    let mut attributes = vec![
        ("troop.error.cause", kind.cause.as_str().into()),
        ("troop.error.message", kind.message("the target").into()),
    ];
    attributes.extend(
        kind.reason
            .map(|reason| ("troop.error.reason", reason.as_str().into())),
    );
    attributes.extend(
        kind.entity
            .map(|id| ("troop.error.entity", id.to_string().into())),
    );
    attributes
}

/// Returns the name of a request's span. Unknown methods become `HTTP`, because clients can invent methods and the
/// number of span names must stay small.
fn span_name(method: &str, route: Option<&str>) -> Cow<'static, str> {
    let method = if is_known_method(method) { method } else { "HTTP" };
    Cow::Owned(format!("{method} {}", route.unwrap_or("(no route)")))
}

fn version(version: Version) -> &'static str {
    match version {
        Version::HTTP_10 => "1.0",
        Version::HTTP_2 => "2",
        Version::HTTP_3 => "3",
        _ => "1.1",
    }
}
