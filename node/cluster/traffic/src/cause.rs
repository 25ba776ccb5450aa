//! The cause of an error response, of a response that troop generates itself, or of an exchange that ends badly: which
//! component decided, and why. Traffic reports, `tail`, traces and the access log all use this one value.

use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use troop_api_types::traffic::{ErrorSource, TrafficError};
use troop_reason::Reason;
use uuid::Uuid;

/// The length limit of an error's detail. It fits a sentence with an address, and is needed because plugins may return
/// text of any length.
const DETAIL_MAX_CHARS: usize = 240;

macro_rules! causes {
    ($(
        $(#[doc = $meaning:literal])+
        $variant:ident = $word:literal: $source:ident, $of_target:literal, $text:literal,
    )+) => {
        /// Why a request failed, or why troop responded itself. The manual lists the variants with their doc comments.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Cause {
            $(#[serde(rename = $word)] $variant,)+
            /// Errors beyond the number of kinds that a row tracks separately, or a cause that only a later release
            /// knows.
            #[serde(rename = "other", other)]
            Other,
        }

        impl Cause {
            pub const ALL: &[Cause] = &[$(Cause::$variant,)+ Cause::Other];

            /// Returns the explanation for the manual, in Markdown.
            pub fn meaning(self) -> &'static str {
                match self {
                    $(Cause::$variant => concat!($($meaning),+),)+
                    Cause::Other => {
                        "The report already lists many kinds of errors for this service, route or target. The status is 400 for any further 4xx, and 500 for any further 5xx."
                    }
                }
            }

            /// The word, the source, whether the text needs a target as its subject, and the text.
            fn row(self) -> (&'static str, ErrorSource, bool, &'static str) {
                match self {
                    $(Cause::$variant => ($word, ErrorSource::$source, $of_target, $text),)+
                    Cause::Other => ("other", ErrorSource::Other, false, "various causes"),
                }
            }
        }
    };
}

causes! {
    /// No route matches.
    NoRoute = "no_route": Client, false, "no route matches",
    /// The request is malformed, or its method or version is not supported.
    BadRequest = "bad_request": Client, false, "the request is malformed",
    /// A service might take the request's [path](router.md#ambiguous-paths) for another one, or a trusted proxy's headers name two
    /// [client addresses](../operate/load-balancer.md#client-addresses). `message` says what to set.
    Ambiguous = "ambiguous": Client, false, "the request is ambiguous",
    /// The request's URL, headers or body exceed a size limit.
    TooLarge = "too_large": Client, false, "the request is too large",
    /// The client sent its request too slowly.
    ClientTimeout = "client_timeout": Client, false, "the client sends its request too slowly",
    /// The route requires TLS, HTTP/2 or gRPC, which the client did not use.
    WrongProtocol = "wrong_protocol": Client, false, "the route needs another protocol",
    /// The client disconnected before the response, which counts as status 499.
    ClientClosed = "client_closed": Client, false, "the client left before the response",
    /// The client disconnected after it had waited at least 200 ms for the target, or at the deadline of its gRPC call.
    /// This is a [late error](#late-errors), beside the 499.
    ClientGaveUp = "client_gave_up": Upstream, true, "does not respond before its clients give up",
    /// A plugin sent the response itself, or changed the status of the response.
    PluginResponse = "plugin_response": Plugin, false, "responds",
    /// A plugin failed, or a server that the plugin calls failed. `message` has the error of one affected request.
    PluginFailed = "plugin_failed": Plugin, false, "fails",
    /// The target itself sent the error response.
    UpstreamStatus = "upstream_status": Upstream, true, "responds with this status",
    /// Nothing listens at the target's address.
    ConnectionRefused = "connection_refused": Upstream, true, "refuses connections",
    /// Connecting to the target failed, for example with "no route to host".
    Unreachable = "unreachable": Upstream, true, "cannot be reached",
    /// The target did not accept the connection within the service's `connect_timeout`.
    ConnectTimeout = "connect_timeout": Upstream, true, "does not accept connections in time",
    /// The TLS handshake with the target failed, or troop did not accept the target's certificate.
    TlsFailed = "tls_failed": Upstream, true, "fails the TLS handshake",
    /// The target closed the connection before it had sent a complete response.
    ConnectionClosed = "connection_closed": Upstream, true, "closes connections without a whole response",
    /// The response is not valid HTTP.
    InvalidResponse = "invalid_response": Upstream, true, "sends invalid responses",
    /// The target exceeded the service's `write_timeout` or `read_timeout`.
    ResponseTimeout = "response_timeout": Upstream, true, "does not respond in time",
    /// The target broke off a response that had begun, ended a WebSocket without a close frame, or reset a TCP session.
    ResponseBroken = "response_broken": Upstream, true, "breaks off its responses",
    /// The target was silent for the service's `read_timeout` in the middle of a response, or a timeout of the route ended
    /// that response.
    BodyTimeout = "body_timeout": Upstream, true, "does not finish its responses in time",
    /// A gRPC call ended with a status that blames the server: 2, 4, 12, 13, 14 or 15.
    GrpcStatus = "grpc_status": Upstream, true, "fails gRPC calls",
    /// The host of the service cannot be resolved.
    NoAddress = "no_address": Upstream, false, "the host of the service cannot be resolved",
    /// The upstream has no healthy target.
    NoTarget = "no_target": Upstream, false, "the upstream has no healthy target",
    /// The client's address or its consumer is [blocked](../operate/incidents.md#blocks).
    Blocked = "blocked": Troop, false, "the caller is blocked",
    /// The route redirects the request, to HTTPS or by its filter `redirect`.
    Redirect = "redirect": Troop, false, "the route redirects the request",
    /// The route's filter `cors` answers a preflight request.
    Preflight = "preflight": Troop, false, "the route answers a CORS preflight",
    /// Troop has nowhere to forward the request, because the route names no service. On a route that splits traffic,
    /// the request fell to a backend without a service.
    NoService = "no_service": Troop, false, "the route has no service",
    /// The node [sheds load](limits.md#overload).
    Overloaded = "overloaded": Troop, false, "the node is overloaded",
    /// The node is running out of connections, and the request's service already holds [too many of
    /// them](limits.md#shares).
    ConnectionsShort = "connections_short": Troop, false, "the node is short of connections",
    /// The node is running out of memory, so it refuses requests to services that already use [much of that
    /// memory](limits.md#memory-for-bodies).
    MemoryShort = "memory_short": Troop, false, "the node is short of memory",
    /// The request was refused because a plugin on its route uses too much processor time.
    RouteShed = "route_shed": Troop, false, "a plugin of the route takes too much time",
    /// The service has reached `max_concurrent_requests`, and its queue of waiting requests was full or the request
    /// waited too long.
    ServiceLimit = "service_limit": Troop, false, "the service has as many requests as it allows",
    /// The request failed and was not retried. Most attempts at the service fail, so troop [limits its
    /// retries](balancing.md#retry-budget).
    RetryBudget = "retry_budget": Troop, false, "attempts fail, and the service has too many retries",
    /// Neither side of a WebSocket or a TCP session sent anything for the service's `read_timeout`.
    IdleTimeout = "idle_timeout": Troop, false, "a WebSocket or a session was idle for too long",
    /// troop ended an exchange because the node stopped, or because [its service was
    /// deleted](http.md#streams-that-lose-their-permission).
    Cut = "cut": Troop, false, "a stop or the deletion of the service ended the exchange",
    /// troop ended a stream because its caller was blocked, or its credential or consumer was deleted.
    Revoked = "revoked": Troop, false, "the caller has lost its permission",
    /// The client read its response [too slowly](limits.md#requests).
    SlowClient = "slow_client": Client, false, "the client reads its response too slowly",
    /// A buffered body cannot be read from disk.
    BodyLost = "body_lost": Troop, false, "a buffered body cannot be read from disk",
    /// The node cannot use the TLS client certificate that it should present to the service.
    NoClientCertificate = "no_client_certificate": Troop, false, "the client certificate for the service cannot be used",
}

impl Cause {
    pub fn as_str(self) -> &'static str {
        self.row().0
    }

    pub fn source(self) -> ErrorSource {
        self.row().1
    }

    pub(crate) fn text(self) -> &'static str {
        match self {
            Cause::PluginResponse => "a plugin responds",
            _ => self.row().3,
        }
    }
}

/// The plugin that caused a response.
#[derive(Clone, Copy, Debug)]
pub struct Decider {
    pub plugin: &'static str,
    /// The id of the plugin instance. `None` if no instance has that plugin's name, as when a caller's consumer groups
    /// cannot be read.
    pub instance: Option<Uuid>,
}

/// The cause of one response, or of errors that are counted together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorKind {
    pub status: u16,
    pub cause: Cause,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
    /// See [`TrafficError::entity`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entity: Option<Uuid>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    plugin: Option<Cow<'static, str>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    detail: Option<Cow<'static, str>>,
}

impl ErrorKind {
    pub fn new(status: u16, cause: Cause) -> Self {
        ErrorKind {
            status,
            cause,
            reason: None,
            entity: None,
            plugin: None,
            detail: None,
        }
    }

    /// Describes a response that a plugin generated. `message` must be a constant, so that it contains no request data
    /// and has few distinct values.
    pub fn plugin_response(status: u16, by: Decider, message: Option<&'static str>) -> Self {
        ErrorKind {
            entity: by.instance,
            plugin: Some(by.plugin.into()),
            detail: message.map(Cow::Borrowed),
            ..ErrorKind::new(status, Cause::PluginResponse)
        }
    }

    pub fn plugin_refusal(status: u16, by: Decider, reason: Reason, detail: Option<&str>) -> Self {
        let kind = ErrorKind {
            reason: Some(reason),
            ..ErrorKind::plugin_response(status, by, None)
        };
        match detail {
            Some(detail) => kind.because(detail),
            None => kind,
        }
    }

    pub fn plugin_failed(status: u16, by: Decider, error: &str) -> Self {
        ErrorKind {
            cause: Cause::PluginFailed,
            ..ErrorKind::plugin_response(status, by, None).because(error)
        }
    }

    pub fn plugin(&self) -> Option<&str> {
        self.plugin.as_deref()
    }

    /// Adds the first line of `reason` as the detail. Every role can read it, so the credentials of URLs are masked.
    pub fn because(mut self, reason: &str) -> Self {
        let line = troop_stdx::with_masked_urls(reason.lines().next().unwrap_or_default());
        self.detail = Some(line.chars().take(DETAIL_MAX_CHARS).collect::<String>().into());
        self
    }

    /// Whether troop or a plugin has decided against the request, as opposed to having failed.
    pub fn is_refusal(&self) -> bool {
        let is_gateway_decision = !matches!(
            self.cause,
            Cause::UpstreamStatus | Cause::ClientClosed | Cause::PluginFailed
        );
        self.reason.is_some() || (is_gateway_decision && (400..500).contains(&self.status))
    }

    pub fn is_server_error(&self) -> bool {
        self.status >= 500
    }

    /// Whether two errors are counted as the same kind. Details are ignored, because they may all differ, and the first
    /// detail stands for the rest. The exception is a plugin's response without a reason, which is distinguished by its
    /// message.
    pub(crate) fn counts_with(&self, other: &ErrorKind) -> bool {
        (self.status, self.cause, self.reason, &self.plugin)
            == (other.status, other.cause, other.reason, &other.plugin)
            && (self.cause != Cause::PluginResponse || self.reason.is_some() || self.detail == other.detail)
    }

    pub(crate) fn is_about_target(&self) -> bool {
        self.cause.row().2
    }

    /// Describes the error in a sentence. If the error is about a target, `target` is the subject of that sentence.
    pub fn message(&self, target: &str) -> String {
        if let Some((plugin, reason)) = self.plugin().zip(self.reason) {
            let detail = self.detail.as_ref().map(|detail| format!(" ({detail})"));
            return format!(
                "the plugin {plugin} refuses: {}{}",
                reason.text(),
                detail.unwrap_or_default()
            );
        }
        let text = self.cause.row().3;
        match (&self.plugin, &self.detail) {
            (Some(plugin), Some(detail)) => format!("the plugin {plugin} {text}: {detail}"),
            (Some(plugin), None) => format!("the plugin {plugin} {text}"),
            (None, Some(detail)) if self.cause == Cause::PluginFailed => detail.to_string(),
            (None, Some(detail)) if self.is_about_target() => format!("{target} {text}: {detail}"),
            (None, Some(detail)) => format!("{text}: {detail}"),
            (None, _) if self.is_about_target() => format!("{target} {text}"),
            (None, _) => text.to_owned(),
        }
    }

    pub fn shown(&self, count: u64) -> TrafficError {
        TrafficError {
            status: self.status,
            source: self.cause.row().1,
            cause: self.cause.as_str().to_owned(),
            plugin: self.plugin.as_deref().map(str::to_owned),
            reason: self.reason,
            entity: self.entity,
            message: self.message("the target"),
            count,
        }
    }

    /// Returns the total length of the texts. Constant texts count too, because they take this much space in a message
    /// to another node.
    pub(crate) fn text_bytes(&self) -> usize {
        let texts = [&self.plugin, &self.detail].into_iter().flatten();
        texts.map(|text| text.len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_of_a_later_release_is_counted_as_other() {
        let kind: ErrorKind = serde_json::from_str(r#"{"status":502,"cause":"new","more":1}"#).unwrap();
        assert_eq!(kind, ErrorKind::new(502, Cause::Other));
    }

    #[test]
    fn of_the_reason_of_a_plugin_the_start_of_the_first_line_is_kept() {
        let by = Decider {
            plugin: "p",
            instance: None,
        };
        let message = |reason: &str| ErrorKind::plugin_failed(500, by, reason).message("");
        assert_eq!(message("boom\nstack traceback:"), "the plugin p fails: boom");
        assert!(message(&"ä".repeat(9_000)).chars().count() < 2 * DETAIL_MAX_CHARS);
    }
}
