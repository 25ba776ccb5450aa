//! The data about a finished request that is available in the `log` phase.

use crate::{
    edit::Edits,
    exchange::{ClientTls, Matched, Scheme},
    head::Head,
    identity::Identity,
    keys,
    shared::Shared,
};
use std::{borrow::Cow, net::SocketAddr};
use troop_stdx::ClientAddr;
use troop_telemetry::{
    masked_target,
    trace::{RequestTrace, SentRequest},
};

/// Where the response comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The upstream sent the response.
    Upstream,
    /// The gateway or one of its plugins generated the response.
    Gateway,
}

/// One attempt to send the request to a backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// The backend's address.
    pub address: SocketAddr,
    /// The response status, or `None` if there was no response.
    pub status: Option<u16>,
    /// The status that represents a failed attempt. Kong: it is 504 for a timeout, and 502 otherwise. It is `None` if
    /// the attempt succeeded or the client disconnected first.
    pub failed_as: Option<u16>,
    /// When the backend was selected, in microseconds since 1970.
    pub picked_at_us: u64,
    /// The time in microseconds until the response head arrived or the attempt failed.
    pub took_us: u64,
}

/// The latencies of a request, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timing {
    /// The time from receiving the request head to the end of the response.
    pub request_ms: u32,
    /// The time spent in the gateway before the request was forwarded, or before the gateway responded itself.
    pub gateway_ms: u32,
    /// The time from sending the request upstream to receiving the response head, or `None` if no backend was reached.
    pub upstream_ms: Option<u32>,
    /// The time from receiving the response head to the end of the response.
    pub receive_ms: u32,
}

/// The input of the `log` phase.
pub struct LogRecord<'a> {
    /// Request id: 32 hexadecimal digits.
    pub request_id: &'a str,
    /// The request head as received.
    pub request: &'a dyn Head,
    /// The edits that plugins made to the request headers. Kong: logs show the headers with these edits applied.
    pub request_edits: &'a Edits,
    /// The scheme of the connection on which the request arrived. If a proxy is in front of the gateway, the client's
    /// original scheme is in the request headers.
    pub scheme: Scheme,
    /// The client's TLS parameters, or `None` for a plaintext connection.
    pub tls: Option<ClientTls<'a>>,
    /// The port that the client connected to, or 0 for a Unix socket.
    pub port: u16,
    /// The path and query that were sent upstream, with the values of [hidden](Shared::hide) arguments masked. It is
    /// `None` if no request was sent.
    pub upstream_target: Option<&'a str>,
    /// Size of the request body in bytes.
    pub request_body_bytes: u64,
    /// Status of the response sent to the client.
    pub status: u16,
    /// The response head as sent to the client.
    pub response: &'a dyn Head,
    /// Size of the response body in bytes.
    pub response_body_bytes: u64,
    /// Where the response comes from.
    pub source: Source,
    /// The attempts to reach a backend, in order.
    pub attempts: &'a [Attempt],
    /// The latencies of the request.
    pub timing: Timing,
    /// The client's address.
    pub client: ClientAddr,
    /// When the request head had been received, in milliseconds since the Unix epoch.
    pub started_at_ms: u64,
    /// The matched route.
    pub route: Option<Matched<'a>>,
    /// The route's service.
    pub service: Option<Matched<'a>>,
    /// The authenticated client, if any.
    pub identity: Option<&'a Identity>,
    /// The trace of the request; `None` if tracing is off.
    pub trace: Option<&'a RequestTrace>,
    /// Values that handlers stored in earlier phases.
    pub shared: &'a Shared,
}

impl LogRecord<'_> {
    /// Returns the request that was sent in each of the [attempts](Self::attempts), in the same order. The list is
    /// empty unless the node or a handler [exports spans](crate::Handler::exports_spans).
    pub fn sent_requests(&self) -> &[SentRequest] {
        let sent = self.shared.value(keys::SENT_REQUESTS);
        sent.map_or(&[], Vec::as_slice)
    }

    /// Returns the [names of the headers and query arguments](crate::Handler::secrets) in which the route's handlers
    /// expect credentials. The record has their values as the client sent them, so a handler must mask them before it
    /// logs them. The list is empty unless a handler [logs details](crate::Handler::logs_details).
    pub fn client_secrets(&self) -> &[String] {
        let names = self.shared.value(keys::CLIENT_SECRETS);
        names.map_or(&[], Vec::as_slice)
    }

    /// Returns the request method after any changes by plugins.
    pub fn method(&self) -> &str {
        self.shared
            .edited_method()
            .unwrap_or_else(|| self.request.method())
    }

    /// Returns the query string after any changes by plugins, without the `?`. [Hidden](Shared::hide) values that
    /// plugins added are masked.
    pub fn query(&self) -> Cow<'_, str> {
        match self.shared.edited_query() {
            Some(query) => masked_target(&format!("?{query}"), self.shared.hidden())
                .split_off(1)
                .into(),
            None => self
                .request
                .target()
                .split_once('?')
                .map_or("", |(_, query)| query)
                .into(),
        }
    }
}
