//! Creates a span for each request and for each attempt to reach a target, with the same attributes as Kong. Attempt
//! spans also have the attributes of OpenTelemetry's semantic conventions for HTTP clients.

use super::export::{LogSink, Options, SPAN_FIELD};
use crate::{
    log_queue::{BoundedQueue, CustomFields, DroppedRecords, LogQueue, queue_options, start_queue},
    trace_propagation::{NewTraces, Propagation, RequestTrace, random_id, sends_subrequests},
};
use http::Version;
use serde_json::json;
use std::{
    borrow::Cow,
    sync::{Arc, OnceLock},
};
use troop_export::Spans;
use troop_plugin_api::{
    AccessResult, Exchange, FieldCondition, Handler, LogField, LogRecord, Misconfigured, Phases, Plugin,
    PluginError, Response, Scripts, Setup, Shared, keys,
};
use troop_stdx::clock::now_us;
use troop_telemetry::trace::{AttributeValue, Span, SpanKind};

/// The key under which `State` is stored in the request's shared context.
const STATE: &str = "opentelemetry";
/// The shared context key for the trace of a request that never reached this plugin's `access` phase, because an
/// earlier plugin responded or no route matched.
const LATE_TRACE: &str = "opentelemetry late trace";

pub(super) struct Tracer {
    propagation: Propagation,
    new_traces: NewTraces,
    /// The node's id, which is reported to the collectors. It is set by the first request.
    node_id: Arc<OnceLock<String>>,
    spans: Option<BoundedQueue<Spans>>,
    logs: Option<LogQueue>,
}

#[derive(Clone, Copy)]
struct State {
    trace: RequestTrace,
    started_us: u64,
    version: Version,
}

impl Tracer {
    pub fn configure(
        setup: &Setup<'_>,
        plugin: &dyn Plugin,
        scripts: &Arc<dyn Scripts>,
        dropped_records: &Arc<DroppedRecords>,
    ) -> Result<Self, Misconfigured> {
        let options: Options = setup.read(plugin)?;
        let queue = queue_options(setup, plugin)?.of(setup.id);
        let (tasks, node_id) = (setup.background_tasks, Arc::new(OnceLock::new()));
        let collector = |url: &Option<String>, field| match url {
            Some(url) => options
                .collector(url, field, setup.read(plugin)?, &node_id)
                .map(Some),
            None => Ok(None),
        };
        let traces = collector(&options.traces_endpoint, "traces_endpoint")?;
        let logs = collector(&options.logs_endpoint, "logs_endpoint")?;
        let custom = CustomFields::configure("opentelemetry", setup, scripts)?;
        Ok(Tracer {
            propagation: Propagation::configure(setup.config)?,
            new_traces: NewTraces {
                sampling_rate: options.sampling_rate,
                has_short_ids: false,
                joins_spans: false,
            },
            node_id,
            spans: traces.map(|collector| start_queue(tasks, queue.clone(), collector, dropped_records)),
            logs: logs
                .map(|collector| LogQueue::start(tasks, queue, LogSink(collector), custom, dropped_records)),
        })
    }

    fn begin(&self, exchange: &mut Exchange<'_>) {
        if exchange.shared.get::<State>(STATE).is_some() {
            return;
        }
        let state = State {
            trace: self.propagation.propagate(exchange, self.new_traces),
            started_us: exchange.info.started_at_us,
            version: exchange.info.version,
        };
        exchange.shared.put(STATE, state);
        self.node_id.get_or_init(|| exchange.info.node.id.clone());
    }

    /// Returns the request's trace state, creating it if the `access` phase did not run. Kong: requests without a route
    /// are traced too.
    fn state(&self, record: &LogRecord<'_>) -> State {
        let shared = record.shared.get::<State>(STATE).copied();
        shared.unwrap_or_else(|| State {
            trace: self.propagation.logged_trace(record, LATE_TRACE, self.new_traces),
            started_us: record.started_at_ms * 1_000,
            version: Version::HTTP_11,
        })
    }
}

fn spans_of(record: &LogRecord<'_>, state: &State) -> Vec<Span> {
    let (request, trace) = (record.request, &state.trace);
    let host = request.first("host").unwrap_or_default();
    let host = String::from_utf8_lossy(host);
    let (scheme, path) = (record.scheme.as_str(), request.target());
    // Omit the query string, because it may contain API keys.
    let path = path.split_once('?').map_or(path, |(path, _)| path);
    let name = |name: Option<&str>| name.unwrap_or_default().to_owned();
    let mut attributes: Vec<(&'static str, AttributeValue)> = vec![
        ("http.method", request.method().into()),
        ("http.url", format!("{scheme}://{host}{path}").into()),
        ("http.host", host.into_owned().into()),
        ("http.scheme", scheme.into()),
        ("http.flavor", version(state.version).into()),
        ("http.client_ip", record.client.to_string().into()),
        ("http.status_code", record.status.into()),
        ("kong.request.id", record.request_id.into()),
    ];
    if let Some(route) = record.route {
        attributes.push(("http.route", name(route.name).into()));
    }
    if let Some(service) = record.service {
        attributes.push(("kong.service.name", name(service.name).into()));
    }
    if let Some(identity) = record.identity.filter(|identity| !identity.consumer.id.is_nil()) {
        attributes.push(("kong.consumer.id", identity.consumer.id.to_string().into()));
    }
    if let Some(usage) = record.shared.value(keys::MODEL_USAGE) {
        attributes.extend_from_slice(usage.attributes());
    }
    if record.status >= 500 {
        attributes.push(("error.type", record.status.to_string().into()));
    }
    let mut spans = vec![Span {
        trace_id: trace.trace_id,
        id: trace.request_span,
        parent: trace.parent_id,
        name: Cow::Borrowed("kong"),
        kind: SpanKind::Server,
        from_ns: state.started_us.saturating_mul(1_000),
        to_ns: now_us().saturating_mul(1_000),
        attributes,
        failed: record.status >= 500,
    }];
    for (at, attempt) in record.attempts.iter().enumerate() {
        let (status, sent) = (attempt.status, record.sent_requests().get(at));
        let mut attributes: Vec<(&'static str, AttributeValue)> = vec![
            ("try_count", AttributeValue::Number(at as i64 + 1)),
            ("net.peer.ip", attempt.address.ip().to_string().into()),
            ("net.peer.port", attempt.address.port().into()),
            ("http.method", record.method().into()),
        ];
        attributes.extend(status.map(|status| ("http.status_code", status.into())));
        attributes.extend(
            sent.into_iter()
                .flat_map(|sent| sent.attributes(attempt.address, status, at)),
        );
        let is_last = at + 1 == record.attempts.len();
        let from_ns = attempt.picked_at_us.saturating_mul(1_000);
        spans.push(Span {
            trace_id: trace.trace_id,
            // The last attempt uses the span id that was propagated to the upstream.
            id: if is_last { trace.upstream_span } else { random_id() },
            parent: Some(trace.request_span),
            name: Cow::Borrowed("kong.balancer"),
            kind: SpanKind::Client,
            from_ns,
            to_ns: from_ns.saturating_add(attempt.took_us.saturating_mul(1_000)),
            attributes,
            failed: sent.is_some_and(|sent| sent.error_type(status).is_some()),
        });
    }
    spans
}

fn version(version: Version) -> &'static str {
    match version {
        Version::HTTP_10 => "1.0",
        Version::HTTP_2 => "2.0",
        Version::HTTP_3 => "3.0",
        _ => "1.1",
    }
}

impl Handler for Tracer {
    fn phases(&self) -> Phases {
        let phases = Phases::BEFORE_ACCESS | Phases::ACCESS | Phases::LOG;
        match self.propagation.response_header {
            Some(_) => phases | Phases::HEADER_FILTER,
            None => phases,
        }
    }

    fn exports_spans(&self) -> bool {
        self.spans.is_some()
    }

    /// A request with subrequests is answered before this plugin's turn, and they need its trace.
    fn before_access(&self, exchange: &mut Exchange<'_>) {
        if sends_subrequests(&exchange.shared) {
            self.begin(exchange);
        }
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        self.begin(exchange);
        AccessResult::CONTINUE
    }

    fn header_filter(&self, shared: &mut Shared, response: &mut Response<'_>) -> Result<(), PluginError> {
        let Some(name) = &self.propagation.response_header else {
            return Ok(());
        };
        let trace = shared.get::<State>(STATE).map(|state| state.trace);
        let trace = trace.or_else(|| shared.get(LATE_TRACE).copied());
        let trace = trace.unwrap_or_else(|| {
            let (request, node_trace) = (response.request(), response.trace());
            let trace = self.propagation.trace_of(request, node_trace, self.new_traces);
            shared.put(LATE_TRACE, trace);
            trace
        });
        if let Ok(value) = troop_stdx::header_value(format!("{:032x}", trace.trace_id)) {
            response.add_header(name.clone(), value);
        }
        Ok(())
    }

    fn log(&self, record: &LogRecord<'_>) {
        let state = self.state(record);
        let trace = &state.trace;
        if let Some(queue) = self.spans.as_ref().filter(|_| trace.sampled) {
            queue.push(Spans(spans_of(record, &state)));
        }
        if let Some(logs) = &self.logs {
            let ids = json!({
                "trace_id": format!("{:032x}", trace.trace_id),
                "id": format!("{:016x}", trace.request_span),
            });
            let span = LogField {
                path: SPAN_FIELD.into(),
                value: ids,
                condition: FieldCondition::Always,
            };
            logs.log_with(record, [span]);
        }
    }
}

#[cfg(test)]
mod tests;
