//! Sends batches to an HTTP endpoint.
//! With batches of one record the body is one JSON object, otherwise a list.

use crate::log_queue::{
    SendError, Sink, batch_max,
    http_endpoint::{HttpEndpoint, Timeouts},
};
use bytes::{Bytes, BytesMut};
use futures_util::{FutureExt, future::BoxFuture};
use http::{HeaderName, HeaderValue, header::CONTENT_TYPE};
use troop_plugin_api::Misconfigured;
use troop_plugins_shared::config::{Config, verifies, wrong};
use troop_schema::Record;

#[derive(Clone)]
pub(super) struct Collector {
    endpoint: HttpEndpoint,
    lists: bool,
}

impl Collector {
    pub fn configure(config: &Record) -> Result<Self, Misconfigured> {
        let lists = batch_max(config)? > 1;
        let (record, config) = (config, Config(config));
        let timeout = config.milliseconds("timeout", 10_000.0)?;
        let timeouts = Timeouts {
            connect: timeout,
            whole: timeout,
            keepalive: config.milliseconds("keepalive", 60_000.0)?,
        };
        let url = config.text("http_endpoint").unwrap_or_default();
        let mut endpoint = HttpEndpoint::verifying(url, timeouts, "http_endpoint", verifies(record))?;
        let method = config.text("method").unwrap_or("POST");
        endpoint.method = method.parse().map_err(|_| wrong("method", "not a method"))?;
        add_headers(record, &mut endpoint)?;
        Ok(Collector { endpoint, lists })
    }
}

fn add_headers(config: &Record, endpoint: &mut HttpEndpoint) -> Result<(), Misconfigured> {
    let unfit = |_| wrong("headers", "not a valid header value");
    let kind = Config(config).text("content_type").unwrap_or("application/json");
    let headers = &mut endpoint.headers;
    headers.insert(CONTENT_TYPE, HeaderValue::from_str(kind).map_err(unfit)?);
    let own = Config(config)
        .get("headers")
        .and_then(serde_json::Value::as_object);
    for (name, value) in own.into_iter().flatten() {
        let name = HeaderName::try_from(name.as_str());
        let name = name.map_err(|_| wrong("headers", "not a header name"))?;
        let value = HeaderValue::from_str(value.as_str().unwrap_or_default()).map_err(unfit)?;
        headers.insert(name, value);
    }
    Ok(())
}

/// `[a,b]`, without parsing the JSON records.
fn listed(batch: &[Bytes]) -> Bytes {
    let mut list = BytesMut::from(&b"["[..]);
    list.extend_from_slice(&batch.join(&b','));
    list.extend_from_slice(b"]");
    list.freeze()
}

impl Sink for Collector {
    fn name(&self) -> &'static str {
        "http-log"
    }

    fn another(&self) -> Option<Self> {
        Some(self.clone())
    }

    fn deliver<'a>(&'a mut self, batch: &'a [Bytes]) -> BoxFuture<'a, Result<(), SendError>> {
        let body = match batch {
            [only] if !self.lists => only.clone(),
            _ => listed(batch),
        };
        self.endpoint.send(body).boxed()
    }
}

#[cfg(test)]
mod tests;
