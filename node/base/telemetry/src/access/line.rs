//! The values of one line of the access log of requests.

use super::target;
use std::borrow::Cow;
use std::net::SocketAddr;
use troop_stdx::ClientAddr;

/// Values of one line, borrowed from the exchange.
#[derive(Clone, Copy)]
pub struct AccessLine<'a> {
    pub remote: ClientAddr,
    /// Name of the consumer, if one was identified.
    pub user: Option<&'a str>,
    /// When the request came in, in milliseconds since 1970.
    pub at_ms: u64,
    /// The request method. It is an HTTP token, so it needs no escaping.
    pub method: &'a str,
    /// The request target, as the client sent it.
    pub target: &'a [u8],
    /// Names of arguments and headers whose values are secrets.
    pub hidden: &'a [String],
    /// The HTTP version, such as `HTTP/1.1`.
    pub version: &'a str,
    /// The scheme of the request, `http` or `https`.
    pub scheme: &'a str,
    /// The `Host` header or the authority; empty if there is none.
    pub host: &'a [u8],
    /// Port of the listener; 0 for a unix socket.
    pub port: u16,
    /// Looks up a header of the request by its name in lower case.
    pub header: &'a dyn Fn(&str) -> Option<&'a [u8]>,
    pub status: u16,
    /// Bytes of the response body that were sent.
    pub body_bytes: u64,
    pub request_body_bytes: u64,
    pub request_id: &'a [u8],
    /// The time from receiving the request headers to sending the last byte of the response, in milliseconds.
    pub request_ms: u32,
    /// The time from sending the request upstream to receiving the response headers, in milliseconds.
    pub upstream_ms: Option<u32>,
    /// Time spent in the gateway itself, in milliseconds.
    pub proxy_ms: Option<u32>,
    /// Upstream address of the last attempt.
    pub upstream: Option<SocketAddr>,
    /// Status of the upstream's response.
    pub upstream_status: Option<u16>,
    /// The name of the matched route, or its id if it has no name.
    pub route: Option<&'a str>,
    /// The name of the service, or its id if it has no name.
    pub service: Option<&'a str>,
    pub trace_id: Option<&'a str>,
    pub country: Option<&'a str>,
    /// The cause of an error response or of a response that the gateway generated. Traffic reports use the same values.
    pub cause: Option<&'a str>,
    /// The plugin that generated the response. `reason` says why it rejected the request.
    pub plugin: Option<&'a str>,
    pub reason: Option<&'a str>,
    /// How the exchange ended: `complete`, `client_left`, or the cause of a late error.
    pub outcome: &'a str,
}

impl<'a> AccessLine<'a> {
    /// Returns the value of a request header for logging, or `None` if the header is missing or secret.
    pub(super) fn shown_header(&self, name: &str) -> Option<Cow<'a, [u8]>> {
        let secret = self
            .hidden
            .iter()
            .any(|hidden_name| hidden_name.eq_ignore_ascii_case(name));
        let value = (self.header)(name).filter(|_| !secret)?;
        Some(match target::holds_url(name) {
            true => target::shown(value, self.hidden),
            false => Cow::Borrowed(value),
        })
    }
}
