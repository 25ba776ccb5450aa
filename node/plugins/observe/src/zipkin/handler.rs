//! Creates the Zipkin spans of a request: one for the whole request, one for the gateway's proxying, and one for each
//! attempt to reach a target.

use super::{
    report::{Collector, SpanList},
    span::{Remote, Span},
};
use crate::{
    log_queue::{BoundedQueue, DroppedRecords, queue_options, start_queue},
    trace_propagation::{NewTraces, Propagation, RequestTrace, random_id},
};
use serde::Deserialize;
use serde_json::Map;
use std::sync::Arc;
use troop_plugin_api::{
    AccessResult, Attempt, ClientAddr, Exchange, Handler, LogRecord, Matched, Misconfigured, Phases, Plugin,
    PluginError, Response, SessionRecord, Setup, Shared,
};
use troop_stdx::clock::now_us;

/// The key under which `State` is stored in the request's shared context.
const STATE: &str = "zipkin";
/// The shared context key for the trace of a request that never reached this plugin's `access` phase, because an
/// earlier plugin responded or no route matched.
const LATE_TRACE: &str = "zipkin late trace";
const FILTERED: &str = "zipkin header filter";

/// The maximum number of tags taken from a request header, so that clients cannot create arbitrarily large spans.
const REQUEST_TAGS_MAX: usize = 50;

pub(super) struct Tracer {
    propagation: Propagation,
    new_traces: NewTraces,
    options: Options,
    /// The queue of spans to send. It is `None` if no collector is configured.
    queue: Option<BoundedQueue<SpanList>>,
}

#[derive(Deserialize)]
struct Options {
    http_endpoint: Option<String>,
    ssl_verify: Option<bool>,
    sample_ratio: f64,
    traceid_byte_count: u8,
    tags_header: String,
    static_tags: Vec<Tag>,
    http_span_name: String,
    include_credential: bool,
    phase_duration_flavor: String,
    local_service_name: String,
    default_service_name: Option<String>,
}

#[derive(Deserialize)]
struct Tag {
    name: String,
    value: String,
}

#[derive(Clone)]
struct State {
    trace: RequestTrace,
    started_us: u64,
    access_us: u64,
    node_id: String,
}

/// The data from which the spans of one request or session are built.
struct Recording<'a> {
    trace: &'a RequestTrace,
    name: String,
    from_us: u64,
    to_us: u64,
    attempts: &'a [Attempt],
    route: Option<Matched<'a>>,
    service: Option<Matched<'a>>,
}

impl Tracer {
    pub fn configure(
        setup: &Setup<'_>,
        plugin: &dyn Plugin,
        dropped_records: &Arc<DroppedRecords>,
    ) -> Result<Self, Misconfigured> {
        let mut options: Options = setup.read(plugin)?;
        options.tags_header.make_ascii_lowercase();
        let collector = match &options.http_endpoint {
            Some(url) => Some(Collector::configure(
                url,
                setup.read(plugin)?,
                options.ssl_verify,
            )?),
            None => None,
        };
        let queue = queue_options(setup, plugin)?.of(setup.id);
        Ok(Tracer {
            propagation: Propagation::configure(setup.config)?,
            new_traces: NewTraces {
                sampling_rate: Some(options.sample_ratio),
                has_short_ids: options.traceid_byte_count == 8,
                joins_spans: true,
            },
            options,
            queue: collector
                .map(|collector| start_queue(setup.background_tasks, queue, collector, dropped_records)),
        })
    }

    /// Builds and queues the spans of `recording`. `edit` is called to complete the request span and the proxy span.
    fn report(&self, recording: &Recording<'_>, client: Remote, edit: impl FnOnce(&mut Span, &mut Span)) {
        let Some(queue) = &self.queue else { return };
        let (trace, name) = (recording.trace, &recording.name);
        let span = |id, parent_id, kind, name| Span {
            trace_id: trace.trace_text(),
            id,
            parent_id,
            kind,
            is_shared: false,
            name,
            from_us: recording.from_us,
            to_us: recording.to_us,
            remote: Remote::default(),
            tags: Map::new(),
            annotations: Vec::new(),
        };
        let mut request = span(trace.request_span, trace.parent_id, "SERVER", name.clone());
        request.remote = client;
        request.is_shared = trace.is_joined;
        request.tag("lc", "kong");
        for Tag { name, value } in &self.options.static_tags {
            request.tag(name, value);
        }
        let parent_id = Some(trace.request_span);
        let mut proxy = span(
            trace.upstream_span,
            parent_id,
            "CLIENT",
            format!("{name} (proxy)"),
        );
        proxy.remote = self.service(recording, recording.attempts.last());
        tag_entities(&mut proxy, recording);
        edit(&mut request, &mut proxy);
        let mut spans = vec![request, proxy];
        for (at, attempt) in recording.attempts.iter().enumerate() {
            let name = format!("{name} (balancer try {})", at + 1);
            let mut span = span(random_id(), parent_id, "CLIENT", name);
            span.from_us = attempt.picked_at_us;
            span.to_us = attempt.picked_at_us.saturating_add(attempt.took_us);
            span.remote = self.service(recording, Some(attempt));
            span.tag("kong.balancer.try", at + 1);
            if let Some(code) = attempt.failed_as {
                span.tag("error", true);
                span.tag("kong.balancer.state", "failed");
                span.tag("http.status_code", code);
            }
            tag_entities(&mut span, recording);
            spans.push(span);
        }
        let spans = spans.into_iter();
        let spans: Vec<String> = spans
            .map(|span| span.into_json(&self.options.local_service_name).to_string())
            .collect();
        queue.push(SpanList(spans.join(",")));
    }

    fn service(&self, recording: &Recording<'_>, attempt: Option<&Attempt>) -> Remote {
        let name = recording.service.and_then(|service| service.name);
        Remote {
            service: name
                .map(str::to_owned)
                .or_else(|| self.options.default_service_name.clone()),
            address: attempt.map(|attempt| attempt.address.ip()),
            port: attempt.map(|attempt| attempt.address.port()),
        }
    }

    /// Records the duration of a phase in a span. Kong: this is either two annotations with short names such as `kas`,
    /// or a tag with the duration in milliseconds.
    fn phase(&self, span: &mut Span, phase: &Phase, from_us: u64, to_us: u64) {
        let to_us = to_us.max(from_us);
        if self.options.phase_duration_flavor == "tags" {
            let ms = (to_us - from_us) as f64 / 1_000.0;
            span.tag(phase.tag, ms);
        } else {
            span.annotations
                .extend([(phase.start, from_us), (phase.end, to_us)]);
        }
    }

    /// Adds the tags that the client sent in the `tags_header`, in the form `a=1; b=2`.
    fn tag_from_header(&self, span: &mut Span, record: &LogRecord<'_>) {
        let mut tags = Vec::new();
        record
            .request_edits
            .each_of(record.request, &self.options.tags_header, &mut |value| {
                let value = String::from_utf8_lossy(value);
                for pair in value.split(';').filter_map(|pair| pair.split_once('=')) {
                    tags.push((pair.0.trim().to_owned(), pair.1.trim().to_owned()));
                }
            });
        for (name, value) in tags
            .iter()
            .filter(|(name, _)| !name.is_empty())
            .take(REQUEST_TAGS_MAX)
        {
            span.tag(name, value);
        }
    }
}

struct Phase {
    start: &'static str,
    end: &'static str,
    tag: &'static str,
}

const ACCESS: Phase = Phase {
    start: "kas",
    end: "kaf",
    tag: "kong.access.duration_ms",
};
const HEADER_FILTER: Phase = Phase {
    start: "khs",
    end: "khf",
    tag: "kong.header_filter.duration_ms",
};
const BODY_FILTER: Phase = Phase {
    start: "kbs",
    end: "kbf",
    tag: "kong.body_filter.duration_ms",
};
const PREREAD: Phase = Phase {
    start: "kps",
    end: "kpf",
    tag: "kong.preread.duration_ms",
};

fn tag_entities(span: &mut Span, recording: &Recording<'_>) {
    for (entity, id, name) in [
        (recording.service, "kong.service", "kong.service.name"),
        (recording.route, "kong.route", "kong.route.name"),
    ] {
        if let Some(entity) = entity {
            span.tag(id, entity.id);
            span.tag(name, entity.name.unwrap_or_default());
        }
    }
}

fn client(address: ClientAddr) -> Remote {
    Remote {
        address: address.ip(),
        ..Remote::default()
    }
}

impl Handler for Tracer {
    fn phases(&self) -> Phases {
        Phases::ACCESS | Phases::HEADER_FILTER | Phases::LOG | Phases::SESSION_LOG
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        let access_us = now_us();
        let state = State {
            trace: self.propagation.propagate(exchange, self.new_traces),
            started_us: exchange.info.started_at_us,
            access_us,
            node_id: exchange.info.node.id.clone(),
        };
        exchange.shared.put(STATE, state);
        AccessResult::CONTINUE
    }

    fn header_filter(&self, shared: &mut Shared, response: &mut Response<'_>) -> Result<(), PluginError> {
        let trace = shared.get::<State>(STATE).map(|state| state.trace);
        let trace = trace.or_else(|| shared.get(LATE_TRACE).copied());
        let trace = trace.unwrap_or_else(|| {
            let (request, node_trace) = (response.request(), response.trace());
            let trace = self.propagation.trace_of(request, node_trace, self.new_traces);
            shared.put(LATE_TRACE, trace);
            trace
        });
        if trace.sampled {
            shared.put(FILTERED, now_us());
        }
        if let Some(name) = &self.propagation.response_header
            && let Ok(value) = troop_stdx::header_value(trace.trace_text())
        {
            response.add_header(name.clone(), value);
        }
        Ok(())
    }

    fn log(&self, record: &LogRecord<'_>) {
        let to_us = now_us();
        let shared = record.shared.get::<State>(STATE).cloned();
        let started_us = record.started_at_ms * 1_000;
        // Kong: requests without a route are traced too. They have no state, because the `access` phase did not run.
        let state = shared.unwrap_or_else(|| State {
            trace: self.propagation.logged_trace(record, LATE_TRACE, self.new_traces),
            started_us,
            access_us: started_us,
            node_id: String::new(),
        });
        if !state.trace.sampled || self.queue.is_none() {
            return;
        }
        let (method, target) = (record.request.method(), record.request.target());
        let path = target.split_once('?').map_or(target, |(path, _)| path);
        let recording = Recording {
            trace: &state.trace,
            name: match self.options.http_span_name == "method_path" {
                true => format!("{method} {path}"),
                false => method.to_owned(),
            },
            from_us: state.started_us,
            to_us,
            attempts: record.attempts,
            route: record.route,
            service: record.service,
        };
        self.report(&recording, client(record.client), |request, proxy| {
            request.tag("http.method", method);
            request.tag("http.path", path);
            let host = record.request.first("host").unwrap_or_default();
            request.tag("http.host", String::from_utf8_lossy(host));
            request.tag("http.status_code", record.status);
            request.tag("kong.node.id", &state.node_id);
            self.tag_from_header(request, record);
            if let Some(identity) = record.identity {
                if !identity.consumer.id.is_nil() {
                    request.tag("kong.consumer", identity.consumer.id);
                }
                let credential = identity
                    .credential
                    .as_ref()
                    .filter(|_| self.options.include_credential);
                request.tag(
                    "kong.credential",
                    credential.map_or(String::new(), |used| used.id.to_string()),
                );
            }
            proxy.from_us = state.access_us;
            let filtered_us = record.shared.get::<u64>(FILTERED).copied().unwrap_or(to_us);
            let picked_us = record.attempts.first().map(|attempt| attempt.picked_at_us);
            self.phase(proxy, &ACCESS, state.access_us, picked_us.unwrap_or(filtered_us));
            self.phase(proxy, &HEADER_FILTER, filtered_us, filtered_us);
            self.phase(proxy, &BODY_FILTER, filtered_us, to_us);
        });
    }

    fn session_log(&self, record: &SessionRecord<'_>) {
        let from_us = record.started_at_ms * 1_000;
        let trace = self.new_traces.begin();
        if !trace.sampled {
            return;
        }
        let recording = Recording {
            trace: &trace,
            name: "stream".to_owned(),
            from_us,
            to_us: now_us(),
            attempts: record.attempts,
            route: Some(record.route),
            service: record.service,
        };
        self.report(&recording, client(record.client), |_, proxy| {
            let connected_us = from_us + u64::from(record.gateway_ms) * 1_000;
            self.phase(proxy, &PREREAD, from_us, connected_us);
        });
    }
}

#[cfg(test)]
mod tests;
