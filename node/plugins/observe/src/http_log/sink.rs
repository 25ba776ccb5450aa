//! Sends batches of log records to an HTTP endpoint. If the maximum batch size is 1, the body is a JSON object;
//! otherwise it is a JSON array.

use crate::log_queue::{
    SendError, Sink, batch_max,
    http_endpoint::{HttpEndpoint, Timeouts},
};
use bytes::{Bytes, BytesMut};
use futures_util::{FutureExt, future::BoxFuture};
use serde::Deserialize;
use std::collections::BTreeMap;
use troop_plugin_api::{Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::{Milliseconds, wrong};

#[derive(Clone)]
pub(super) struct Collector {
    endpoint: HttpEndpoint,
    lists: bool,
}

#[derive(Deserialize)]
struct Options {
    http_endpoint: String,
    method: String,
    content_type: String,
    headers: BTreeMap<String, String>,
    timeout: Milliseconds,
    keepalive: Milliseconds,
    ssl_verify: Option<bool>,
}

impl Collector {
    pub fn configure(setup: &Setup<'_>, plugin: &dyn Plugin) -> Result<Self, Misconfigured> {
        let mut options: Options = setup.read(plugin)?;
        let timeouts = Timeouts {
            connect: options.timeout.0,
            whole: options.timeout.0,
            keepalive: options.keepalive.0,
        };
        let (url, method) = (&options.http_endpoint, &options.method);
        let mut endpoint = HttpEndpoint::new(url, timeouts, "http_endpoint", options.ssl_verify)?;
        endpoint.method = method.parse().map_err(|_| wrong("method", "not a method"))?;
        options
            .headers
            .insert("content-type".into(), options.content_type);
        endpoint.set_headers(&options.headers)?;
        let lists = batch_max(setup, plugin)? > 1;
        Ok(Collector { endpoint, lists })
    }
}

/// Joins serialized JSON records into a JSON array, without parsing them.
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
