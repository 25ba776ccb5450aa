//! Active health checks over TCP, HTTP, HTTPS and gRPC.

use crate::{
    balancing::{closed_port, count_responses, counts},
    harness::{TestGateway, any_port},
    origin::Origin,
    raw_client::until,
};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body::{Body, Frame};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use std::{
    convert::Infallible,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU8, AtomicU16, Ordering::SeqCst},
    },
    task::{Context, Poll},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpSocket,
};
use troop_gateway::{GatewayOptions, ListenOptions};

/// Checks ten times a second; one result changes the state.
fn active(more: Value) -> Value {
    let mut active = json!({
        "timeout": 60,
        "healthy": {"interval": 0.1, "successes": 1},
        "unhealthy": {"interval": 0.1, "http_failures": 1, "tcp_failures": 1, "timeouts": 1},
    });
    let members = more.as_object().cloned().expect("an object");
    active.as_object_mut().expect("an object").extend(members);
    json!({"healthchecks": {"active": active}})
}

async fn until_up(harness: &TestGateway, upstream: uuid::Uuid, port: u16, expected: bool) {
    let what = if expected {
        "the backend up"
    } else {
        "the backend down"
    };
    until(what, async || harness.up(upstream)[&port] == expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_with_failing_checks_goes_down_and_comes_back() {
    let (harness, a, b) = (TestGateway::plain().await, Origin::start("a"), Origin::start("b"));
    let targets = [a.address.to_string(), b.address.to_string()];
    let upstream = harness
        .upstream(&targets, active(json!({"http_path": "/hc"})))
        .await;
    b.force_status(500);
    until_up(&harness, upstream, b.address.port(), false).await;
    assert_eq!(count_responses(&harness, "/x", 10).await, counts(&[("a", 10)]));
    b.force_status(0);
    until_up(&harness, upstream, b.address.port(), true).await;
    assert_eq!(
        count_responses(&harness, "/x", 10).await,
        counts(&[("a", 5), ("b", 5)])
    );
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn checks_go_on_while_other_targets_change() {
    let (harness, a, b) = (TestGateway::plain().await, Origin::start("a"), Origin::start("b"));
    let checks = json!({
        "timeout": 60,
        "healthy": {"interval": 1, "successes": 2},
        "unhealthy": {"interval": 1, "http_failures": 2},
    });
    let targets = [a.address.to_string(), b.address.to_string()];
    let upstream = harness.upstream(&targets, active(checks)).await;
    let other = json!({"upstream": {"id": upstream}, "target": closed_port()});
    for (status, is_up) in [(500, false), (0, true)] {
        b.force_status(status);
        until("the checks notice it", async || {
            harness
                .delete("targets", harness.insert("targets", other.clone()).await)
                .await;
            harness.up(upstream)[&b.address.port()] == is_up
        })
        .await;
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_target_gets_requests_only_after_it_has_passed_a_check() {
    let (harness, a, b) = (TestGateway::plain().await, Origin::start("a"), Origin::start("b"));
    let checks = json!({"unhealthy": {"interval": 0.1, "http_failures": 200}});
    let upstream = harness.upstream(&[a.address.to_string()], active(checks)).await;
    until("the first check has ended", async || a.hits() > 1).await;
    b.force_status(503);
    let target = json!({"upstream": {"id": upstream}, "target": b.address.to_string()});
    harness.insert("targets", target).await;
    assert_eq!(count_responses(&harness, "/x", 20).await, counts(&[("a", 20)]));
    b.force_status(0);
    until("it gets requests", async || {
        count_responses(&harness, "/x", 2).await.contains_key("b")
    })
    .await;
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_wait_for_the_first_checks_if_no_target_has_passed_one() {
    let harness = TestGateway::plain().await;
    let sick = Origin::start("sick");
    sick.force_status(503);
    let slow = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let targets = [sick.address.to_string(), slow.local_addr().unwrap().to_string()];
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = slow.accept().await {
            tokio::spawn(async move {
                let mut head = [0; 4_096];
                let length = stream.read(&mut head).await?;
                if head[..length].starts_with(b"GET /health") {
                    tokio::time::sleep(std::time::Duration::from_millis(300)).await;
                }
                let response = "HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n";
                stream.write_all(response.as_bytes()).await
            });
        }
    });
    let checks = json!({"http_path": "/health", "healthy": {"interval": 5, "http_statuses": [204]}, "unhealthy": {"interval": 5, "http_failures": 200}});
    harness.upstream(&targets, active(checks)).await;
    assert_eq!(count_responses(&harness, "/x", 4).await, counts(&[("204", 4)]));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_check_path_applies_at_once() {
    let harness = TestGateway::plain().await;
    let a = Origin::start("a");
    let targets = [a.address.to_string()];
    let upstream = harness
        .upstream(&targets, active(json!({"http_path": "/status/503"})))
        .await;
    until_up(&harness, upstream, a.address.port(), false).await;
    assert_eq!(count_responses(&harness, "/x", 1).await, counts(&[("503", 1)]));
    harness
        .update("upstreams", upstream, active(json!({"http_path": "/status/200"})))
        .await;
    until_up(&harness, upstream, a.address.port(), true).await;
    assert_eq!(count_responses(&harness, "/x", 1).await, counts(&[("a", 1)]));
    harness.delete("upstreams", upstream).await;
    let hits = a.hits();
    tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    assert!(a.hits() <= hits + 1, "a deleted upstream is not checked");
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_backend_is_detected_without_client_requests() {
    let harness = TestGateway::plain().await;
    let a = Origin::start("a");
    let dead = closed_port();
    let port = dead.parse::<SocketAddr>().expect("an address").port();
    let targets = [a.address.to_string(), dead];
    let upstream = harness.upstream(&targets, active(json!({"type": "tcp"}))).await;
    until_up(&harness, upstream, port, false).await;
    assert!(harness.up(upstream)[&a.address.port()]);
    assert_eq!(count_responses(&harness, "/x", 10).await, counts(&[("a", 10)]));
    assert_eq!(harness.gateway.status().counters().retries_total, 0);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tcp_check_revives_a_refused_backend_but_not_an_overridden_one() {
    let harness = TestGateway::plain().await;
    let a = Origin::start("a");
    // Bound but not listening: connections are refused.
    let closed = TcpSocket::new_v4().expect("a socket");
    closed.bind(any_port()).expect("a port");
    let port = closed.local_addr().expect("an address").port();
    let targets = [a.address.to_string(), format!("127.0.0.1:{port}")];
    let upstream = harness.upstream(&targets, active(json!({"type": "tcp"}))).await;
    harness.override_health(upstream, &targets[0], None, false).await;
    until_up(&harness, upstream, port, false).await;
    let _listener = closed.listen(16).expect("a listener");
    until_up(&harness, upstream, port, true).await;
    assert!(!harness.up(upstream)[&a.address.port()]);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_timeout_marks_a_backend_unhealthy() {
    let harness = TestGateway::plain().await;
    let a = Origin::start("a");
    let targets = [a.address.to_string()];
    let upstream = harness
        .upstream(&targets, active(json!({"http_path": "/hang", "timeout": 0.2})))
        .await;
    until_up(&harness, upstream, a.address.port(), false).await;
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tls_check_verifies_the_certificate_only_if_configured() {
    let harness = TestGateway::plain().await;
    let a = Origin::start("a");
    let tls = GatewayOptions {
        listeners: vec![ListenOptions::tls(any_port())],
        ..GatewayOptions::default()
    };
    // The backend is a gateway with a self-signed certificate.
    let backend = TestGateway::build(tls, Vec::new()).await;
    backend.route_to("/", &a, json!({})).await;
    let asking = |verify: bool| {
        active(json!({"type": "https", "https_sni": "a.test", "https_verify_certificate": verify}))
    };
    let targets = [backend.address().to_string()];
    let upstream = harness.upstream(&targets, asking(true)).await;
    until_up(&harness, upstream, backend.address().port(), false).await;
    harness.update("upstreams", upstream, asking(false)).await;
    until_up(&harness, upstream, backend.address().port(), true).await;
    harness.close().await;
    backend.close().await;
}

/// A server that refuses HTTP/1.0 and answers other requests with this status.
async fn http_11_only(status: Arc<AtomicU16>) -> SocketAddr {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
        .await
        .expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = [0; 1024];
            let size = stream.read(&mut head).await.unwrap_or(0);
            let is_old = head[..size].windows(8).any(|text| text == b"HTTP/1.0");
            let status = if is_old { 426 } else { status.load(SeqCst) };
            let response = format!("HTTP/1.1 {status} Status\r\nContent-Length: 0\r\n\r\n");
            // The gateway may be gone.
            let _ = stream.write_all(response.as_bytes()).await;
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_refuses_http_10_is_checked_in_http_11() {
    let harness = TestGateway::plain().await;
    let status = Arc::new(AtomicU16::new(503));
    let address = http_11_only(Arc::clone(&status)).await;
    let upstream = harness.upstream(&[address.to_string()], active(json!({}))).await;
    until_up(&harness, upstream, address.port(), false).await;
    status.store(200, SeqCst);
    until_up(&harness, upstream, address.port(), true).await;
    harness.close().await;
}

/// A gRPC server that reports this health status; 1 is `SERVING`.
async fn grpc(status: Arc<AtomicU8>) -> SocketAddr {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
        .await
        .expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let status = Arc::clone(&status);
            let service = hyper::service::service_fn(move |request: Request<Incoming>| {
                assert_eq!(request.uri().path(), "/grpc.health.v1.Health/Check");
                let frames = Frames(Some(status.load(SeqCst)), false);
                let response = Response::builder().header("content-type", "application/grpc");
                std::future::ready(Ok::<_, Infallible>(response.body(frames).expect("a response")))
            });
            let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(server.serve_connection(TokioIo::new(stream), service));
        }
    });
    address
}

/// A message of two bytes, then trailers.
struct Frames(Option<u8>, bool);

impl Body for Frames {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if let Some(status) = self.0.take() {
            let message = Bytes::copy_from_slice(&[0, 0, 0, 0, 2, 0x08, status]);
            return Poll::Ready(Some(Ok(Frame::data(message))));
        }
        if std::mem::replace(&mut self.1, true) {
            return Poll::Ready(None);
        }
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", HeaderValue::from_static("0"));
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grpc_check_uses_the_grpc_health_protocol() {
    let harness = TestGateway::plain().await;
    let status = Arc::new(AtomicU8::new(2));
    let address = grpc(Arc::clone(&status)).await;
    let upstream = harness
        .upstream(&[address.to_string()], active(json!({"type": "grpc"})))
        .await;
    until_up(&harness, upstream, address.port(), false).await;
    status.store(1, SeqCst);
    until_up(&harness, upstream, address.port(), true).await;
    harness.close().await;
}
