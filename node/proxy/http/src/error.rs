//! The proxy's errors, and their conversion to responses.
//!
//! Errors of routing and plugins are JSON unless the client prefers another type. Transport errors are plain text
//! unless `Accept` or `Content-Type` suggests another type. Kong: the first kind comes from Lua and the second from
//! nginx's error pages. Clients tell them apart by their format, so both styles are kept.

use crate::error_pages::ErrorPages;
use bytes::Bytes;
use http::{HeaderName, HeaderValue, StatusCode, header};
use std::borrow::Cow;
use troop_settings::ErrorType;
use troop_traffic::Cause;
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProxyError {
    BadRequest,
    /// The request can be read in two ways, of which one would get past a protection.
    Ambiguous(Ambiguity),
    /// The client did not complete its request in time.
    RequestTimeout,
    /// The method is `CONNECT` or `TRACE`, which the gateway does not proxy.
    MethodNotAllowed,
    BodyTooLarge,
    /// A body of unknown length exceeded a plugin's size limit. Kong: the response is the same as from
    /// `request-size-limiting`.
    SizeLimit {
        expects_continue: bool,
    },
    /// The gateway could not read a buffered body from its disk.
    BodyLost,
    HeadTooLarge,
    TargetTooLong,
    UnknownVersion,
    /// The client's address or consumer is blocked. The value is the id of the block.
    Blocked(Uuid),
    NoRoute,
    /// The request needs a new connection, for example because its route matches only if the SNI equals the request's
    /// host.
    Misdirected,
    /// The route has no service, and no plugin responded.
    NoService,
    /// The entry that was picked from the route's `backends` has no service. The value is the status to respond with.
    NoBackendService(u16),
    /// The route requires TLS: 426.
    UseHttps,
    /// The gRPC route requires HTTP/2.
    UseHttp2,
    /// The route accepts only gRPC.
    NotGrpc,
    /// The gRPC route requires TLS.
    PlainGrpc,
    /// A redirect with its status and location, because the route requires TLS or has a `redirect` filter.
    Redirect(StatusCode, String),
    /// The service's host has no address.
    NameResolution,
    /// The host could not be resolved because no name server responded.
    NameServer {
        host: String,
        /// The resolver's error message.
        reason: String,
    },
    /// The upstream has no available target.
    NoBackend,
    /// The request was refused to protect the node or a service from overload.
    Refused(Refusal),
    /// The upstream refused or broke the connection, or its response was invalid.
    UpstreamFailed,
    UpstreamTimeout,
    /// A plugin failed. The reason is only for operators, and the client gets a generic message.
    PluginFailed {
        plugin: &'static str,
        reason: String,
    },
    /// The client certificate for the service cannot be used on this node.
    NoClientCertificate,
}

/// What makes a request ambiguous. The text is for operators, and names what to set if such requests are legitimate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Ambiguity {
    #[error(
        "a server may find the segment `..` in its path; set the route's `allow_ambiguous_paths` if \
         the service reads paths literally"
    )]
    ParentSegment,
    #[error(
        "a server may take its path for that of a route with more protection; set the route's \
         `allow_ambiguous_paths` if the service reads paths literally"
    )]
    ProtectedPath,
    #[error(
        "X-Real-IP and X-Forwarded-For name different clients; set `real_ip_header` to the header \
         that your load balancer writes"
    )]
    ClientAddress,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    Overloaded,
    ConnectionsShort,
    MemoryShort,
    /// A plugin of the route is so slow that the request could not be run in time.
    RouteShed,
    /// The service has reached `max_concurrent_requests`, and the request could not wait for a free slot.
    ServiceLimit,
}

impl Refusal {
    pub const ALL: [Refusal; 5] = [
        Refusal::Overloaded,
        Refusal::ConnectionsShort,
        Refusal::MemoryShort,
        Refusal::RouteShed,
        Refusal::ServiceLimit,
    ];

    pub fn cause(self) -> Cause {
        match self {
            Refusal::Overloaded => Cause::Overloaded,
            Refusal::ConnectionsShort => Cause::ConnectionsShort,
            Refusal::MemoryShort => Cause::MemoryShort,
            Refusal::RouteShed => Cause::RouteShed,
            Refusal::ServiceLimit => Cause::ServiceLimit,
        }
    }
}

/// The `Retry-After` value, in seconds, for refused requests. A worker measures its load ten times per second, so one
/// second is enough. Most clients add a random delay, so they do not all return at once.
const RETRY_AFTER: HeaderValue = HeaderValue::from_static("1");

/// Whether Kong would generate the error in Lua or in nginx, which determines its default format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ErrorStyle {
    Kong,
    Nginx,
}

/// Request headers that select the format of an error.
#[derive(Clone, Copy, Debug, Default)]
pub struct AcceptedFormat<'a> {
    pub accept: Option<&'a [u8]>,
    pub content_type: Option<&'a [u8]>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ErrorResponse {
    pub status: StatusCode,
    pub headers: Vec<(HeaderName, HeaderValue)>,
    pub body: Bytes,
}

impl From<Ambiguity> for ProxyError {
    fn from(ambiguity: Ambiguity) -> Self {
        ProxyError::Ambiguous(ambiguity)
    }
}

impl ProxyError {
    pub fn response(
        &self,
        accepted: AcceptedFormat<'_>,
        pages: &ErrorPages,
        request_id: &str,
    ) -> ErrorResponse {
        if let ProxyError::Redirect(status, location) = self {
            return redirect(*status, location);
        }
        let (status, style, message) = self.describe();
        let kind = match style {
            ErrorStyle::Kong => accepted.accept.map_or(ErrorType::Json, preferred),
            ErrorStyle::Nginx => accepted
                .accept
                .or(accepted.content_type)
                .map_or(pages.default_type, preferred),
        };
        let mut response = render(status, kind, &message, pages, request_id);
        response.headers.extend(self.upgrade_headers());
        if let ProxyError::PlainGrpc = self {
            // Kong: gRPC status 1 (cancelled) with HTTP status 200.
            response
                .headers
                .push((GRPC_STATUS, HeaderValue::from_static("1")));
        }
        if let ProxyError::Refused(_) = self {
            response.headers.push((header::RETRY_AFTER, RETRY_AFTER));
        }
        response
    }

    pub fn status(&self) -> StatusCode {
        self.describe().0
    }

    pub fn message(&self) -> Cow<'static, str> {
        self.describe().2
    }

    fn describe(&self) -> (StatusCode, ErrorStyle, Cow<'static, str>) {
        use ErrorStyle::{Kong, Nginx};
        let (status, style, message) = match self {
            ProxyError::BadRequest | ProxyError::Ambiguous(_) => (400, Nginx, "Bad request"),
            ProxyError::MethodNotAllowed => (405, Nginx, "Method not allowed"),
            ProxyError::RequestTimeout => (408, Nginx, "Request timeout"),
            ProxyError::BodyTooLarge => (413, Nginx, "Payload too large"),
            ProxyError::SizeLimit { expects_continue } => (
                if *expects_continue { 417 } else { 413 },
                Kong,
                "Request size limit exceeded",
            ),
            ProxyError::TargetTooLong => (414, Nginx, "URI too long"),
            // Kong: the status is 400, because nginx has no 431.
            ProxyError::HeadTooLarge => (400, Nginx, "Request header or cookie too large"),
            ProxyError::UnknownVersion => (505, Nginx, "HTTP version not supported"),
            ProxyError::Blocked(_) => (403, Kong, "Forbidden"),
            ProxyError::NoRoute => (404, Kong, "no Route matched with those values"),
            ProxyError::Misdirected => (421, Kong, "Misdirected request"),
            ProxyError::NoService => (503, Kong, "no Service found with those values"),
            ProxyError::NoBackendService(status) => (*status, Kong, "no Service found with those values"),
            ProxyError::UseHttps => (426, Kong, "Please use HTTPS protocol"),
            ProxyError::UseHttp2 => (426, Kong, "Please use HTTP2 protocol"),
            ProxyError::NotGrpc => (415, Kong, "Non-gRPC request matched gRPC route"),
            ProxyError::PlainGrpc => (200, Kong, "gRPC request matched gRPCs route"),
            ProxyError::Redirect(status, _) => (status.as_u16(), Kong, ""),
            ProxyError::NameResolution => (503, Kong, "name resolution failed"),
            ProxyError::NoBackend => (503, Kong, "failure to get a peer from the ring-balancer"),
            ProxyError::Refused(Refusal::ServiceLimit) => (503, Nginx, "The service has too many requests"),
            ProxyError::Refused(_) => (503, Nginx, "The gateway is overloaded"),
            ProxyError::PluginFailed { .. } | ProxyError::NoClientCertificate => {
                (500, Kong, "An unexpected error occurred")
            }
            ProxyError::BodyLost => (500, Nginx, "An unexpected error occurred"),
            ProxyError::UpstreamFailed => (
                502,
                Nginx,
                "An invalid response was received from the upstream server",
            ),
            ProxyError::UpstreamTimeout => (504, Nginx, "The upstream server is timing out"),
            ProxyError::NameServer { host, reason } => {
                let text = format!("failed the initial dns/balancer resolve for '{host}' with: {reason}");
                return (StatusCode::INTERNAL_SERVER_ERROR, Kong, text.into());
            }
        };
        (code(status), style, message.into())
    }

    fn upgrade_headers(&self) -> Vec<(HeaderName, HeaderValue)> {
        let to = match self {
            ProxyError::UseHttps => "TLS/1.2, HTTP/1.1",
            ProxyError::UseHttp2 => "HTTP/2",
            _ => return Vec::new(),
        };
        vec![
            (header::CONNECTION, HeaderValue::from_static("Upgrade")),
            (header::UPGRADE, HeaderValue::from_static(to)),
        ]
    }

    /// Whether the connection must be closed after this error, because the next request on it could be misparsed.
    pub fn ends_connection(&self) -> bool {
        matches!(
            self,
            ProxyError::BadRequest
                | ProxyError::RequestTimeout
                | ProxyError::MethodNotAllowed
                | ProxyError::BodyTooLarge
                | ProxyError::SizeLimit { .. }
                | ProxyError::HeadTooLarge
                | ProxyError::TargetTooLong
                | ProxyError::UnknownVersion
        )
    }
}

/// Renders a plugin's error message in the format that the client accepts.
pub fn plugin_error(
    status: StatusCode,
    message: &str,
    accepted: AcceptedFormat<'_>,
    pages: &ErrorPages,
    request_id: &str,
) -> ErrorResponse {
    let kind = accepted.accept.map_or(ErrorType::Json, preferred);
    render(status, kind, message, pages, request_id)
}

/// Returns the error page for a plugin's response that has no body, or `None` if its status has no page. Kong: nginx
/// sends an error page for these statuses.
pub fn error_page_for(
    status: StatusCode,
    accepted: AcceptedFormat<'_>,
    pages: &ErrorPages,
    request_id: &str,
) -> Option<ErrorResponse> {
    let message = match status.as_u16() {
        400 => "Bad request",
        404 => "Not found",
        405 => "Method not allowed",
        408 => "Request timeout",
        411 => "Length required",
        412 => "Precondition failed",
        413 => "Payload too large",
        414 => "URI too long",
        417 => "Expectation failed",
        500 => "An unexpected error occurred",
        502 => "An invalid response was received from the upstream server",
        503 => "The upstream server is currently unavailable",
        504 => "The upstream server is timing out",
        _ => return None,
    };
    let kind = accepted
        .accept
        .or(accepted.content_type)
        .map_or(pages.default_type, preferred);
    Some(render(status, kind, message, pages, request_id))
}

fn code(status: u16) -> StatusCode {
    StatusCode::from_u16(status).expect("invariant: the table holds valid statuses")
}

fn render(status: StatusCode, kind: ErrorType, message: &str, pages: &ErrorPages, id: &str) -> ErrorResponse {
    let (content_type, body) = pages.page(kind, message, id);
    ErrorResponse {
        status,
        headers: vec![(header::CONTENT_TYPE, HeaderValue::from_static(content_type))],
        body: body.into(),
    }
}

/// Builds a redirect response. Kong: the body is nginx's built-in page, and only for 307 and 308 does its
/// `Content-Type` include a charset.
fn redirect(status: StatusCode, location: &str) -> ErrorResponse {
    let reason = status.canonical_reason().unwrap_or_default();
    let code = status.as_u16();
    let content_type = if code < 307 {
        "text/html"
    } else {
        "text/html; charset=UTF-8"
    };
    let body = format!(
        "<html>\r\n<head><title>{code} {reason}</title></head>\r\n<body>\r\n<center><h1>{code} {reason}</h1></center>\r\n\
         </body>\r\n</html>\r\n"
    );
    let mut headers = vec![(header::CONTENT_TYPE, HeaderValue::from_static(content_type))];
    if let Ok(location) = troop_stdx::header_value(location) {
        headers.push((header::LOCATION, location));
    }
    ErrorResponse {
        status,
        headers,
        body: body.into(),
    }
}

/// Chooses the error format from a list of media types. Kong: the type with the highest `q` wins, or the first among
/// equals, and an unknown type means JSON.
fn preferred(list: &[u8]) -> ErrorType {
    let list = String::from_utf8_lossy(list);
    let mut best = (0.0, ErrorType::Json);
    for entry in list.split(',') {
        let mut parts = entry.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default();
        let weight = parts
            .find_map(|p| p.strip_prefix("q="))
            .and_then(|q| q.parse().ok());
        let weight: f32 = weight.unwrap_or(1.0);
        if weight > best.0 {
            best = (weight, error_type(name));
        }
    }
    best.1
}

fn error_type(name: &str) -> ErrorType {
    match name {
        "text/html" | "application/xhtml+xml" => ErrorType::Html,
        "text/plain" | "text/*" => ErrorType::Plain,
        "application/xml" | "text/xml" => ErrorType::Xml,
        _ => ErrorType::Json,
    }
}

pub(crate) const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "0123456789abcdef0123456789abcdef";

    fn check(
        error: &ProxyError,
        accept: Option<&str>,
        content_type: Option<&str>,
        status: u16,
        expected: &str,
    ) {
        let accepted = AcceptedFormat {
            accept: accept.map(str::as_bytes),
            content_type: content_type.map(str::as_bytes),
        };
        let response = error.response(accepted, &ErrorPages::default(), ID);
        assert_eq!(response.status, status);
        assert_eq!(
            response.headers[0].1, expected,
            "{error:?} {accept:?} {content_type:?}"
        );
    }

    const JSON: &str = "application/json; charset=utf-8";

    const PLAIN: &str = "text/plain; charset=utf-8";

    const HTML: &str = "text/html; charset=utf-8";

    const XML: &str = "application/xml; charset=utf-8";

    #[test]
    fn kong_errors_are_json_unless_the_client_prefers_another_type() {
        for (accept, expected) in [
            (None, JSON),
            (Some("application/json"), JSON),
            (Some("text/html"), HTML),
            (Some("text/plain"), PLAIN),
            (Some("application/xml"), XML),
            (Some("*/*"), JSON),
            (Some("text/*"), PLAIN),
            (Some("application/*"), JSON),
            (Some("image/png"), JSON),
            (Some("text/html,application/json;q=0.9"), HTML),
            (Some("application/json;q=0.1, text/plain"), PLAIN),
            (Some("text/html;q=0"), JSON),
        ] {
            check(&ProxyError::NoRoute, accept, None, 404, expected);
        }
        check(&ProxyError::NoRoute, None, Some("text/html"), 404, JSON);
    }

    #[test]
    fn nginx_errors_are_plain_text_unless_the_request_suggests_another_type() {
        check(&ProxyError::UpstreamFailed, None, None, 502, PLAIN);
        check(
            &ProxyError::UpstreamFailed,
            None,
            Some("application/json"),
            502,
            JSON,
        );
        check(
            &ProxyError::UpstreamFailed,
            Some("text/html"),
            Some("application/json"),
            502,
            HTML,
        );
        check(&ProxyError::BadRequest, None, None, 400, PLAIN);
    }

    #[test]
    fn an_empty_plugin_response_gets_nginxs_error_page() {
        let page = |status| {
            error_page_for(
                code(status),
                AcceptedFormat::default(),
                &ErrorPages::default(),
                ID,
            )
        };
        let response = page(400).expect("a page");
        assert_eq!(response.headers[0].1, PLAIN);
        assert_eq!(response.body, format!("Bad request\nrequest_id: {ID}\n"));
        for status in [200, 204, 301, 403, 418, 429] {
            assert_eq!(page(status), None, "{status}");
        }
    }

    #[test]
    fn error_bodies_are_those_of_kong() {
        let body = |error: &ProxyError, accept: &str| {
            let accepted = AcceptedFormat {
                accept: Some(accept.as_bytes()),
                content_type: None,
            };
            let response = error.response(accepted, &ErrorPages::default(), ID);
            String::from_utf8(response.body.to_vec()).expect("text")
        };
        let message = "no Route matched with those values";
        assert_eq!(
            body(&ProxyError::NoRoute, "application/json"),
            format!("{{\n  \"message\":\"{message}\",\n  \"request_id\":\"{ID}\"\n}}")
        );
        assert_eq!(
            body(&ProxyError::NoRoute, "text/plain"),
            format!("{message}\nrequest_id: {ID}\n")
        );
        assert!(body(&ProxyError::NoRoute, "text/html").contains(&format!("<p>{message}.</p>")));
        assert!(
            body(&ProxyError::NoRoute, "application/xml").contains(&format!("<requestid>{ID}</requestid>"))
        );
    }

    #[test]
    fn a_redirect_has_a_location_and_a_page() {
        let to = |status| ProxyError::Redirect(code(status), "https://a.test/x?y".into());
        for (status, kind) in [
            (301, "text/html"),
            (302, "text/html"),
            (307, "text/html; charset=UTF-8"),
        ] {
            let response = to(status).response(AcceptedFormat::default(), &ErrorPages::default(), ID);
            assert_eq!(
                (response.status.as_u16(), &response.headers[0].1),
                (status, &HeaderValue::from_static(kind))
            );
            assert_eq!(response.headers[1].1, "https://a.test/x?y");
            assert!(
                response
                    .body
                    .starts_with(format!("<html>\r\n<head><title>{status} ").as_bytes())
            );
        }
    }

    #[test]
    fn a_426_names_the_protocols_to_upgrade_to() {
        let response = ProxyError::UseHttps.response(AcceptedFormat::default(), &ErrorPages::default(), ID);
        assert_eq!(response.status, 426);
        assert!(
            response
                .headers
                .contains(&(header::UPGRADE, HeaderValue::from_static("TLS/1.2, HTTP/1.1")))
        );
    }
}
