//! WebSockets count as active requests and are logged when they end.

use crate::{
    harness::{TestGateway, any_port, options},
    http2::{self, Http2Client},
    origin::Origin,
    raw_client::{RawClient, TIMEOUT, until},
};
use bytes::Bytes;
use h2::ext::Protocol;
use http::{Method, Request};
use serde_json::json;
use std::{path::Path, time::Duration};
use tokio::{io::AsyncReadExt, net::TcpStream};
use troop_gateway::{AccessLog, GatewayOptions, Limits, ListenOptions};

const HANDSHAKE: &[u8] =
    b"GET /x/ws HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n";

/// Opens a WebSocket and reads the origin's greeting.
async fn open(harness: &TestGateway) -> RawClient<TcpStream> {
    let mut client = RawClient::connect(harness.address()).await;
    client.send(HANDSHAKE).await;
    assert_eq!(client.read_response().await.status, 101);
    expect_bytes(&mut client, b"hi!").await;
    client
}

async fn expect_bytes(client: &mut RawClient<TcpStream>, expected: &[u8]) {
    let mut received = std::mem::take(&mut client.buffer);
    while received.len() < expected.len() {
        let mut piece = [0; 64];
        let count = tokio::time::timeout(TIMEOUT, client.stream.read(&mut piece)).await;
        let count = count.expect("bytes in time").expect("bytes");
        assert!(count > 0, "the tunnel ended early");
        received.extend_from_slice(&piece[..count]);
    }
    assert_eq!(received, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_websocket_counts_as_a_connection_of_its_target() {
    let (harness, a, b) = (TestGateway::plain().await, Origin::start("a"), Origin::start("b"));
    let targets = [a.address.to_string(), b.address.to_string()];
    harness
        .upstream(&targets, json!({"algorithm": "least-connections"}))
        .await;
    let mut sockets = Vec::new();
    for _ in 0..3 {
        sockets.push(open(&harness).await);
    }
    let (busy, idle) = if a.hits() == 2 { (&a, &b) } else { (&b, &a) };
    assert_eq!((busy.hits(), idle.hits()), (2, 1));
    // Four short requests go to the target with fewer connections.
    for _ in 0..4 {
        assert_eq!(
            crate::raw_client::get(harness.address(), "/x", "").await.status,
            200
        );
    }
    assert_eq!((busy.hits(), idle.hits()), (2, 5));
    drop(sockets);
    harness.close().await;
}

fn logging(path: &Path) -> GatewayOptions {
    GatewayOptions {
        listeners: vec![ListenOptions {
            http2: true,
            ..ListenOptions::plain(any_port())
        }],
        access_log: AccessLog::File(path.to_owned()),
        access_log_format: "$status $request_body_bytes $body_bytes_sent $request_ms"
            .parse()
            .expect("a format"),
        ..options()
    }
}

fn log(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// Checks the only line: status and bytes, and that the duration is that of the WebSocket.
fn check_line(log: &str, start: &str) {
    let (values, request_ms) = log.trim_end().rsplit_once(' ').expect("a line of several values");
    assert_eq!(values, start);
    assert!(request_ms.parse::<u64>().expect("a number") >= 300, "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_websocket_is_logged_at_its_end_with_its_bytes() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("access.log");
    let (harness, origin) = (
        TestGateway::build(logging(&path), Vec::new()).await,
        Origin::start("a"),
    );
    harness.route_to("/x", &origin, json!({})).await;
    let mut socket = open(&harness).await;
    socket.send(b"hello").await;
    expect_bytes(&mut socket, b"hello").await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(log(&path), "", "the log line comes at the end");
    let writing = harness.gateway.status().counters().connections_writing;
    assert_eq!(writing, 1, "an active request");
    drop(socket);
    until("a line", async || !log(&path).is_empty()).await;
    check_line(&log(&path), "101 5 8");
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_websocket_cut_off_at_shutdown_is_logged() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("access.log");
    let (harness, origin) = (
        TestGateway::build(logging(&path), Vec::new()).await,
        Origin::start("a"),
    );
    harness.route_to("/x", &origin, json!({})).await;
    let _socket = open(&harness).await;
    let drained = harness.gateway.join(Duration::from_millis(300)).await;
    assert_eq!(drained.connections_cut, 1);
    check_line(&log(&path), "101 0 3");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_websocket_over_http2_is_logged_at_its_end() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("access.log");
    let (harness, origin) = (
        TestGateway::build(logging(&path), Vec::new()).await,
        Origin::start("a"),
    );
    harness.route_to("/x", &origin, json!({})).await;
    let client = Http2Client::connect(harness.address()).await;
    // The server's SETTINGS allow it; they are in its first frames.
    until("extended CONNECT enabled", async || {
        client.send.is_extended_connect_protocol_enabled()
    })
    .await;
    let mut request = Request::builder()
        .method(Method::CONNECT)
        .uri("http://gw.test/x/ws");
    request = request.extension(Protocol::from_static("websocket"));
    let mut send = client.send.clone().ready().await.expect("a free stream");
    let request = request.body(()).expect("a request");
    let (response, mut upload) = send.send_request(request, false).expect("a request");
    let response = tokio::time::timeout(TIMEOUT, response)
        .await
        .expect("a response in time");
    let mut stream = response.expect("a response").into_body();
    let greeting = tokio::time::timeout(TIMEOUT, stream.data())
        .await
        .expect("a greeting in time");
    assert_eq!(greeting.expect("a greeting").expect("bytes"), "hi!");
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(log(&path), "", "the log line comes at the end");
    upload.send_data(Bytes::new(), true).expect("sent");
    until("a line", async || !log(&path).is_empty()).await;
    check_line(&log(&path), "200 0 3");
    drop((stream, client));
    harness.close().await;
}

/// Some servers send their start page for every path. With its 200 the client would take the WebSocket for open.
#[tokio::test(flavor = "multi_thread")]
async fn a_page_instead_of_a_websocket_is_an_error_over_http2() {
    let (harness, _origin) = http2::harness(Limits::default()).await;
    let client = Http2Client::connect(harness.address()).await;
    // Its response comes after the SETTINGS that allow WebSockets.
    assert_eq!(client.get("/x").await.status, 200);
    for path in ["/x", "/chunks"] {
        let request = Request::builder()
            .method(Method::CONNECT)
            .uri(format!("http://gw.test{path}"))
            .extension(Protocol::from_static("websocket"));
        let response = client.fetch(request.body(()).expect("a request"), "").await;
        let response = response.expect("a response");
        assert_eq!((response.status, response.line("target ")), (502, Some(path)));
    }
    drop(client);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_has_vanished_is_noticed_although_the_service_keeps_sending() {
    let limits = Limits {
        send_timeout: Duration::from_secs(1),
        ..Limits::default()
    };
    let harness = TestGateway::build(GatewayOptions { limits, ..options() }, Vec::new()).await;
    let origin = Origin::start("a");
    harness.route_to("/x", &origin, json!({})).await;
    let mut client = open(&harness).await;
    // The gateway's packets have a lower TTL than this, so the kernel drops them and never acknowledges the service's echo.
    socket2::SockRef::from(&client.stream)
        .set_min_ttl_v4(255)
        .unwrap();
    client.send(b"ping").await;
    let open = || harness.gateway.status().counters().connections_active;
    until("the connection is closed", async || open() == 0).await;
    harness.close().await;
}
