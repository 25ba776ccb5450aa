//! The HTTP client of the CLI. It uses one connection per request and follows no redirects. One deadline covers the
//! whole exchange, so a node that accepts the connection but never responds cannot block a script.

use std::error::Error as _;
use std::io::{self, ErrorKind};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::header;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use thiserror::Error;
use tokio::runtime::Runtime;
use troop_api_types::{COMMAND_USER_AGENT, FEATURE_LEVEL_HEADER};
use troop_client::{HttpConnection, Protocol, SpeaksTls};
use troop_settings::Secret;
use troop_store::feature_level::KNOWN_LEVEL;

use crate::connect::{AdminAddress, TlsArgs, open_stream, runtime, until};

/// The characters that must be percent-encoded in an HTTP request target.
const NOT_IN_TARGET: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`');

/// The maximum size of a response. It is only a sanity limit, large enough for all entities of a cluster that has a
/// million of them.
pub(crate) const RESPONSE_MAX_BYTES: usize = 512 << 20;

#[derive(Debug, PartialEq)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) body: Vec<u8>,
    pub(crate) warnings: Vec<String>,
    /// The value of the `ETag` header, which is the revision of the entity's last change.
    pub(crate) etag: Option<u64>,
    /// If the write started a guarded change (one that may be rolled back automatically) or a staged roll-out, the
    /// revision that identifies it.
    pub(crate) guard: Option<u64>,
    /// Whether the node has named its feature level, as all releases after 0.6.0 do.
    pub(crate) names_level: bool,
}

#[derive(Debug, Error)]
pub(crate) enum NoResponse {
    #[error(transparent)]
    Connection(#[from] io::Error),
    /// A write request was sent but no complete response arrived, so the write may have been applied.
    #[error(transparent)]
    Lost(io::Error),
    /// The response is not valid HTTP.
    #[error("{0}")]
    Invalid(&'static str),
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Request<'a> {
    pub(crate) method: &'static str,
    pub(crate) path: &'a str,
    /// The request body, which is a JSON object or array.
    pub(crate) body: Option<&'a str>,
    /// The reason for a change, which the history records.
    pub(crate) comment: Option<&'a str>,
}

pub(crate) fn ask(
    address: &AdminAddress,
    tls_args: &TlsArgs,
    request: Request<'_>,
    timeout: Duration,
) -> Result<Response, NoResponse> {
    ask_for(address, tls_args, request, timeout, RESPONSE_MAX_BYTES)
}

/// Sends a request and reads the whole response, failing if its body exceeds `max_bytes`.
pub(crate) fn ask_for(
    address: &AdminAddress,
    tls_args: &TlsArgs,
    request: Request<'_>,
    timeout: Duration,
    max_bytes: usize,
) -> Result<Response, NoResponse> {
    let deadline = Instant::now() + timeout;
    let mut exchange = Exchange::begin(address, tls_args, request, deadline)?;
    exchange
        .whole(deadline, max_bytes)
        .map_err(|error| lost(error, request.changes()))
}

/// An HTTP exchange whose response headers have arrived, and whose body is still to be read.
pub(crate) struct Exchange {
    pub(crate) response: http::Response<Incoming>,
    runtime: Runtime,
    /// Whether reading the body has failed. This must be remembered, because hyper reports a normal end of body after
    /// an error.
    is_cut_off: bool,
}

impl Exchange {
    pub(crate) fn begin(
        address: &AdminAddress,
        tls_args: &TlsArgs,
        request: Request<'_>,
        deadline: Instant,
    ) -> Result<Self, NoResponse> {
        let mut message = encode(address, request, tls_args.token()?.as_ref()).map_err(io::Error::other)?;
        if tls_args.is_urgent {
            message.headers_mut().insert("x-troop-urgent", 1.into());
        }
        let runtime = runtime()?;
        let stream = until(&runtime, deadline, open_stream(address, tls_args))??;
        let opening = HttpConnection::open(stream, Protocol::Http1TitleCase);
        let mut connection = runtime.block_on(opening).map_err(no_head)?;
        let error = match until(&runtime, deadline, connection.send(message)) {
            Ok(Ok(response)) => {
                return Ok(Exchange {
                    response,
                    runtime,
                    is_cut_off: false,
                });
            }
            Ok(Err(error)) => no_head(error),
            Err(error) => error.into(),
        };
        Err(lost(error, request.changes() && connection.has_sent()))
    }

    /// Returns the next chunk of the response body, or `None` at its end.
    pub(crate) fn next_piece(&mut self, deadline: Instant) -> io::Result<Option<Bytes>> {
        while let Some(frame) = until(&self.runtime, deadline, self.response.body_mut().frame())? {
            self.is_cut_off |= frame.is_err();
            if let Some(piece) = frame.ok().and_then(|frame| frame.into_data().ok()) {
                return Ok(Some(piece));
            }
        }
        if self.is_cut_off {
            return Err(ended("the response was cut off"));
        }
        Ok(None)
    }

    pub(crate) fn whole(&mut self, deadline: Instant, max_bytes: usize) -> Result<Response, NoResponse> {
        self.is_chunked()?;
        let mut body = Vec::new();
        while let Some(piece) = self.next_piece(deadline)? {
            if body.len() + piece.len() > max_bytes {
                return Err(NoResponse::Invalid("the response is too long"));
            }
            body.extend_from_slice(&piece);
        }
        let status = self.response.status().as_u16();
        let warnings = self.response.headers().get_all("x-troop-warning").iter();
        let warnings = warnings.map(|line| String::from_utf8_lossy(line.as_bytes()).into_owned());
        let etag = self.response.headers().get("etag");
        let guard = self.response.headers().get("x-troop-guard");
        Ok(Response {
            status,
            body,
            guard: guard.and_then(|revision| revision.to_str().ok()?.parse().ok()),
            names_level: self.names_level(),
            warnings: warnings.collect(),
            etag: etag.and_then(|tag| tag.to_str().ok()?.trim_matches(['W', '/', '"']).parse().ok()),
        })
    }

    pub(crate) fn names_level(&self) -> bool {
        self.response.headers().contains_key(FEATURE_LEVEL_HEADER)
    }

    pub(crate) fn is_chunked(&self) -> Result<bool, NoResponse> {
        match self.response.headers().get(header::TRANSFER_ENCODING) {
            None => Ok(false),
            Some(coding) if coding.as_bytes().eq_ignore_ascii_case(b"chunked") => Ok(true),
            Some(_) => Err(NoResponse::Invalid("the response has an unknown transfer coding")),
        }
    }
}

impl Request<'_> {
    /// Returns whether the request is a write, which may have taken effect even if no response arrives.
    pub(crate) fn changes(&self) -> bool {
        self.method != "GET"
    }
}

fn encode(
    address: &AdminAddress,
    request: Request<'_>,
    token: Option<&Secret>,
) -> http::Result<http::Request<Full<Bytes>>> {
    let mut head = http::Request::builder()
        .method(request.method)
        .uri(utf8_percent_encode(request.path, NOT_IN_TARGET).to_string())
        .header(header::HOST, address.host())
        .header(header::CONNECTION, "close")
        .header(header::ACCEPT, "application/json")
        .header(header::USER_AGENT, COMMAND_USER_AGENT)
        .header(FEATURE_LEVEL_HEADER, KNOWN_LEVEL);
    if let Some(token) = token {
        head = head.header(header::AUTHORIZATION, format!("Bearer {}", token.expose()));
        // Kong Enterprise expects the token in this header.
        head = head.header("kong-admin-token", token.expose());
    }
    if request.body.is_some() {
        head = head.header(header::CONTENT_TYPE, "application/json");
    }
    if let Some(comment) = request.comment {
        // A header value cannot contain line breaks.
        let comment = comment.replace(char::is_control, " ");
        head = head.header("x-troop-comment", comment.as_bytes());
    }
    let body = request.body.unwrap_or_default();
    if request.changes() {
        head = head.header(header::CONTENT_LENGTH, body.len());
    }
    head.body(Full::new(Bytes::copy_from_slice(body.as_bytes())))
}

fn no_head(error: hyper::Error) -> NoResponse {
    if error.is_parse() {
        return NoResponse::Invalid("the response has no status line, or invalid headers");
    }
    let Some(cause) = error.source().and_then(|cause| cause.downcast_ref::<io::Error>()) else {
        return ended("the connection was closed").into();
    };
    let inner = cause.get_ref();
    if inner.is_some_and(|inner| inner.is::<SpeaksTls>()) {
        return NoResponse::Invalid("the port speaks TLS; write https:// before the address");
    }
    // hyper exposes the cause only by reference, so the error has to be rebuilt.
    NoResponse::Connection(
        match inner.and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            Some(tls) => io::Error::new(cause.kind(), tls.clone()),
            None => io::Error::new(cause.kind(), cause.to_string()),
        },
    )
}

/// Turns a connection error into `NoResponse::Lost` if `may_have_changed` is true, which means that a write request was
/// already sent.
fn lost(error: NoResponse, may_have_changed: bool) -> NoResponse {
    match error {
        NoResponse::Connection(error) if may_have_changed && !is_tls(&error) => NoResponse::Lost(error),
        error => error,
    }
}

/// Returns whether the error is a TLS handshake failure, in which case the node never saw the request.
fn is_tls(error: &io::Error) -> bool {
    troop_client::tls_error(error).is_some()
}

/// Builds the error for a connection that closed before the response was complete.
fn ended(text: &'static str) -> io::Error {
    io::Error::new(ErrorKind::UnexpectedEof, text)
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    use super::*;

    /// Sends `request` to a local server that replies with `response`. Returns the raw request that the server
    /// received, and the client's result.
    fn exchange(request: Request<'_>, response: &str) -> (String, Result<Response, NoResponse>) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        let address = AdminAddress::parse(&address).expect("an address");
        let tls_args = TlsArgs {
            admin_token: Some(Secret::new("t")),
            ..TlsArgs::default()
        };
        std::thread::scope(|scope| {
            let node = scope.spawn(|| {
                let (mut connection, _) = listener.accept().expect("a connection");
                let mut arrived = [0; 4096];
                let length = connection.read(&mut arrived).expect("a request");
                connection.write_all(response.as_bytes()).expect("sent");
                String::from_utf8_lossy(&arrived[..length]).into_owned()
            });
            let result = ask(&address, &tls_args, request, Duration::from_secs(20));
            (node.join().expect("no panic"), result)
        })
    }

    #[track_caller]
    fn check(received: &str, expected: Result<(u16, &str), &str>) {
        let request = Request {
            method: "GET",
            path: "/",
            body: None,
            comment: None,
        };
        let (_, parsed) = exchange(request, received);
        let parsed = parsed.map(|response| (response.status, String::from_utf8(response.body).unwrap()));
        match (parsed, expected) {
            (Ok((status, body)), Ok(expected)) => assert_eq!((status, body.as_str()), expected),
            (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{error}"),
            (parsed, expected) => panic!("{received:?}: {parsed:?}, expected {expected:?}"),
        }
    }

    #[test]
    fn bodies_end_by_length_by_chunks_or_with_the_connection() {
        check(
            "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}tail",
            Ok((200, "{}")),
        );
        check(
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n1;x\r\n \r\n0\r\n\r\n",
            Ok((200, "{} ")),
        );
        check("HTTP/1.0 503 No\r\n\r\nbusy", Ok((503, "busy")));
        check(
            "HTTP/1.1 204 No Content\r\ncontent-length: 0\r\n\r\n",
            Ok((204, "")),
        );
    }

    #[test]
    fn a_truncated_or_foreign_response_is_an_error() {
        check("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{}", Err("cut off"));
        check(
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n9\r\n{}",
            Err("cut off"),
        );
        check(
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nffffffffffffffff\r\n{}",
            Err("cut off"),
        );
        check(
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip\r\n\r\n{}",
            Err("transfer coding"),
        );
        check("SSH-2.0-OpenSSH\r\n\r\n", Err("status line"));
        check("", Err("the connection was closed"));
        check("\u{15}\u{3}\u{3}\0\u{2}", Err("https://"));
    }

    #[test]
    fn a_request_names_host_and_length() {
        let request = Request {
            method: "POST",
            path: "/troop/tokens/a b",
            body: Some("{}"),
            comment: None,
        };
        let (text, result) = exchange(request, "");
        assert!(matches!(result, Err(NoResponse::Lost(_))), "{result:?}");
        assert!(
            text.starts_with("POST /troop/tokens/a%20b HTTP/1.1\r\nHost: 127.0.0.1:"),
            "{text}"
        );
        assert!(text.contains("\r\nAuthorization: Bearer t\r\n"), "{text}");
        assert!(text.ends_with("Content-Length: 2\r\n\r\n{}"), "{text}");
    }

    #[test]
    fn a_silent_node_times_out() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = AdminAddress::parse(&listener.local_addr().unwrap().to_string()).unwrap();
        let request = Request {
            method: "GET",
            path: "/",
            body: None,
            comment: None,
        };
        let started = Instant::now();
        let error = ask(&address, &TlsArgs::default(), request, Duration::from_millis(50)).unwrap_err();
        assert!(
            matches!(&error, NoResponse::Connection(error) if error.kind() == ErrorKind::TimedOut),
            "{error:?}"
        );
        assert!(started.elapsed() < Duration::from_secs(20));
    }
}
