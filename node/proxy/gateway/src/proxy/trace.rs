//! The trace that a request belongs to, read from the client's headers and passed on to the upstream.

use crate::{config::causes::Causes, http::header_table::HeaderTable, options::Tracing};
use http::{HeaderName, HeaderValue};
use troop_plugin_api::Edits;
use troop_telemetry::trace::{RequestTrace, TraceContext};

/// `upstream_span_id` is the span of the last attempt.
pub(crate) struct ExchangeTrace {
    pub trace: RequestTrace,
    pub upstream_span_id: u64,
    pub causes: Causes,
}

impl ExchangeTrace {
    /// Continues the client's trace, or starts one.
    pub fn begin(tracing: &Tracing, headers: &HeaderTable) -> Box<Self> {
        let received = TraceContext::read(|name| std::str::from_utf8(headers.first(name)?).ok());
        let trace = RequestTrace::begin(received, rand::random(), rand::random(), tracing.sampling_rate);
        Box::new(ExchangeTrace {
            trace,
            causes: Causes::default(),
            upstream_span_id: rand::random::<u64>().max(1),
        })
    }

    /// Sets the trace headers for the upstream, unless a plugin has changed them.
    pub fn inject(&self, tracing: Option<&Tracing>, edits: &mut Edits) {
        if TraceContext::HEADERS.iter().any(|name| edits.touches(name)) {
            return;
        }
        for name in TraceContext::HEADERS {
            edits.remove(HeaderName::from_static(name));
        }
        let has_attempt_spans = tracing.is_some_and(|tracing| tracing.balancer);
        let parent = if has_attempt_spans {
            self.upstream_span_id
        } else {
            self.trace.id
        };
        for (name, value) in self.trace.trace_context(parent).write() {
            if let Ok(value) = HeaderValue::try_from(value) {
                edits.set(HeaderName::from_static(name), value);
            }
        }
    }
}
