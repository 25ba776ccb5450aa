//! A minimal HTTP/1.1 client: one connection per request, no pool, no redirects. One deadline covers the
//! whole exchange, so a node that accepts and does not respond cannot block a script.

use std::io::{ErrorKind, Read, Write};
use std::time::{Duration, Instant};

use thiserror::Error;
use troop_settings::Secret;

use crate::connect::{AdminAddress, Connection, TlsArgs, open_connection, remaining};

/// Largest response: every record of a cluster with a million of them. This only guards against nonsense.
const RESPONSE_MAX_BYTES: usize = 512 << 20;

#[derive(Debug, PartialEq)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) body: Vec<u8>,
}

#[derive(Debug, Error)]
pub(crate) enum NoResponse {
    #[error(transparent)]
    Connection(#[from] std::io::Error),
    /// A request that changes something was sent, and no complete response came.
    #[error(transparent)]
    Lost(std::io::Error),
    /// The response is not valid HTTP.
    #[error("{0}")]
    Invalid(&'static str),
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Request<'a> {
    pub(crate) method: &'static str,
    pub(crate) path: &'a str,
    pub(crate) body: Option<&'a str>,
}

pub(crate) fn ask(
    address: &AdminAddress,
    tls_args: &TlsArgs,
    request: Request<'_>,
    timeout: Duration,
) -> Result<Response, NoResponse> {
    ask_for(address, tls_args, request, timeout, RESPONSE_MAX_BYTES)
}

/// The same with a limit for the response.
pub(crate) fn ask_for(
    address: &AdminAddress,
    tls_args: &TlsArgs,
    request: Request<'_>,
    timeout: Duration,
    max_bytes: usize,
) -> Result<Response, NoResponse> {
    let deadline = Instant::now() + timeout;
    let token = tls_args.token()?;
    let mut connection = open_connection(address, tls_args, deadline)?;
    connection.set_timeout(remaining(deadline)?)?;
    let written = connection.write_all(&encode(address, request, token.as_ref()));
    let was_sent = written.is_ok();
    // A node that refuses a request may close the connection while it is still being written; its response
    // can be read all the same.
    let response = match (receive(&mut connection, deadline, max_bytes), written) {
        (Ok(received), Err(error)) if received.is_empty() => Err(NoResponse::Connection(error)),
        (Ok(received), Ok(())) if received.is_empty() => Err(ended("the connection was closed")),
        (received, _) => received.and_then(|received| parse(&received)),
    };
    match response {
        Err(NoResponse::Connection(error)) if was_sent && request.changes() && !is_tls(&error) => {
            Err(NoResponse::Lost(error))
        }
        response => response,
    }
}

/// The connection ended before the response did.
fn ended(text: &'static str) -> NoResponse {
    std::io::Error::new(ErrorKind::UnexpectedEof, text).into()
}

fn cut_off() -> NoResponse {
    ended("the response was cut off")
}

impl Request<'_> {
    /// Whether the request may have had an effect although no response came.
    pub(crate) fn changes(&self) -> bool {
        self.method != "GET"
    }
}

/// A failed TLS handshake: the node never saw the request.
fn is_tls(error: &std::io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<rustls::Error>())
}

pub(crate) fn encode(address: &AdminAddress, request: Request<'_>, token: Option<&Secret>) -> Vec<u8> {
    let Request { method, path, body } = request;
    let mut head = format!(
        "{method} {path} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n",
        address.host()
    );
    head.push_str("Accept: application/json\r\nUser-Agent: troop-cli\r\n");
    if let Some(token) = token {
        // The second one is for Kong's commercial edition.
        let token = token.expose();
        head.push_str(&format!(
            "Authorization: Bearer {token}\r\nKong-Admin-Token: {token}\r\n"
        ));
    }
    if let Some(body) = body {
        head.push_str(&format!(
            "Content-Type: application/json\r\nContent-Length: {}\r\n",
            body.len()
        ));
    } else if method != "GET" {
        head.push_str("Content-Length: 0\r\n");
    }
    head.push_str("\r\n");
    head.push_str(body.unwrap_or_default());
    head.into_bytes()
}

fn receive(connection: &mut Connection, deadline: Instant, max_bytes: usize) -> Result<Vec<u8>, NoResponse> {
    let mut received = Vec::new();
    let mut chunk = [0; 16 * 1024];
    loop {
        connection.set_timeout(remaining(deadline)?)?;
        match connection.read(&mut chunk) {
            Ok(0) => return Ok(received),
            Ok(n) if received.len() + n > max_bytes => {
                return Err(NoResponse::Invalid("the response is too long"));
            }
            Ok(n) => received.extend_from_slice(&chunk[..n]),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            // Linux reports a passed read timeout as "would block".
            Err(error) if error.kind() == ErrorKind::WouldBlock => remaining(deadline).map(drop)?,
            Err(error) => return Err(error.into()),
        }
    }
}

/// First bytes of a TLS alert, which a TLS port sends to plain-text clients.
const TLS_ALERT: &[u8] = &[21, 3];

pub(crate) fn parse(received: &[u8]) -> Result<Response, NoResponse> {
    if received.starts_with(TLS_ALERT) {
        return Err(NoResponse::Invalid(
            "the port speaks TLS; write https:// before the address",
        ));
    }
    let end = find(received, b"\r\n\r\n").ok_or(NoResponse::Invalid("the response has no head"))?;
    let head =
        std::str::from_utf8(&received[..end]).map_err(|_| NoResponse::Invalid("the head is not text"))?;
    let body = &received[end + 4..];
    let status = head
        .strip_prefix("HTTP/1.")
        .and_then(|rest| rest.get(2..5)?.parse().ok());
    let status = status.ok_or(NoResponse::Invalid("the response has no status line"))?;
    let body = match (header(head, "transfer-encoding"), header(head, "content-length")) {
        (Some(coding), _) if coding.eq_ignore_ascii_case("chunked") => unchunk(body)?,
        (Some(_), _) => return Err(NoResponse::Invalid("the response has an unknown transfer coding")),
        (None, Some(length)) => sized_body(body, length)?,
        (None, None) => body.to_vec(),
    };
    Ok(Response { status, body })
}

pub(crate) fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    let fields = head.lines().skip(1).filter_map(|line| line.split_once(':'));
    let mut named = fields.filter(|(field, _)| field.eq_ignore_ascii_case(name));
    named.next().map(|(_, value)| value.trim())
}

fn sized_body(body: &[u8], length: &str) -> Result<Vec<u8>, NoResponse> {
    let length = length.parse().ok().and_then(|length: usize| body.get(..length));
    length.map(<[u8]>::to_vec).ok_or_else(cut_off)
}

fn unchunk(mut rest: &[u8]) -> Result<Vec<u8>, NoResponse> {
    let mut body = Vec::new();
    loop {
        let end = find(rest, b"\r\n").ok_or_else(cut_off)?;
        let size = std::str::from_utf8(&rest[..end])
            .ok()
            .and_then(|line| line.split(';').next());
        let size = size
            .and_then(|size| usize::from_str_radix(size.trim(), 16).ok())
            .ok_or_else(cut_off)?;
        if size == 0 {
            return Ok(body);
        }
        let chunk_end = (end + 2).checked_add(size).ok_or_else(cut_off)?;
        body.extend_from_slice(rest.get(end + 2..chunk_end).ok_or_else(cut_off)?);
        rest = rest.get(chunk_end + 2..).ok_or_else(cut_off)?;
    }
}

fn find(bytes: &[u8], needle: &[u8]) -> Option<usize> {
    bytes.windows(needle.len()).position(|window| window == needle)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[track_caller]
    fn check(received: &str, expected: Result<(u16, &str), &str>) {
        let parsed = parse(received.as_bytes());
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
        check("", Err("no head"));
        check("\u{15}\u{3}\u{3}\0\u{2}", Err("https://"));
    }

    #[test]
    fn a_request_names_host_and_length() {
        let address = AdminAddress::parse("[::1]:8001").unwrap();
        let request = Request {
            method: "POST",
            path: "/troop/tokens",
            body: Some("{}"),
        };
        let text = String::from_utf8(encode(&address, request, Some(&Secret::new("t")))).unwrap();
        assert!(
            text.starts_with("POST /troop/tokens HTTP/1.1\r\nHost: [::1]:8001\r\n"),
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
