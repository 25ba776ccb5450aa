//! Posts the spans of several requests as one JSON list.

use crate::log_queue::{
    Delivery, Queued, SendError,
    http_endpoint::{HttpEndpoint, Timeouts},
};
use bytes::Bytes;
use futures_util::{
    FutureExt,
    future::{BoxFuture, ready},
};
use http::{HeaderValue, header::CONTENT_TYPE};
use troop_plugin_api::Misconfigured;

/// The JSON spans of one request, separated by commas and without the enclosing brackets.
pub(super) struct SpanList(pub String);

impl Queued for SpanList {
    fn size_bytes(&self) -> usize {
        self.0.len()
    }
}

#[derive(Clone)]
pub(super) struct Collector(HttpEndpoint);

impl Collector {
    pub fn configure(url: &str, timeouts: Timeouts, ssl_verify: Option<bool>) -> Result<Self, Misconfigured> {
        let mut endpoint = HttpEndpoint::new(url, timeouts, "http_endpoint", ssl_verify)?;
        let json = HeaderValue::from_static("application/json");
        endpoint.headers.insert(CONTENT_TYPE, json);
        Ok(Collector(endpoint))
    }
}

impl Delivery for Collector {
    type Entry = SpanList;
    type Batch = Bytes;

    fn name(&self) -> &'static str {
        "zipkin"
    }

    fn another(&self) -> Option<Self> {
        Some(self.clone())
    }

    fn prepare(&mut self, entries: Vec<SpanList>) -> BoxFuture<'_, Option<Bytes>> {
        let lists: Vec<String> = entries.into_iter().map(|list| list.0).collect();
        ready(Some(format!("[{}]", lists.join(",")).into())).boxed()
    }

    fn deliver<'a>(&'a mut self, batch: &'a Bytes) -> BoxFuture<'a, Result<(), SendError>> {
        async move {
            match self.0.send(batch.clone()).await {
                // The collector finds the batch malformed or too large. A retry would fail again and only delay later
                // batches.
                Err(error @ SendError::Status(400 | 413)) => {
                    Err(SendError::Rejected(error.to_string(), None))
                }
                sent => sent,
            }
        }
        .boxed()
    }
}
