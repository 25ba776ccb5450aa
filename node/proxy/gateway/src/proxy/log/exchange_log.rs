//! The data about an exchange that the `log` phase, the access log and tracing need when the exchange ends. It is
//! created only if one of them will read it.

use crate::{
    observe::access_log::loggers::RequestLogger,
    proxy::{
        access::plugins::PluginChain,
        client::{outcome::Outcome, tls::TlsInfo},
        log::trace::ExchangeTrace,
        worker::Worker,
    },
};
use http::Version;
use std::{rc::Rc, sync::Arc, time::Instant};
use troop_api_types::tail::{OfferedRequest, TailedRequest};
use troop_compiled::{AccessLogMode, Route};
use troop_http::{ClientRequest, HeaderTable, KnownHeader, RequestId};
use troop_ledger::usage::Subject;
use troop_plugin_api::{
    Attempt, Edits, Head, Identity, LogRecord, Matched, Phases, Scheme, Shared, Source, Timing, shared::Place,
};
use troop_stdx::{ClientAddr, clock::now_ms};
use troop_telemetry::{AccessLine, trace::SentRequest};
use troop_traffic::{Cause, ErrorKind};
use uuid::Uuid;

pub(crate) struct ExchangeLog {
    pub id: RequestId,
    pub request: ClientRequest,
    pub started: Instant,
    pub started_at_ms: u64,
    pub head_at: Instant,
    pub tailed: Option<Box<Tailed>>,
    pub status: u16,
    pub source: Source,
    /// Why the gateway or a plugin generated the response, or `None` if the response came from the upstream.
    pub cause: Option<Box<ErrorKind>>,
    pub gateway_ms: u32,
    pub upstream_ms: Option<u32>,
    pub client: ClientAddr,
    pub route: Option<MatchedEntity>,
    pub service: Option<MatchedEntity>,
    pub identity: Option<Identity>,
    pub attempts: Vec<Attempt>,
    /// The request that each attempt sent, if the attempts may be exported as spans.
    pub sent_requests: Option<Arc<Vec<SentRequest>>>,
    pub request_body_bytes: u64,
    /// Whether this exchange gets a line in the access log, which may depend on how it ends.
    pub access_log: AccessLogMode,
    pub exchange_trace: Option<Box<ExchangeTrace>>,
    pub chain: Rc<PluginChain>,
    pub scheme: Scheme,
    pub tls: Option<Rc<TlsInfo>>,
    pub port: u16,
    /// Changes to the headers of the request.
    pub request_edits: Edits,
    /// The names of the headers in `request_edits` that hold secrets.
    pub hidden: Vec<String>,
    /// The data for log plugins, or `None` if no plugin has a `log` phase.
    pub log_phase: Option<LogPhase>,
}

/// What `troop tail` was offered when the response began.
pub(crate) struct Tailed {
    pub offered: OfferedRequest,
    pub line: TailedRequest,
}

/// The data that only plugins in the `log` phase read.
pub(crate) struct LogPhase {
    /// Whose usage the exchange is, if it is counted.
    pub subject: Option<Subject>,
    pub shared: Shared,
    pub response: HeaderTable,
    pub upstream_target: Option<String>,
}

/// A copy of a route's or service's id and name, which stays valid after the configuration has been replaced.
pub(crate) struct MatchedEntity {
    pub id: Uuid,
    pub name: Option<Arc<str>>,
    /// The service's host, set only if the service has no name.
    pub host: Option<Arc<str>>,
}

impl MatchedEntity {
    /// Returns the entries for a route and for its service.
    pub fn of(route: &Route) -> (MatchedEntity, Option<MatchedEntity>) {
        let route_entity = MatchedEntity {
            id: route.settings.id,
            name: route.settings.name.clone(),
            host: None,
        };
        let service = route.service.as_ref().map(|service| MatchedEntity {
            id: service.id,
            name: service.name.clone(),
            host: service.unnamed_host.clone(),
        });
        (route_entity, service)
    }

    /// The name, or the id if there is none.
    pub fn display_name(&self) -> String {
        self.name
            .as_deref()
            .map_or_else(|| self.id.to_string(), str::to_owned)
    }

    fn matched(&self) -> Matched<'_> {
        Matched {
            id: self.id,
            name: self.name.as_deref(),
            host: self.host.as_deref(),
        }
    }
}

impl ExchangeLog {
    /// Returns the request's place in a plugin's limit on concurrent requests.
    #[inline(never)]
    pub fn place(&self) -> Option<&dyn Place> {
        self.log_phase.as_ref()?.shared.place()
    }

    /// Writes the access log, runs the log phase and exports the spans. `sent` is the size of the response
    /// body.
    pub fn finish(&self, worker: &Worker, sent: u64, outcome: &Outcome) {
        if let (Outcome::Failed(error), Some(tailed)) = (outcome, &self.tailed) {
            self.tail_late_error(worker, tailed, &error.kind);
        }
        // The gateway answers a gRPC call that it refuses with the status 200, but records a cause.
        let has_failed = || {
            self.status >= 400
                || matches!(outcome, Outcome::Failed(_))
                || self.cause.as_ref().is_some_and(|cause| cause.status >= 400)
        };
        if let Some(logger) = worker
            .access_loggers
            .borrow()
            .requests
            .as_ref()
            .filter(|_| self.access_log.includes(has_failed))
        {
            self.write_line(logger, sent, outcome);
        }
        if let Some(log_phase) = &self.log_phase {
            self.run_log_plugins(log_phase, sent);
            if let Some((usage, subject)) = worker.usage.as_ref().zip(log_phase.subject) {
                usage.count_model_calls(subject, &log_phase.shared);
            }
        }
        if let (Some(exchange_trace), Some(tracing)) = (&self.exchange_trace, &worker.options.tracing) {
            exchange_trace.export_spans(tracing, self, worker);
        }
    }

    /// Offers a second line. A filter by status sees the status that the error would have had.
    #[cold]
    fn tail_late_error(&self, worker: &Worker, tailed: &Tailed, kind: &ErrorKind) {
        let duration_ms = millis_since(self.started);
        let offered = OfferedRequest {
            status: kind.status,
            duration_ms,
            ..tailed.offered
        };
        worker.tail.offer(&offered, || TailedRequest {
            at_ms: now_ms(),
            duration_ms,
            cause: Some(kind.cause.as_str().to_owned()),
            message: Some(kind.message("the target")),
            is_late: true,
            ..tailed.line.clone()
        });
    }

    fn write_line(&self, logger: &RequestLogger, sent: u64, outcome: &Outcome) {
        let headers = &self.request.headers;
        let username = self.identity.as_ref().and_then(|i| i.consumer.username.as_ref());
        let last = self.attempts.last();
        let route = self.route.as_ref().map(MatchedEntity::display_name);
        let service = self.service.as_ref().map(MatchedEntity::display_name);
        let trace = self
            .exchange_trace
            .as_ref()
            .map(|exchange_trace| exchange_trace.trace.trace_text());
        let cause = self.cause.as_deref();
        let of_upstream = (self.status >= 400).then_some(Cause::UpstreamStatus);
        logger.write(&AccessLine {
            remote: self.client,
            user: username.and_then(|name| str::from_utf8(name.as_bytes()).ok()),
            at_ms: self.started_at_ms,
            method: self.request.method.as_str(),
            target: self.request.target_bytes(),
            hidden: &self.chain.secrets,
            version: version(self.request.version),
            scheme: self.scheme.as_str(),
            host: match self.request.target_host() {
                "" => headers.get(KnownHeader::Host).unwrap_or_default(),
                host => host.as_bytes(),
            },
            port: self.port,
            header: &|name| self.logged_header(name),
            status: self.status,
            body_bytes: sent,
            request_body_bytes: self.request_body_bytes,
            request_id: self.id.as_bytes(),
            request_ms: millis_since(self.started),
            upstream_ms: self.upstream_ms,
            proxy_ms: Some(self.gateway_ms),
            upstream: last.map(|attempt| attempt.address),
            upstream_status: last.and_then(|attempt| attempt.status.or(attempt.failed_as)),
            route: route.as_deref(),
            service: service.as_deref(),
            trace_id: trace.as_deref(),
            country: self.log_phase.as_ref().and_then(|phase| {
                let mut fields = phase.shared.log_fields().iter();
                fields.find_map(|(name, value)| (*name == "country").then_some(value.as_str()))
            }),
            cause: cause.map(|kind| kind.cause).or(of_upstream).map(Cause::as_str),
            plugin: cause.and_then(ErrorKind::plugin),
            reason: cause.and_then(|kind| Some(kind.reason?.as_str())),
            outcome: outcome.as_str(),
        });
    }

    /// Returns a request header for the access log. As in nginx, the value is the one that plugins left, except that
    /// credentials added by plugins are never logged.
    fn logged_header(&self, name: &str) -> Option<&[u8]> {
        let is_secret =
            || name.ends_with("authorization") || self.hidden.iter().any(|hidden_name| hidden_name == name);
        if !self.request_edits.touches(name) || is_secret() {
            return self.request.first(name);
        }
        let value = self.request_edits.first(&self.request, name)?;
        let text = String::from_utf8_lossy(value);
        let mut secrets = self.chain.configured_secrets.iter();
        if secrets.any(|secret| text.contains(secret.as_str())) {
            self.request.first(name)
        } else {
            Some(value)
        }
    }

    fn run_log_plugins(&self, log_phase: &LogPhase, sent: u64) {
        let now = Instant::now();
        let record = LogRecord {
            request_id: self.id.as_str(),
            request: &self.request,
            request_edits: &self.request_edits,
            scheme: self.scheme,
            tls: self.tls.as_deref().map(TlsInfo::shown),
            port: self.port,
            upstream_target: log_phase.upstream_target.as_deref(),
            request_body_bytes: self.request_body_bytes,
            status: self.status,
            response: &log_phase.response,
            response_body_bytes: sent,
            source: self.source,
            attempts: &self.attempts,
            timing: Timing {
                request_ms: millis_between(self.started, now),
                gateway_ms: self.gateway_ms,
                upstream_ms: self.upstream_ms,
                receive_ms: millis_between(self.head_at, now),
            },
            client: self.client,
            started_at_ms: self.started_at_ms,
            route: self.route.as_ref().map(MatchedEntity::matched),
            service: self.service.as_ref().map(MatchedEntity::matched),
            identity: self.identity.as_ref(),
            trace: self
                .exchange_trace
                .as_ref()
                .map(|exchange_trace| &exchange_trace.trace),
            shared: &log_phase.shared,
        };
        for plugin in self.chain.of(Phases::LOG) {
            match log_phase.shared.late_identity() {
                None => plugin.handler.log(&record),
                Some(identity) => plugin.handler.log(&LogRecord {
                    identity: identity.as_ref(),
                    ..record
                }),
            }
        }
    }
}

fn version(version: Version) -> &'static str {
    match version {
        Version::HTTP_10 => "HTTP/1.0",
        Version::HTTP_2 => "HTTP/2.0",
        Version::HTTP_3 => "HTTP/3.0",
        _ => "HTTP/1.1",
    }
}

pub(crate) fn millis_since(since: Instant) -> u32 {
    millis_between(since, Instant::now())
}

fn millis_between(start: Instant, end: Instant) -> u32 {
    u32::try_from(end.saturating_duration_since(start).as_millis()).unwrap_or(u32::MAX)
}
