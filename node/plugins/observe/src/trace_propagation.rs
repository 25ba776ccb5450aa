//! Trace context propagation for the tracing plugins: reads the client's trace headers and writes the headers for the
//! upstream. If the node's built-in tracing is on, the plugins and the node use the same trace.

use http::HeaderName;
use serde::Deserialize;
use serde_json::json;
use std::borrow::Cow;
use troop_plugin_api::{Exchange, Head, LogRecord, Misconfigured, keys};
use troop_plugins_shared::{
    config::{named_header, read_part},
    log_fields,
};
use troop_schema::{Field, Record, typedef};
use troop_telemetry::trace::{
    ReadHeader, ReceivedTrace, RequestTrace as NodeTrace, TraceFlags, TraceFormat, TraceIds,
};

/// Kong: the order in which formats are tried unless `propagation.extract` is set.
const EXTRACTED: [TraceFormat; 7] = [
    TraceFormat::B3Several,
    TraceFormat::W3c,
    TraceFormat::Jaeger,
    TraceFormat::Ot,
    TraceFormat::Datadog,
    TraceFormat::Aws,
    TraceFormat::Gcp,
];

/// The options for starting a trace or its request span.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewTraces {
    /// The fraction of traces to sample if the client has made no sampling decision. If it is `None`, the node's
    /// built-in tracing decides.
    pub sampling_rate: Option<f64>,
    pub has_short_ids: bool,
    /// Whether the request's span reuses the caller's span id, when the client uses the B3 or Jaeger format.
    pub joins_spans: bool,
}

impl NewTraces {
    /// Starts a new trace for a TCP, TLS or UDP session.
    pub fn begin(self) -> RequestTrace {
        begin(None, ReceivedTrace::default(), None, self)
    }
}

/// The sampling rate if neither the plugin nor the node's built-in tracing sets one. It is the default of
/// `tracing_sampling_rate`.
const SAMPLING_RATE: f64 = 0.01;

/// The trace of one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RequestTrace {
    pub trace_id: u128,
    pub is_short: bool,
    /// The id of the parent span in the caller's trace context.
    pub parent_id: Option<u64>,
    pub request_span: u64,
    /// Whether `request_span` is the caller's span id, which the gateway shares.
    pub is_joined: bool,
    /// The id of the span for the call to the upstream.
    pub upstream_span: u64,
    pub sampled: bool,
    flags: TraceFlags,
}

impl RequestTrace {
    /// Returns the trace id in hexadecimal.
    pub fn trace_text(&self) -> String {
        match self.is_short {
            true => format!("{:016x}", self.trace_id as u64),
            false => format!("{:032x}", self.trace_id),
        }
    }
}

pub(crate) struct Propagation {
    extract: Vec<TraceFormat>,
    clear: Vec<HeaderName>,
    /// The header formats to send to the upstream. `None` stands for the format that the client used.
    inject: Vec<Option<TraceFormat>>,
    default_format: TraceFormat,
    /// The response header in which the trace id is returned to the client.
    pub response_header: Option<HeaderName>,
}

#[derive(Deserialize)]
struct Options {
    propagation: Option<Formats>,
    header_type: Option<String>,
    default_header_type: Option<String>,
    http_response_header_for_traceid: Option<String>,
}

#[derive(Default, Deserialize)]
struct Formats {
    extract: Option<Vec<String>>,
    clear: Option<Vec<String>>,
    inject: Option<Vec<String>>,
    default_format: Option<String>,
}

impl Propagation {
    /// Reads the field `propagation`. Kong: if none of `extract`, `clear` and `inject` is set, the deprecated
    /// `header_type` and `default_header_type` apply.
    pub fn configure(config: &Record) -> Result<Self, Misconfigured> {
        let options: Options = read_part(config)?;
        let formats = options.propagation.unwrap_or_default();
        let header = |name: String| named_header("http_response_header_for_traceid", &name);
        let response_header = options.http_response_header_for_traceid.map(header).transpose()?;
        let format = |name: String| TraceFormat::named(&name);
        let default_format = formats
            .default_format
            .and_then(format)
            .unwrap_or(TraceFormat::W3c);
        if formats.extract.is_some() || formats.clear.is_some() || formats.inject.is_some() {
            let clear = formats.clear.iter().flatten();
            let clear = clear.map(|name| named_header("propagation", name));
            return Ok(Propagation {
                extract: formats.extract.into_iter().flatten().filter_map(format).collect(),
                clear: clear.collect::<Result<_, _>>()?,
                inject: formats.inject.into_iter().flatten().map(format).collect(),
                default_format,
                response_header,
            });
        }
        let former_default = options.default_header_type.and_then(format);
        let default_format = former_default.unwrap_or(default_format);
        let (extract, inject) = match options.header_type.as_deref().unwrap_or("preserve") {
            "ignore" => (Vec::new(), vec![Some(default_format)]),
            "preserve" => (EXTRACTED.to_vec(), vec![None]),
            other => (EXTRACTED.to_vec(), vec![None, TraceFormat::named(other)]),
        };
        Ok(Propagation {
            extract,
            clear: Vec::new(),
            inject,
            default_format,
            response_header,
        })
    }

    /// Continues the client's trace or begins one, and passes it on to the upstream.
    pub fn propagate(&self, exchange: &mut Exchange<'_>, new: NewTraces) -> RequestTrace {
        let request = &exchange.request;
        let read = |name: &str| String::from_utf8(request.header(name)?).ok().map(Cow::Owned);
        let (found, context) = self.extract(&read);
        let mut trace = begin(found, context, exchange.trace.as_deref(), new);
        // Such a request has no attempt, so its subrequests are children of its own span.
        if sends_subrequests(&exchange.shared) {
            trace.upstream_span = trace.request_span;
        }
        if let Some(node_trace) = &mut exchange.trace {
            node_trace.trace_id = trace.trace_id;
            node_trace.parent = trace.parent_id;
            node_trace.id = trace.request_span;
            node_trace.sampled = trace.sampled;
        }
        for name in &self.clear {
            exchange.request.remove_header(name.clone());
        }
        self.inject(exchange, found, &trace);
        trace
    }

    /// Returns the trace of a request whose `access` phase did not run. Unlike [`Propagation::propagate`], it changes
    /// no headers.
    pub fn trace_of(&self, request: &dyn Head, node: Option<&NodeTrace>, new: NewTraces) -> RequestTrace {
        let read = |name: &str| str::from_utf8(request.first(name)?).ok().map(Cow::Borrowed);
        let (found, context) = self.extract(&read);
        begin(found, context, node, new)
    }

    /// Returns the trace that the header filter stored in the shared context under `name`, or else the result of
    /// [`Propagation::trace_of`].
    pub fn logged_trace(&self, record: &LogRecord<'_>, name: &'static str, new: NewTraces) -> RequestTrace {
        let shared = record.shared.get::<RequestTrace>(name).copied();
        shared.unwrap_or_else(|| self.trace_of(record.request, record.trace, new))
    }

    fn extract(&self, read: &ReadHeader<'_>) -> (Option<TraceFormat>, ReceivedTrace) {
        let mut found = self.extract.iter().filter_map(|format| format.read(read));
        match found.next() {
            Some((format, context)) => (Some(format), context),
            None => (None, ReceivedTrace::default()),
        }
    }

    fn inject(&self, exchange: &mut Exchange<'_>, found: Option<TraceFormat>, trace: &RequestTrace) {
        let ids = TraceIds {
            trace_id: trace.trace_id,
            is_short: trace.is_short,
            span_id: trace.upstream_span,
            parent_id: Some(trace.request_span).filter(|id| *id != trace.upstream_span),
            sampled: trace.sampled,
            flags: trace.flags,
        };
        for format in &self.inject {
            let format = format.or(found).unwrap_or(self.default_format);
            let written = format.write(&ids);
            for (name, value) in written.headers {
                if let Ok(value) = troop_stdx::header_value(value) {
                    let name = HeaderName::from_static(name);
                    exchange.request.set_header(name, value);
                }
            }
            let path = format!("trace_id.{}", format.as_str());
            log_fields::set(&mut exchange.shared, &path, written.trace_text.into());
        }
    }
}

pub(crate) fn sends_subrequests(shared: &troop_plugin_api::Shared) -> bool {
    shared.has(keys::SENDS_SUBREQUESTS) || shared.has(keys::ENVELOPE)
}

fn begin(
    found: Option<TraceFormat>,
    context: ReceivedTrace,
    node: Option<&NodeTrace>,
    new: NewTraces,
) -> RequestTrace {
    let decide = || match (new.sampling_rate, node) {
        (Some(rate), _) => rand::random::<f64>() < rate,
        (None, Some(node)) => node.sampled,
        (None, None) => rand::random::<f64>() < SAMPLING_RATE,
    };
    let node_id = node.map(|node| node.trace_id).filter(|_| !new.has_short_ids);
    let new_id = || match new.has_short_ids {
        true => u128::from(random_id()),
        false => rand::random::<u128>().max(1),
    };
    let joined = matches!(
        found,
        Some(TraceFormat::B3Several | TraceFormat::B3 | TraceFormat::Jaeger)
    ) && new.joins_spans;
    let joined = context.span_id.filter(|_| joined);
    RequestTrace {
        trace_id: context.trace_id.or(node_id).unwrap_or_else(new_id),
        is_short: context.trace_id.map_or(new.has_short_ids, |_| context.is_short),
        parent_id: match joined {
            Some(_) => context.parent_id,
            None => context.span_id,
        },
        request_span: joined.or(node.map(|node| node.id)).unwrap_or_else(random_id),
        is_joined: joined.is_some(),
        upstream_span: random_id(),
        sampled: context.sampled.unwrap_or_else(decide),
        flags: context.flags,
    }
}

/// Returns a random span id. It is never zero, because zero means "no id".
pub(crate) fn random_id() -> u64 {
    rand::random::<u64>().max(1)
}

pub(crate) fn propagation_field(default_format: &str) -> Field {
    let extracted = TraceFormat::ALL
        .into_iter()
        .filter(|format| *format != TraceFormat::B3);
    let extracted = extracted.map(TraceFormat::name);
    let injected = || TraceFormat::ALL.map(TraceFormat::name);
    Field::record(vec![
        (
            "extract",
            Field::array(Field::string().one_of(extracted)).describe(
                "Header formats from which the client's trace context is read. If a request has several of \
                 them, the earliest in this list is used. If null, no context is read.",
            ),
        ),
        (
            "clear",
            Field::array(typedef::header_name())
                .describe("Headers that are removed from the request to the service."),
        ),
        (
            "inject",
            Field::array(Field::string().one_of(["preserve"].into_iter().chain(injected()))).describe(
                "Header formats in which the trace context is sent to the service. `preserve` stands for \
                 the format in which the client sent the context. If null, no context is added.",
            ),
        ),
        (
            "default_format",
            Field::string().required().one_of(injected()).describe(
                "Header format to use if `inject` contains `preserve` and the client did not send a trace \
                 context.",
            ),
        ),
    ])
    .default(json!({ "default_format": default_format }))
    .describe(
        "How the trace context is read from requests and passed to the service. Setting `extract`, `inject` \
         or `clear` turns off the deprecated field `header_type`. Setting only `default_format` does not.",
    )
}

/// The deprecated field `header_type`.
pub(crate) fn header_type_field(plugin: &str) -> Field {
    let formats = TraceFormat::ALL.map(TraceFormat::name);
    Field::string()
        .default("preserve")
        .one_of(["preserve", "ignore"].into_iter().chain(formats))
        .deprecated(&replaced_by_propagation(plugin, "header_type"), "preserve")
        .describe(
            "Format of the trace headers that the service gets in addition to the format that the client \
             used. `preserve` adds no second format, and `ignore` disregards the client's trace headers and \
             starts a new trace. This field is superseded by `propagation`.",
        )
}

/// The deprecated field `default_header_type`.
pub(crate) fn default_header_type_field(plugin: &str) -> Field {
    Field::string()
        .default("b3")
        .one_of(TraceFormat::ALL.map(TraceFormat::name))
        .deprecated(&replaced_by_propagation(plugin, "default_header_type"), "b3")
        .describe(
            "Format of the trace headers if the client sent none. This field is superseded by \
             `propagation.default_format`.",
        )
}

fn replaced_by_propagation(plugin: &str, field: &str) -> String {
    format!("{plugin}: config.{field} is deprecated, please use config.propagation options instead")
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW: NewTraces = NewTraces {
        sampling_rate: Some(1.0),
        has_short_ids: false,
        joins_spans: true,
    };

    fn extracted(config: serde_json::Value, header: (&str, &str)) -> (Option<TraceFormat>, ReceivedTrace) {
        let propagation = Propagation::configure(config.as_object().expect("an object"));
        let read = |name: &str| (name == header.0).then(|| header.1.into());
        propagation.expect("a propagation").extract(&read)
    }

    #[test]
    fn only_listed_formats_are_extracted() {
        let header = ("uber-trace-id", "ab:cd:0:1");
        let all = json!({"header_type": "preserve"});
        assert_eq!(extracted(all, header).0, Some(TraceFormat::Jaeger));
        for none in [
            json!({"propagation": {"extract": ["w3c"], "default_format": "w3c"}}),
            json!({"propagation": {"inject": ["w3c"], "default_format": "w3c"}}),
            json!({"header_type": "ignore"}),
        ] {
            assert_eq!(extracted(none, header).0, None);
        }
    }

    #[test]
    fn a_shared_span_keeps_its_id_and_its_parent() {
        let context = ReceivedTrace {
            trace_id: Some(7),
            span_id: Some(8),
            parent_id: Some(9),
            ..ReceivedTrace::default()
        };
        let trace = begin(Some(TraceFormat::B3Several), context, None, NEW);
        assert_eq!((trace.request_span, trace.parent_id), (8, Some(9)));
        let trace = begin(Some(TraceFormat::W3c), context, None, NEW);
        assert_eq!((trace.request_span == 8, trace.parent_id), (false, Some(8)));
    }

    #[test]
    fn a_trace_that_nobody_began_is_that_of_the_node() {
        let node = NodeTrace::begin(None, 0xab, 0xcd, 1.0);
        let new = NewTraces {
            sampling_rate: None,
            ..NEW
        };
        let trace = begin(None, ReceivedTrace::default(), Some(&node), new);
        assert_eq!(
            (trace.trace_id, trace.request_span, trace.sampled),
            (0xab, 0xcd, true)
        );
    }

    #[test]
    fn an_earlier_sampling_decision_holds() {
        let context = ReceivedTrace {
            sampled: Some(false),
            ..ReceivedTrace::default()
        };
        assert!(!begin(Some(TraceFormat::B3Several), context, None, NEW).sampled);
        let never = NewTraces {
            sampling_rate: Some(0.0),
            ..NEW
        };
        assert!(!begin(None, ReceivedTrace::default(), None, never).sampled);
        assert!(begin(None, ReceivedTrace::default(), None, NEW).sampled);
    }
}
