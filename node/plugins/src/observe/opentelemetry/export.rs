//! Posts batches of spans and of log records.

use crate::{
    observe::log_queue::{
        Delivery, Queued, SendError, Sink,
        http_endpoint::{HttpEndpoint, Timeouts},
    },
    shared::config::{Config, wrong},
};
use bytes::Bytes;
use futures_util::{
    FutureExt,
    future::{BoxFuture, ready},
};
use http::{HeaderName, HeaderValue, header::CONTENT_TYPE};
use serde_json::{Map, Value};
use std::sync::{Arc, OnceLock};
use troop_plugin_api::Misconfigured;
use troop_schema::Record;
use troop_telemetry::{
    otlp::{self, LogEntry},
    trace::{AttributeValue, Span},
};

/// A collector, and how the gateway describes itself to it.
pub(super) struct Collector {
    endpoint: HttpEndpoint,
    attributes: Vec<(String, String)>,
    node_id: Arc<OnceLock<String>>,
}

/// The field of a log record with the ids of its span. It does not get into the body.
pub(super) const SPAN_FIELD: &str = "span";

impl Collector {
    /// `field` has the URL. `None` if it is not set. `node_id` is known from the first request on.
    pub fn configure(
        config: &Record,
        field: &'static str,
        node_id: &Arc<OnceLock<String>>,
    ) -> Result<Option<Self>, Misconfigured> {
        let Some(url) = Config(config).get(field).and_then(Value::as_str) else {
            return Ok(None);
        };
        let mut endpoint = HttpEndpoint::new(url, Timeouts::configure(config)?, field)?;
        let protobuf = HeaderValue::from_static("application/x-protobuf");
        endpoint.headers.insert(CONTENT_TYPE, protobuf);
        for (name, value) in texts(config, "headers") {
            let name = HeaderName::try_from(name).map_err(|_| wrong("headers", "not a header name"))?;
            let value = HeaderValue::try_from(value).map_err(|_| wrong("headers", "not a header value"))?;
            endpoint.headers.insert(name, value);
        }
        let mut attributes: Vec<_> = texts(config, "resource_attributes").collect();
        for (name, value) in [
            ("service.name", "kong"),
            ("service.version", env!("CARGO_PKG_VERSION")),
        ] {
            if !attributes.iter().any(|(own, _)| own == name) {
                attributes.push((name.to_owned(), value.to_owned()));
            }
        }
        Ok(Some(Collector {
            endpoint,
            attributes,
            node_id: Arc::clone(node_id),
        }))
    }

    fn resource(&self) -> Vec<(&str, &str)> {
        let attributes = self.attributes.iter();
        let mut attributes: Vec<(&str, &str)> = attributes.map(|(name, value)| (&**name, &**value)).collect();
        let instance = "service.instance.id";
        if let Some(id) = self.node_id.get()
            && !attributes.iter().any(|(name, _)| *name == instance)
        {
            attributes.push((instance, id.as_str()));
        }
        attributes
    }
}

fn texts(config: &Record, field: &str) -> impl Iterator<Item = (String, String)> {
    let map = Config(config)
        .get(field)
        .and_then(Value::as_object)
        .into_iter()
        .flatten();
    let texts = map.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())));
    texts.collect::<Vec<_>>().into_iter()
}

/// The spans of one request.
pub(super) struct Spans(pub Vec<Span>);

impl Queued for Spans {
    fn size_bytes(&self) -> usize {
        let attribute = |(_, value): &(&str, AttributeValue)| match value {
            AttributeValue::Text(text) => size_of_val(value) + text.len(),
            AttributeValue::Number(_) => size_of_val(value),
        };
        let span = |span: &Span| size_of_val(span) + span.attributes.iter().map(attribute).sum::<usize>();
        self.0.iter().map(span).sum()
    }
}

impl Delivery for Collector {
    type Entry = Spans;
    type Batch = Bytes;

    fn name(&self) -> &'static str {
        "opentelemetry"
    }

    fn prepare(&mut self, entries: Vec<Spans>) -> BoxFuture<'_, Option<Bytes>> {
        let spans: Vec<Span> = entries.into_iter().flat_map(|spans| spans.0).collect();
        let batch = otlp::encode_spans(&spans, &self.resource());
        ready(Some(batch.into())).boxed()
    }

    fn deliver<'a>(&'a mut self, batch: &'a Bytes) -> BoxFuture<'a, Result<(), SendError>> {
        self.endpoint.send(batch.clone()).boxed()
    }
}

/// Log records, each with the document that `http-log` sends as its body.
pub(super) struct LogSink(pub Collector);

impl Sink for LogSink {
    fn name(&self) -> &'static str {
        "opentelemetry"
    }

    fn format(&self, mut record: Map<String, Value>) -> Option<Bytes> {
        let span = record.remove(SPAN_FIELD);
        let hex = |name| {
            let text = span.as_ref()?.get(name)?.as_str()?;
            u128::from_str_radix(text, 16).ok()
        };
        let status = record
            .get("response")
            .and_then(|response| response["status"].as_u64());
        let started_ms = record.get("started_at").and_then(Value::as_u64);
        let entry = LogEntry {
            at_ns: started_ms.unwrap_or_default().saturating_mul(1_000_000),
            trace: hex("trace_id")
                .zip(hex("id"))
                .map(|(trace, id)| (trace, id as u64)),
            is_error: status.is_some_and(|status| status >= 500),
            body: &record.into(),
        };
        Some(otlp::encode_log(&entry).into())
    }

    fn deliver<'a>(&'a mut self, batch: &'a [Bytes]) -> BoxFuture<'a, Result<(), SendError>> {
        async move {
            let records = batch.iter().map(|record| &**record);
            let encoded = otlp::encode_logs(records, &self.0.resource());
            let encoded = encoded.map_err(|error| SendError::Protocol(error.to_string()))?;
            self.0.endpoint.send(encoded.into()).await
        }
        .boxed()
    }
}
