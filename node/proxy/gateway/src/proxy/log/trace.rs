//! The trace that a request belongs to, read from the client's headers and passed on to the upstream.

use crate::options::Tracing;
use http::HeaderName;
use troop_compiled::Causes;
use troop_http::HeaderTable;
use troop_plugin_api::Edits;
use troop_telemetry::trace::{RequestTrace, TraceContext};

/// The trace state of one request. `upstream_span_id` is the id of the last attempt's span.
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

    /// Sets the trace headers for the upstream, unless a plugin has changed them. If the node exports no spans, the
    /// headers are left unchanged, because they would otherwise name a parent span that no collector receives.
    pub fn inject(&self, tracing: Option<&Tracing>, edits: &mut Edits) {
        let Some(tracing) = tracing.filter(|tracing| tracing.spans.is_some()) else {
            return;
        };
        if TraceContext::HEADERS.iter().any(|name| edits.touches(name)) {
            return;
        }
        for name in TraceContext::HEADERS {
            edits.remove(HeaderName::from_static(name));
        }
        let parent = if tracing.balancer {
            self.upstream_span_id
        } else {
            self.trace.id
        };
        for (name, value) in self.trace.trace_context(parent).write() {
            if let Ok(value) = troop_stdx::header_value(value) {
                edits.set(HeaderName::from_static(name), value);
            }
        }
    }
}
