//! Posts batches of spans and of log records.

use crate::log_queue::{
    SendError, Sink,
    http_endpoint::{HttpEndpoint, Timeouts},
};
use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use http::{HeaderName, HeaderValue};
use serde_json::{Map, Value};
use std::sync::{Arc, OnceLock};
use troop_export::Collector;
use troop_plugin_api::Misconfigured;
use troop_plugins_shared::config::{Config, wrong};
use troop_schema::Record;
use troop_telemetry::otlp::{self, LogEntry};

/// The field of a log record with the ids of its span. It does not get into the body.
pub(super) const SPAN_FIELD: &str = "span";

/// `field` has the URL. `None` if it is not set. `node_id` is known from the first request on.
pub(super) fn collector(
    config: &Record,
    field: &'static str,
    node_id: &Arc<OnceLock<String>>,
) -> Result<Option<Collector>, Misconfigured> {
    let Some(url) = Config(config).get(field).and_then(Value::as_str) else {
        return Ok(None);
    };
    let mut endpoint = HttpEndpoint::new(url, Timeouts::configure(config)?, field)?;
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
        name: "opentelemetry",
        destination: endpoint.into_collector(),
        attributes,
        node_id: Arc::clone(node_id),
    }))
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

/// Log records, each with the document that `http-log` sends as its body.
#[derive(Clone)]
pub(super) struct LogSink(pub Collector);

impl Sink for LogSink {
    fn name(&self) -> &'static str {
        "opentelemetry"
    }

    fn another(&self) -> Option<Self> {
        Some(self.clone())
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
            self.0.destination.send(encoded.into()).await
        }
        .boxed()
    }
}
