//! Posts batches of spans and of log records.

use crate::log_queue::{
    SendError, Sink,
    http_endpoint::{HttpEndpoint, Timeouts},
};
use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use serde::Deserialize;
use serde_json::{Map, Value};
use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};
use troop_export::Collector;
use troop_plugin_api::Misconfigured;
use troop_telemetry::otlp::{self, LogEntry};

/// The internal log record field that carries the trace and span ids. It is removed before the record is sent.
pub(super) const SPAN_FIELD: &str = "span";

#[derive(Deserialize)]
pub(super) struct Options {
    pub traces_endpoint: Option<String>,
    pub logs_endpoint: Option<String>,
    pub sampling_rate: Option<f64>,
    ssl_verify: Option<bool>,
    headers: BTreeMap<String, String>,
    resource_attributes: BTreeMap<String, String>,
}

impl Options {
    /// Builds the OTLP collector for `url`. `field` names the configuration field that holds the URL, for error
    /// messages. `node_id` is filled in by the first request.
    pub fn collector(
        &self,
        url: &str,
        field: &'static str,
        timeouts: Timeouts,
        node_id: &Arc<OnceLock<String>>,
    ) -> Result<Collector, Misconfigured> {
        let mut endpoint = HttpEndpoint::new(url, timeouts, field, self.ssl_verify)?;
        endpoint.set_headers(&self.headers)?;
        let mut attributes = Vec::from_iter(self.resource_attributes.clone());
        for (name, value) in [
            ("service.name", "kong"),
            ("service.version", env!("CARGO_PKG_VERSION")),
        ] {
            if !attributes.iter().any(|(existing, _)| existing == name) {
                attributes.push((name.to_owned(), value.to_owned()));
            }
        }
        Ok(Collector {
            name: "opentelemetry",
            destination: endpoint.into_collector(),
            attributes,
            node_id: Arc::clone(node_id),
        })
    }
}

/// Sends OTLP log records. The body of each record is the JSON document that `http-log` would send.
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
