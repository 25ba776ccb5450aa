//! Distributed tracing: the trace context in request headers, and the spans recorded by this node.
//!
//! The sampling decision is made once, by the first node of a trace, and passed on in the headers; later
//! nodes follow it.
//!
//! No I/O: random numbers and times are arguments, and spans are handed to an implementation of [`Spans`].

mod formats;
mod request_trace;
mod trace_context;

pub use formats::{ReadHeader, ReceivedTrace, TraceFlags, TraceFormat, TraceIds, Written};
pub use request_trace::RequestTrace;
pub use trace_context::TraceContext;

use std::borrow::Cow;

#[derive(Clone, Debug, PartialEq)]
pub struct Span {
    pub trace_id: u128,
    pub id: u64,
    /// `None` for the first span of a trace.
    pub parent: Option<u64>,
    /// Of low cardinality, as OpenTelemetry asks for.
    pub name: Cow<'static, str>,
    pub kind: SpanKind,
    /// Start, in nanoseconds since 1970.
    pub from_ns: u64,
    /// End, in nanoseconds since 1970.
    pub to_ns: u64,
    /// Named by OpenTelemetry's semantic conventions.
    pub attributes: Vec<(&'static str, AttributeValue)>,
    /// Failed because of an error of the gateway or of the upstream.
    pub failed: bool,
}

/// OpenTelemetry's span kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpanKind {
    /// The span handles a request.
    Server,
    /// The span sends a request.
    Client,
}

#[derive(Clone, Debug, PartialEq)]
pub enum AttributeValue {
    Text(String),
    Number(i64),
}

impl From<&str> for AttributeValue {
    fn from(text: &str) -> Self {
        AttributeValue::Text(text.to_owned())
    }
}

impl From<String> for AttributeValue {
    fn from(text: String) -> Self {
        AttributeValue::Text(text)
    }
}

impl From<u16> for AttributeValue {
    fn from(number: u16) -> Self {
        AttributeValue::Number(number.into())
    }
}

/// Receives spans. Never blocks: spans that do not fit into the queue are dropped and counted.
pub trait Spans: Send + Sync {
    fn take(&self, span: Span);
}
