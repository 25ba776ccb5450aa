//! Trace contexts in request headers. Malformed headers count as absent.

use troop_telemetry::trace::TraceContext;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// `traceparent`
    W3c,
    /// `X-B3-…`
    B3,
    /// `b3`
    B3Single,
    /// `uber-trace-id`
    Jaeger,
    /// `ot-tracer-…`
    Ot,
    /// `x-datadog-…`
    Datadog,
    /// `x-amzn-trace-id`
    Aws,
    /// `x-cloud-trace-context`
    Gcp,
}

/// What headers say about a trace. Each part may be missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Context {
    pub trace_id: Option<u128>,
    /// Whether the trace id has 64 bits. Formats that know both lengths keep it.
    pub is_short: bool,
    /// Span of the caller.
    pub span_id: Option<u64>,
    /// Span that called the caller.
    pub parent_id: Option<u64>,
    /// The sampling decision.
    pub sampled: Option<bool>,
}

/// Returns the value of a header by its name in lower case.
pub(crate) type ReadHeader<'a> = dyn Fn(&str) -> Option<String> + 'a;

/// The headers of a trace context, and how logs write its trace id.
pub(crate) struct Written {
    pub headers: Vec<(&'static str, String)>,
    pub trace_text: String,
}

impl Format {
    pub const ALL: [Format; 8] = [
        Format::W3c,
        Format::B3,
        Format::B3Single,
        Format::Jaeger,
        Format::Ot,
        Format::Datadog,
        Format::Aws,
        Format::Gcp,
    ];

    /// As in configurations.
    pub fn as_str(self) -> &'static str {
        match self {
            Format::W3c => "w3c",
            Format::B3 => "b3",
            Format::B3Single => "b3-single",
            Format::Jaeger => "jaeger",
            Format::Ot => "ot",
            Format::Datadog => "datadog",
            Format::Aws => "aws",
            Format::Gcp => "gcp",
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        Format::ALL.into_iter().find(|format| format.as_str() == name)
    }

    /// The key of the trace id in logs. Kong: both forms of B3 have the same.
    pub fn log_name(self) -> &'static str {
        match self {
            Format::B3Single => "b3",
            other => other.as_str(),
        }
    }

    /// Reads a context, with the format that it had: [`Format::B3`] reads both forms.
    pub fn read(self, header: &ReadHeader<'_>) -> Option<(Format, Context)> {
        let context = match self {
            Format::W3c => complete(header, &["traceparent"]),
            Format::B3 | Format::B3Single => return b3(header),
            Format::Jaeger => jaeger(&header("uber-trace-id")?),
            Format::Ot => Some(ot(header)),
            Format::Datadog => Some(datadog(header)),
            Format::Aws => aws(&header("x-amzn-trace-id")?),
            Format::Gcp => gcp(&header("x-cloud-trace-context")?),
        }?;
        let found = context.trace_id.is_some() || context.sampled.is_some();
        found.then_some((self, context))
    }

    /// `span_id` is the span that calls the upstream, `parent_id` the one before it.
    pub fn write(self, trace: &TraceIds) -> Written {
        let (digit, long) = (u8::from(trace.sampled), format!("{:032x}", trace.trace_id));
        let short = format!("{:016x}", trace.trace_id as u64);
        let kept = if trace.is_short { &short } else { &long };
        let (span, parent) = (format!("{:016x}", trace.span_id), trace.parent_id);
        let parent = parent.map(|id| format!("{id:016x}"));
        let (headers, trace_text) = match self {
            Format::W3c => (vec![("traceparent", format!("00-{long}-{span}-0{digit}"))], &long),
            Format::B3 => {
                let mut headers = vec![
                    ("x-b3-traceid", kept.clone()),
                    ("x-b3-spanid", span),
                    ("x-b3-sampled", digit.to_string()),
                ];
                headers.extend(parent.map(|id| ("x-b3-parentspanid", id)));
                (headers, kept)
            }
            Format::B3Single => {
                let parent = parent.map_or_else(String::new, |id| format!("-{id}"));
                (vec![("b3", format!("{kept}-{span}-{digit}{parent}"))], kept)
            }
            Format::Jaeger => {
                let parent = parent.unwrap_or_else(|| "0".to_owned());
                (
                    vec![("uber-trace-id", format!("{kept}:{span}:{parent}:0{digit}"))],
                    kept,
                )
            }
            Format::Ot => {
                let headers = vec![
                    ("ot-tracer-traceid", kept.clone()),
                    ("ot-tracer-spanid", span),
                    ("ot-tracer-sampled", digit.to_string()),
                ];
                (headers, kept)
            }
            Format::Datadog => {
                let trace_text = (trace.trace_id as u64).to_string();
                let headers = vec![
                    ("x-datadog-trace-id", trace_text.clone()),
                    ("x-datadog-parent-id", trace.span_id.to_string()),
                    ("x-datadog-sampling-priority", digit.to_string()),
                ];
                return Written { headers, trace_text };
            }
            Format::Aws => {
                let (time, rest) = long.split_at(8);
                let value = format!("Root=1-{time}-{rest};Parent={span};Sampled={digit}");
                (vec![("x-amzn-trace-id", value)], &long)
            }
            Format::Gcp => {
                let value = format!("{long}/{};o={digit}", trace.span_id);
                (vec![("x-cloud-trace-context", value)], &long)
            }
        };
        Written {
            headers,
            trace_text: trace_text.clone(),
        }
    }
}

/// What is sent to the upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TraceIds {
    pub trace_id: u128,
    pub is_short: bool,
    /// The span that calls the upstream.
    pub span_id: u64,
    pub parent_id: Option<u64>,
    pub sampled: bool,
}

/// A context with trace and span, read as the node itself reads it, from these headers only.
fn complete(header: &ReadHeader<'_>, names: &[&str]) -> Option<Context> {
    let values: Vec<_> = names.iter().map(|name| (*name, header(name))).collect();
    let find = |name: &str| {
        let (_, value) = values.iter().find(|(own, _)| *own == name)?;
        value.as_deref()
    };
    let found = TraceContext::read(find)?;
    Some(Context {
        trace_id: Some(found.trace_id),
        span_id: Some(found.span_id),
        sampled: found.sampled,
        ..Context::default()
    })
}

/// B3 may also hold a sampling decision alone.
fn b3(header: &ReadHeader<'_>) -> Option<(Format, Context)> {
    if let Some(value) = header("b3") {
        let mut parts = value.trim().split('-');
        let (first, parent) = (parts.next().unwrap_or_default(), parts.nth(2));
        let context = match first {
            "0" => Some(only_sampled(false)),
            "1" | "d" => Some(only_sampled(true)),
            _ => complete(header, &["b3"]),
        };
        if let Some(context) = context {
            let context = Context {
                is_short: first.len() == 16,
                parent_id: parent.and_then(|id| hex(id, 16..=16)).map(|id| id as u64),
                ..context
            };
            return Some((Format::B3Single, context));
        }
    }
    let several = ["x-b3-traceid", "x-b3-spanid", "x-b3-sampled", "x-b3-flags"];
    if let Some(context) = complete(header, &several) {
        let context = Context {
            is_short: header("x-b3-traceid").is_some_and(|id| id.trim().len() == 16),
            parent_id: header("x-b3-parentspanid")
                .and_then(|id| hex(id.trim(), 16..=16))
                .map(|id| id as u64),
            ..context
        };
        return Some((Format::B3, context));
    }
    let is_debug = header("x-b3-flags").as_deref() == Some("1");
    let sampled = header("x-b3-sampled").and_then(|value| flag(value.trim()));
    let sampled = if is_debug { Some(true) } else { sampled };
    Some((Format::B3, only_sampled(sampled?)))
}

fn only_sampled(sampled: bool) -> Context {
    Context {
        sampled: Some(sampled),
        ..Context::default()
    }
}

/// `<trace>:<span>:<parent>:<flags>`
fn jaeger(value: &str) -> Option<Context> {
    let parts: Vec<&str> = value.trim().split(':').collect();
    let [trace_id, span_id, parent_id, flags] = parts[..] else {
        return None;
    };
    Some(Context {
        trace_id: Some(hex(trace_id, 1..=32).filter(|id| *id != 0)?),
        is_short: trace_id.len() <= 16,
        span_id: Some(hex(span_id, 1..=16).filter(|id| *id != 0)? as u64),
        parent_id: hex(parent_id, 16..=16).map(|id| id as u64),
        sampled: Some(hex(flags, 1..=2)? & 1 == 1),
    })
}

fn ot(header: &ReadHeader<'_>) -> Context {
    let trace_text = header("ot-tracer-traceid").unwrap_or_default();
    let trace_id = match trace_text.len() {
        16 | 32 => hex(&trace_text, 16..=32),
        _ => None,
    };
    let span_id = header("ot-tracer-spanid").and_then(|id| hex(&id, 16..=16));
    Context {
        trace_id,
        is_short: trace_text.len() == 16,
        span_id: span_id.filter(|_| trace_id.is_some()).map(|id| id as u64),
        parent_id: None,
        sampled: header("ot-tracer-sampled").and_then(|value| flag(&value)),
    }
}

/// Ids are decimal numbers of 64 bits.
fn datadog(header: &ReadHeader<'_>) -> Context {
    let number = |name| header(name)?.trim().parse::<u64>().ok();
    let trace_id = number("x-datadog-trace-id").filter(|id| *id != 0);
    Context {
        trace_id: trace_id.map(u128::from),
        is_short: true,
        span_id: number("x-datadog-parent-id").filter(|_| trace_id.is_some()),
        parent_id: None,
        sampled: match header("x-datadog-sampling-priority").as_deref() {
            Some("1" | "2") => Some(true),
            Some("0" | "-1") => Some(false),
            _ => None,
        },
    }
}

/// `Root=1-<8 digits>-<24 digits>;Parent=<span>;Sampled=1`. A load balancer of AWS sends the root alone.
fn aws(value: &str) -> Option<Context> {
    let mut context = Context::default();
    for pair in value.split(';') {
        let Some((name, value)) = pair.split_once('=') else {
            continue;
        };
        match (name.trim(), value.trim()) {
            ("Root", root) => {
                let (time, rest) = root.strip_prefix("1-")?.split_once('-')?;
                let (time, rest) = (hex(time, 8..=8)?, hex(rest, 24..=24)?);
                context.trace_id = Some(time << 96 | rest);
            }
            ("Parent", parent) => context.span_id = Some(hex(parent, 16..=16)? as u64),
            ("Sampled", sampled) => context.sampled = Some(flag(sampled)?),
            _ => {}
        }
    }
    Some(context)
}

/// `<trace>/<span as a decimal number>;o=1`
fn gcp(value: &str) -> Option<Context> {
    let (trace_id, rest) = value.trim().split_once('/')?;
    let (span_id, options) = match rest.split_once(';') {
        Some((span_id, options)) => (span_id, Some(options)),
        None => (rest, None),
    };
    Some(Context {
        trace_id: Some(hex(trace_id, 32..=32).filter(|id| *id != 0)?),
        span_id: Some(span_id.parse().ok()?),
        sampled: Some(options == Some("o=1")),
        ..Context::default()
    })
}

fn flag(value: &str) -> Option<bool> {
    match value {
        "1" | "true" => Some(true),
        "0" | "false" => Some(false),
        _ => None,
    }
}

fn hex(text: &str, lengths: std::ops::RangeInclusive<usize>) -> Option<u128> {
    let digits = text.bytes().all(|byte| byte.is_ascii_hexdigit());
    (digits && lengths.contains(&text.len()))
        .then(|| u128::from_str_radix(text, 16).ok())
        .flatten()
}

#[cfg(test)]
mod tests;
