//! A trace collector: receives OTLP over HTTP and keeps the spans.

use crate::http_server::{HttpServer, response};
use opentelemetry_proto::tonic::{
    collector::trace::v1::ExportTraceServiceRequest, common::v1::any_value::Value, trace::v1::Span,
};
use prost::Message;

#[derive(Debug)]
pub struct Collector(HttpServer);

impl Collector {
    pub fn start() -> Self {
        Collector(HttpServer::start(|_| response(200, "")))
    }

    /// Value for the setting `tracing_endpoint`.
    pub fn endpoint(&self) -> String {
        format!("http://{}/v1/traces", self.0.address())
    }

    pub fn spans(&self) -> Vec<Span> {
        let batches = self.0.requests().into_iter();
        let batches = batches.filter_map(|request| ExportTraceServiceRequest::decode(&*request.body).ok());
        let resources = batches.flat_map(|batch| batch.resource_spans);
        let scopes = resources.flat_map(|resource| resource.scope_spans);
        scopes.flat_map(|scope| scope.spans).collect()
    }
}

/// An attribute of a span, as text.
pub fn attribute(span: &Span, name: &str) -> Option<String> {
    let found = span.attributes.iter().find(|pair| pair.key == name)?;
    match found.value.as_ref()?.value.as_ref()? {
        Value::StringValue(text) => Some(text.clone()),
        Value::IntValue(number) => Some(number.to_string()),
        _ => None,
    }
}
