//! Sends one health check: TCP connect, HTTP request or gRPC call.
//!
//! One timeout covers all steps. Only the status line of an HTTP response is read.

use crate::{
    certified_keys::CertifiedKeys,
    health_checks::{ActiveCheck, CheckRequest, CheckTls},
    upstream::Upstream,
    verification::{DefaultTls, tls_server_name},
};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, header};
use http_body::Body;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::{
    borrow::Cow,
    io,
    net::SocketAddr,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
};
use thiserror::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsConnector;
use troop_balancer::{Backend, Fault, health::Report};
use troop_client::{Connector, Egress, Host, Remedies, ServerStream};
use troop_http::host::{host_name, in_brackets};
use troop_runtime::running_timeout;

/// The maximum length of a status line. Real ones are far shorter, so a server that sends more without a line ending
/// does not speak HTTP.
const STATUS_LINE_MAX_BYTES: usize = 1024;

/// The status `426 Upgrade Required`.
const UPGRADE_REQUIRED: u16 = 426;

/// How much of a gRPC health check response is read. A valid response takes seven bytes.
const GRPC_RESPONSE_MAX_BYTES: usize = 1024;

/// The ALPN identifier of HTTP/2.
const HTTP2: &[u8] = b"h2";

/// The encoded gRPC response of a healthy server: an uncompressed two-byte message whose first field is `SERVING`.
const GRPC_SERVING: [u8; 7] = [0, 0, 0, 0, 2, 0x08, 0x01];

const REMEDIES: Remedies = Remedies {
    name: Some("https_sni"),
    ..Remedies::NODE.or_switch("https_verify_certificate=false")
};

/// Why a check counts as a failure.
#[derive(Debug, Error)]
pub(super) enum CheckFailed {
    #[error("status {0}")]
    Status(u16),
    #[error("response without a valid status")]
    NoStatus,
    #[error("the gRPC health service does not report SERVING")]
    NotServing,
    #[error("no response in time")]
    TimedOut,
    #[error("the client certificate of the upstream cannot be used")]
    NoClientCertificate,
    #[error("TLS handshake failed: {0}")]
    Tls(#[source] io::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Http2(#[from] hyper::Error),
}

impl CheckFailed {
    pub fn fault(&self) -> Fault {
        match self {
            CheckFailed::Status(status) => Fault::Status(*status),
            CheckFailed::NoStatus | CheckFailed::Http2(_) => Fault::InvalidResponse,
            CheckFailed::NotServing => Fault::NotServing,
            CheckFailed::TimedOut => Fault::Timeout,
            CheckFailed::NoClientCertificate | CheckFailed::Tls(_) => Fault::Tls,
            CheckFailed::Io(error) => match error.kind() {
                io::ErrorKind::ConnectionRefused => Fault::Refused,
                io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe | io::ErrorKind::UnexpectedEof => {
                    Fault::Closed
                }
                _ => Fault::Unreachable,
            },
        }
    }

    pub fn report(&self) -> Report {
        match self {
            // Kong: a response without a valid status counts like an unhealthy one.
            CheckFailed::Status(_) | CheckFailed::NoStatus | CheckFailed::NotServing => Report::HttpFailure,
            CheckFailed::TimedOut => Report::Timeout,
            CheckFailed::NoClientCertificate
            | CheckFailed::Tls(_)
            | CheckFailed::Io(_)
            | CheckFailed::Http2(_) => Report::TcpFailure,
        }
    }
}

/// How the checks of all upstreams reach their backends.
pub(super) struct Network {
    dial: Box<Dial>,
    tls: Arc<DefaultTls>,
}

type Dial = dyn Fn(SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn ServerStream>>> + Send + Sync;

impl Network {
    pub fn new<S, F>(tls: Arc<DefaultTls>, dial: impl Fn(SocketAddr) -> F + Send + Sync + 'static) -> Self
    where
        S: ServerStream + 'static,
        F: Future<Output = io::Result<S>> + Send + 'static,
    {
        let dial: Box<Dial> = Box::new(move |address| {
            let connecting = dial(address);
            Box::pin(async move { Ok(Box::new(connecting.await?) as Box<dyn ServerStream>) })
        });
        Network { dial, tls }
    }
}

/// The settings with which the backends of one upstream are checked. A check that is in flight holds these instead of the
/// upstream, because it may outlast any number of the upstream's generations.
pub(super) struct CheckSettings {
    pub active: Arc<ActiveCheck>,
    host_header: Option<Arc<str>>,
    certified_keys: Option<Arc<CertifiedKeys>>,
    connector: Arc<Connector>,
    egress: Egress,
}

impl CheckSettings {
    pub fn new(upstream: &Upstream, active: Arc<ActiveCheck>) -> Self {
        CheckSettings {
            active,
            host_header: upstream.host_header.clone(),
            certified_keys: upstream.certified_keys.clone(),
            connector: Arc::clone(&upstream.connector),
            egress: upstream.egress,
        }
    }
}

/// Runs one health check with its timeout. Returns `Ok(None)` if the response status counts as neither healthy nor
/// unhealthy.
pub(super) async fn run_check(
    settings: &CheckSettings,
    backend: &Backend,
    network: &Network,
) -> Result<Option<Report>, CheckFailed> {
    let checked = running_timeout(settings.active.timeout, send_check(settings, backend, network));
    let checked = checked.await.unwrap_or(Err(CheckFailed::TimedOut));
    checked.inspect_err(|error| tracing::debug!(peer = %backend.address, %error, "health check failed"))
}

async fn send_check(
    settings: &CheckSettings,
    backend: &Backend,
    network: &Network,
) -> Result<Option<Report>, CheckFailed> {
    let active = &settings.active;
    let tls = (&*network.tls, settings.certified_keys.as_ref());
    let host = host_of(backend, settings.host_header.as_deref());
    let host = &*host;
    let stream = connect(backend, settings, network).await?;
    match &active.request {
        CheckRequest::Connect => Ok(Some(Report::Connected)),
        CheckRequest::Http {
            path,
            headers,
            tls: wanted,
        } => {
            let stream = connect_tls(stream, backend, wanted.as_ref(), host, tls, None).await?;
            // Kong: the check uses HTTP/1.0, so that the server closes the connection itself.
            let mut status = ask(stream, &http_request("1.0", path, headers, host)).await?;
            if status == Some(UPGRADE_REQUIRED) {
                // Retry with HTTP/1.1. Some proxies reject HTTP/1.0, which says nothing about the backend's health.
                let stream = connect(backend, settings, network).await?;
                let stream = connect_tls(stream, backend, wanted.as_ref(), host, tls, None).await?;
                status = ask(stream, &http_request("1.1", path, headers, host)).await?;
            }
            let status = status.ok_or(CheckFailed::NoStatus)?;
            match active.rules.statuses.read(status) {
                Some(Report::HttpFailure) => Err(CheckFailed::Status(status)),
                report => Ok(report),
            }
        }
        CheckRequest::Grpc { tls: wanted } => {
            let stream = connect_tls(stream, backend, wanted.as_ref(), host, tls, Some(HTTP2)).await?;
            check_grpc(stream, host, wanted.is_some()).await.map(Some)
        }
    }
}

async fn connect(
    backend: &Backend,
    settings: &CheckSettings,
    network: &Network,
) -> io::Result<Box<dyn ServerStream>> {
    let host = Host {
        name: backend.target.host(),
        egress: settings.egress,
    };
    let connecting = (network.dial)(backend.address);
    settings
        .connector
        .attempt(host, backend.address, connecting)
        .await
}

/// Returns the `Host` for a check, which is the upstream's `host_header`, or else the backend's name or address.
fn host_of<'a>(backend: &'a Backend, host_header: Option<&'a str>) -> Cow<'a, str> {
    let backend_host = || in_brackets(backend.host_name().unwrap_or(backend.target.host()));
    host_header.map_or_else(backend_host, Cow::Borrowed)
}

/// Wraps `stream` in TLS if the check requires it, offering `protocol` through ALPN.
async fn connect_tls(
    stream: Box<dyn ServerStream>,
    backend: &Backend,
    wanted: Option<&CheckTls>,
    host: &str,
    (tls, certified_keys): (&DefaultTls, Option<&Arc<CertifiedKeys>>),
    protocol: Option<&[u8]>,
) -> Result<Box<dyn ServerStream>, CheckFailed> {
    let Some(wanted) = wanted else {
        return Ok(stream);
    };
    if certified_keys.is_some_and(|keys| !keys.is_usable()) {
        return Err(CheckFailed::NoClientCertificate);
    }
    let name = bare_name(wanted.sni.as_deref().unwrap_or(host));
    let name = tls_server_name(name, wanted.verify, backend.address.ip())?;
    let connector = TlsConnector::from(tls.upstream_tls(wanted.verify).config(certified_keys, protocol));
    let connected = connector.connect(name, stream).await;
    let stream = connected.map_err(|error| CheckFailed::Tls(REMEDIES.explain(error)))?;
    Ok(Box::new(stream))
}

/// Removes the port from a `Host` value.
fn bare_name(host: &str) -> &str {
    host_name(host).trim_matches(['[', ']'])
}

fn http_request(version: &str, path: &str, headers: &[(String, String)], host: &str) -> Vec<u8> {
    let mut text = format!("GET {path} HTTP/{version}\r\n");
    if version == "1.1" {
        text.push_str("Connection: close\r\n");
    }
    for (name, value) in headers {
        text.push_str(&format!("{name}: {value}\r\n"));
    }
    let has_host = headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("host"));
    if !has_host {
        text.push_str(&format!("Host: {host}\r\n"));
    }
    text.push_str("\r\n");
    text.into_bytes()
}

/// Sends a request and reads the status of the response.
async fn ask(mut stream: Box<dyn ServerStream>, request: &[u8]) -> io::Result<Option<u16>> {
    stream.write_all(request).await?;
    read_status(&mut stream).await
}

/// Reads the status code of the response. Returns `None` if the first line is not a status line.
async fn read_status(stream: &mut Box<dyn ServerStream>) -> io::Result<Option<u16>> {
    let mut line = Vec::new();
    while !line.contains(&b'\n') && line.len() < STATUS_LINE_MAX_BYTES {
        if stream.read_buf(&mut line).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(status_of(&line))
}

fn status_of(line: &[u8]) -> Option<u16> {
    let rest = line.strip_prefix(b"HTTP/1.")?.get(1..)?.strip_prefix(b" ")?;
    let digits = rest.get(..3)?;
    let ends = rest.get(3).is_none_or(|byte| !byte.is_ascii_digit());
    std::str::from_utf8(digits).ok().filter(|_| ends)?.parse().ok()
}

/// Calls the gRPC health service. Any status other than `SERVING` counts as a failure.
async fn check_grpc(stream: Box<dyn ServerStream>, host: &str, tls: bool) -> Result<Report, CheckFailed> {
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    let scheme = if tls { "https" } else { "http" };
    let request = Request::post(format!("{scheme}://{host}/grpc.health.v1.Health/Check"))
        .header(header::CONTENT_TYPE, "application/grpc")
        .header(header::TE, "trailers")
        .body(EmptyHealthRequest(Some(Bytes::from_static(&[0; 5]))))
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
    let mut connection = pin!(connection);
    let checked = async {
        let response = sender.send_request(request).await?;
        let is_grpc = response.status() == http::StatusCode::OK;
        let message = read_message(response.into_body()).await?;
        Ok::<_, hyper::Error>(is_grpc && message == GRPC_SERVING)
    };
    // The connection future must be polled too, because it drives the request.
    let serving = tokio::select! {
        serving = checked => serving?,
        ended = &mut connection => {
            ended?;
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
    };
    if serving {
        Ok(Report::Success)
    } else {
        Err(CheckFailed::NotServing)
    }
}

async fn read_message(body: hyper::body::Incoming) -> Result<Vec<u8>, hyper::Error> {
    let mut body = pin!(body);
    let mut message = Vec::new();
    while let Some(frame) = std::future::poll_fn(|cx| body.as_mut().poll_frame(cx)).await {
        if let Ok(data) = frame?.into_data() {
            message.extend_from_slice(&data);
        }
        if message.len() > GRPC_RESPONSE_MAX_BYTES {
            break;
        }
    }
    Ok(message)
}

/// An empty `HealthCheckRequest`, which asks about the health of the whole server.
struct EmptyHealthRequest(Option<Bytes>);

impl Body for EmptyHealthRequest {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Bytes>, Self::Error>>> {
        Poll::Ready(self.0.take().map(|bytes| Ok(http_body::Frame::data(bytes))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resolver::Resolver;
    use serde_json::json;
    use std::{future::pending, net::SocketAddr};
    use tokio::{
        net::{TcpListener, TcpSocket},
        runtime::Handle,
    };
    use troop_balancer::Target;
    use troop_dns::DnsOptions;
    use troop_entities::UpstreamRecord;
    use uuid::Uuid;

    /// Runs a check of type `kind` that is expected to fail, and returns its error message.
    async fn failure(kind: &str, address: SocketAddr, timeout: f64) -> String {
        let active = json!({
            "type": kind, "timeout": timeout, "http_path": "/",
            "healthy": {"interval": 1}, "unhealthy": {"http_statuses": [503]},
        });
        let record = json!({"id": Uuid::nil(), "name": "u", "healthchecks": {"active": active}});
        let record: UpstreamRecord = serde_json::from_value(record).expect("an upstream");
        let resolver = Resolver::new(Handle::current(), &DnsOptions::default(), Arc::default());
        let upstream = Upstream::new(&record, Vec::new(), None, None, &resolver);
        let backend = Backend {
            target: Arc::new(Target::new("127.0.0.1", address.port())),
            address,
            weight: 1,
            alias: None,
            is_failover: false,
            is_local: false,
        };
        let active = upstream.checks.active.clone().expect("active checks");
        let tls = DefaultTls::load(None).expect("TLS settings");
        let network = Network::new(Arc::new(tls), troop_client::connect_address);
        let checked = run_check(&CheckSettings::new(&upstream, active), &backend, &network).await;
        checked.expect_err("a failure").to_string()
    }

    /// Starts a server that sends `response` to its client and then keeps the connection open.
    async fn server(response: &'static [u8]) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.expect("a client");
            stream.write_all(response).await.expect("sent");
            pending::<()>().await;
        });
        address
    }

    #[tokio::test]
    async fn a_failed_check_has_a_reason() {
        for (kind, response, timeout, reason) in [
            ("http", &b"HTTP/1.1 503 Busy\r\n\r\n"[..], 60.0, "status 503"),
            ("http", b"SSH-2.0-x\r\n", 60.0, "response without a valid status"),
            ("http", b"", 0.1, "no response in time"),
            (
                "https",
                b"HTTP/1.1 400 Bad Request\r\n\r\n",
                60.0,
                "TLS handshake failed: ",
            ),
        ] {
            let found = failure(kind, server(response).await, timeout).await;
            assert!(found.starts_with(reason), "{found}");
        }
        // A socket that is bound but not listening refuses connections.
        let closed = TcpSocket::new_v4().expect("a socket");
        closed.bind(([127, 0, 0, 1], 0).into()).expect("a port");
        let found = failure("tcp", closed.local_addr().expect("an address"), 60.0).await;
        assert!(found.starts_with("Connection refused"), "{found}");
    }

    #[test]
    fn only_a_valid_status_line_has_a_status() {
        for (line, status) in [
            (&b"HTTP/1.1 200 OK\r\n"[..], Some(200)),
            (b"HTTP/1.0 503\r\n", Some(503)),
            (b"HTTP/1.1 2000 OK\r\n", None),
            (b"HTTP/2 200\r\n", None),
            (b"SSH-2.0-x\r\n", None),
            (b"HTTP/1.1 20", None),
        ] {
            assert_eq!(status_of(line), status, "{line:?}");
        }
    }

    #[test]
    fn an_address_is_checked_with_a_valid_host() {
        for (target, host) in [("::1", "[::1]"), ("10.0.0.1", "10.0.0.1"), ("a.test", "a.test")] {
            let backend = Backend {
                target: Arc::new(Target::new(target, 80)),
                address: ([10, 0, 0, 1], 80).into(),
                weight: 1,
                alias: None,
                is_failover: false,
                is_local: false,
            };
            assert_eq!(host_of(&backend, None), host);
            assert_eq!(host_of(&backend, Some("own.test")), "own.test");
        }
    }

    #[test]
    fn a_health_check_sends_one_host_header() {
        let headers = [("X-A".to_owned(), "1".to_owned())];
        assert_eq!(
            http_request("1.0", "/h", &headers, "a.test"),
            b"GET /h HTTP/1.0\r\nX-A: 1\r\nHost: a.test\r\n\r\n"
        );
        let headers = [("host".to_owned(), "b.test".to_owned())];
        assert_eq!(
            http_request("1.1", "/", &headers, "a.test"),
            b"GET / HTTP/1.1\r\nConnection: close\r\nhost: b.test\r\n\r\n"
        );
    }

    #[test]
    fn the_server_name_has_no_port() {
        for (host, name) in [
            ("a.test:443", "a.test"),
            ("10.0.0.1", "10.0.0.1"),
            ("[::1]:443", "::1"),
        ] {
            assert_eq!(bare_name(host), name);
        }
    }
}
