//! Sends batches to an HTTP endpoint over a connection that is kept open.
//! Any status below 300 counts as success.

use super::queue::SENDERS_MAX;
use base64::Engine as _;
use bytes::Bytes;
use http::{HeaderMap, Method, Request, Uri, header::AUTHORIZATION};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use troop_client::{HttpClient, Remedies, Reuse, Trust};
use troop_export::{Destination, SendError};
use troop_plugin_api::Misconfigured;
use troop_plugins_shared::{
    base64_engines::BASE64,
    config::{Milliseconds, named_header, wrong},
};

/// Responses are read up to this size, so that the connection can be reused.
const RESPONSE_MAX_BYTES: usize = 64 * 1024;

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(from = "TimeoutFields")]
pub(crate) struct Timeouts {
    pub connect: Duration,
    /// The total timeout for connecting, sending and reading the response.
    pub whole: Duration,
    /// Time for which an idle connection is kept.
    pub keepalive: Duration,
}

#[derive(Deserialize)]
struct TimeoutFields {
    connect_timeout: Option<Milliseconds>,
    send_timeout: Milliseconds,
    read_timeout: Milliseconds,
}

impl From<TimeoutFields> for Timeouts {
    fn from(fields: TimeoutFields) -> Self {
        let connect = Milliseconds::or(fields.connect_timeout, 1_000);
        Timeouts {
            connect,
            whole: connect + fields.send_timeout.0 + fields.read_timeout.0,
            // Kong: the keepalive timeout is nginx's default.
            keepalive: Duration::from_secs(60),
        }
    }
}

/// The HTTP endpoint of a collector. Clones share one connection pool.
#[derive(Clone)]
pub(crate) struct HttpEndpoint {
    pub method: Method,
    /// The headers sent with each request. They include `Authorization` if the URL has a user name.
    pub headers: HeaderMap,
    url: Uri,
    client: Arc<HttpClient>,
}

impl HttpEndpoint {
    /// `field` names the configuration field that holds the URL, for error messages.
    pub fn new(
        url: &str,
        timeouts: Timeouts,
        field: &'static str,
        ssl_verify: Option<bool>,
    ) -> Result<Self, Misconfigured> {
        let invalid = || wrong(field, "not a URL of http or https");
        let url: Uri = url.parse().map_err(|_| invalid())?;
        if !["http", "https"].contains(&url.scheme_str().unwrap_or_default()) {
            return Err(invalid());
        }
        let client = HttpClient::new(Trust::from_switch(ssl_verify), timeouts.whole, RESPONSE_MAX_BYTES);
        let client = client.map_err(|reason| wrong(field, reason))?;
        Ok(HttpEndpoint {
            method: Method::POST,
            headers: credentials(&url).ok_or_else(invalid)?,
            url,
            client: client
                .advising(Remedies::SSL_VERIFY)
                .connecting_within(timeouts.connect)
                .keeping_idle_for(timeouts.keepalive)
                .keeping_idle_up_to(SENDERS_MAX)
                .into(),
        })
    }

    /// Adds the headers from the configuration field `headers` to every request.
    pub fn set_headers(&mut self, headers: &BTreeMap<String, String>) -> Result<(), Misconfigured> {
        for (name, value) in headers {
            let value = troop_stdx::header_value(value.as_bytes())
                .map_err(|_| wrong("headers", "not a valid header value"))?;
            self.headers.insert(named_header("headers", name)?, value);
        }
        Ok(())
    }

    /// Sends one batch. If the collector closes a reused connection during the request, the batch is sent again, so it
    /// may arrive twice.
    pub async fn send(&self, body: Bytes) -> Result<(), SendError> {
        let mut request = Request::new(body);
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = self.url.clone();
        *request.headers_mut() = self.headers.clone();
        let head = self.client.exchange(request, Reuse::Repeatable).await?.head;
        match head.status.as_u16() {
            ..300 => Ok(()),
            _ => Err(SendError::of_response(&head)),
        }
    }

    /// Converts this endpoint to a destination for the OTLP exporter.
    pub fn into_collector(self) -> Destination {
        Destination::over_http(self.url, self.headers, self.client)
    }
}

fn credentials(url: &Uri) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    let authority = url.authority().map_or("", |authority| authority.as_str());
    if let Some((credentials, _)) = authority.rsplit_once('@') {
        let plain: Vec<u8> = percent_decode_str(credentials).collect();
        let mut value = troop_stdx::header_value(format!("Basic {}", BASE64.encode(plain))).ok()?;
        value.set_sensitive(true);
        headers.insert(AUTHORIZATION, value);
    }
    Some(headers)
}
