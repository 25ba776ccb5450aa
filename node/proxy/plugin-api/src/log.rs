//! What the `log` phase knows about a finished request.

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
    /// The upstream.
    Upstream,
    /// The gateway or one of its plugins.
    Gateway,
}

/// One attempt to send the request to a backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// The backend's address.
    pub address: SocketAddr,
    /// The response status; `None` if there was no response.
    pub status: Option<u16>,
    /// The status that stands for a failed attempt. Kong: 504 when it took too long, else 502. `None` also if the
    /// client left before.
    pub failed_as: Option<u16>,
    /// When the backend was selected, in microseconds since 1970.
    pub picked_at_us: u64,
    /// Microseconds until the response head arrived or the attempt was given up.
    pub took_us: u64,
}

/// Latencies in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timing {
    /// From the request head to the end of the response.
    pub request_ms: u32,
    /// Time spent in the gateway before the request went to the upstream, or until the gateway's own
    /// response.
    pub gateway_ms: u32,
    /// From sending the request to receiving the response head; `None` if no backend was reached.
    pub upstream_ms: Option<u32>,
    /// From the response head to the end of the response.
    pub receive_ms: u32,
}

/// The input of the `log` phase.
pub struct LogRecord<'a> {
    /// Request id: 32 hexadecimal digits.
    pub request_id: &'a str,
    /// The request head as received.
    pub request: &'a dyn Head,
    /// What plugins changed of its headers. Kong: logs show them as they were changed.
    pub request_edits: &'a Edits,
    /// The scheme of the connection on which the request arrived. What a proxy in front of the gateway says
    /// about the client's own connection is in the request headers.
    pub scheme: Scheme,
    /// The client's TLS connection; `None` without TLS.
    pub tls: Option<ClientTls<'a>>,
    /// The port that the client used; 0 for a unix socket.
    pub port: u16,
    /// Path and query sent to the upstream, without the values of [hidden](Shared::hide) arguments; `None` if no
    /// request was sent.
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
    /// The attempts, in order.
    pub attempts: &'a [Attempt],
    /// Latencies.
    pub timing: Timing,
    /// The client's address.
    pub client: ClientAddr,
    /// When the request head was complete, in milliseconds since 1970.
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
    /// The request of each of the [attempts](Self::attempts), in the same order. The list is empty unless a handler
    /// [exports spans](crate::Handler::exports_spans) or the node itself does.
    pub fn sent_requests(&self) -> &[SentRequest] {
        let sent = self.shared.value(keys::SENT_REQUESTS);
        sent.map_or(&[], Vec::as_slice)
    }

    /// The method as plugins left it.
    pub fn method(&self) -> &str {
        self.shared
            .edited_method()
            .unwrap_or_else(|| self.request.method())
    }

    /// The query as plugins left it, without the question mark and without [hidden](Shared::hide) values that they
    /// added.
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
