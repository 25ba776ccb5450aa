//! Request bodies that pause or stall, and their effect on other requests.

use crate::{
    grpc::{self, Behavior, Http2Server},
    harness::{TestGateway, any_port, options},
    http2::Http2Client,
    origin::Origin,
    raw_client::{RawClient, TIMEOUT},
};
use bytes::Bytes;
use h2::SendStream;
use http::Request;
use serde_json::json;
use std::{future::poll_fn, net::SocketAddr, time::Duration};
use tokio::{
    io::AsyncReadExt,
    net::{TcpListener, TcpSocket},
};
use troop_gateway::{GatewayOptions, Limits, ListenOptions};

/// Limits under which a body that pauses for more than a second is slower than the minimum rate.
fn rate_limits() -> Limits {
    Limits {
        rate_grace: Duration::from_millis(100),
        rate_min_bytes: 1_000_000,
        body_pause_timeout: Duration::from_secs(600),
        ..Limits::default()
    }
}

/// Longer than the timeouts even if the timer ticks are late.
const PAUSE: Duration = Duration::from_secs(2);

async fn harness(limits: Limits) -> TestGateway {
    let options = GatewayOptions {
        listeners: vec![ListenOptions {
            http2: true,
            ..ListenOptions::plain(any_port())
        }],
        limits,
        ..options()
    };
    TestGateway::build(options, Vec::new()).await
}

/// The status for a chunked body of which these parts follow, each after a pause, until there is a response.
async fn paused_upload(limits: Limits, parts: &[&[u8]]) -> u16 {
    let (harness, origin) = (harness(limits).await, Origin::start("a"));
    harness.route_to("/", &origin, json!({})).await;
    let mut client = RawClient::connect(harness.address()).await;
    client
        .send(b"POST /x HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n")
        .await;
    for part in parts {
        tokio::time::sleep(PAUSE).await;
        if client.has_response().await {
            break;
        }
        client.send(part).await;
    }
    let response = client.read_response().await;
    drop(client);
    harness.close().await;
    response.status
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chunked_body_may_pause() {
    let rest = b"6\r\n world\r\n0\r\n\r\n";
    assert_eq!(paused_upload(rate_limits(), &[rest]).await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chunked_body_must_keep_the_minimum_rate_when_too_many_are_slow() {
    let no_slow_bodies = Limits {
        slow_bodies_max: 0,
        ..rate_limits()
    };
    // No end, as nothing reads more after the response. Several, as the gateway's clock may be late on a busy machine.
    let part = &b"6\r\n world\r\n"[..];
    assert_eq!(paused_upload(no_slow_bodies, &[part; 3]).await, 408);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_grpc_stream_stays_open_while_its_client_answers_pings() {
    let limits = Limits {
        body_pause_timeout: Duration::from_millis(300),
        http2_ping_interval: Duration::from_millis(200),
        ..rate_limits()
    };
    let (harness, server) = (harness(limits).await, Http2Server::start(Behavior::Echo).await);
    grpc::route(&harness, &[&server], 300).await;
    let client = Http2Client::connect(harness.address()).await;
    let mut send = client.send.clone().ready().await.expect("a free stream");
    let (response, mut upload) = send
        .send_request(grpc::request("/a.A/Do"), false)
        .expect("a call");
    tokio::time::sleep(PAUSE).await;
    let response = tokio::time::timeout(TIMEOUT, response)
        .await
        .expect("a head in time");
    let mut stream = response.expect("a head").into_body();
    for (pause, word) in [(Duration::ZERO, "one"), (PAUSE, "two")] {
        tokio::time::sleep(pause).await;
        upload.send_data(word.into(), false).expect("sent");
        let response = tokio::time::timeout(TIMEOUT, stream.data()).await;
        let response = response.expect("an echo in time").expect("an echo");
        assert_eq!(response.expect("bytes"), word);
    }
    drop((upload, stream));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_does_not_answer_pings_is_disconnected() {
    let limits = Limits {
        http2_ping_interval: Duration::from_millis(200),
        http2_ping_timeout: Duration::from_millis(200),
        ..Limits::default()
    };
    let harness = harness(limits).await;
    let mut client = RawClient::connect(harness.address()).await;
    // The preface and empty SETTINGS, then nothing.
    client
        .send(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0")
        .await;
    let mut rest = Vec::new();
    let ended = tokio::time::timeout(TIMEOUT, client.stream.read_to_end(&mut rest)).await;
    assert!(ended.is_ok(), "the connection stays open");
    harness.close().await;
}

/// An origin that accepts connections and reads nothing.
async fn unresponsive() -> SocketAddr {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.set_recv_buffer_size(2048).expect("a small window");
    socket.bind(any_port()).expect("a port");
    let listener: TcpListener = socket.listen(64).expect("a listener");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        let mut held = Vec::new();
        while let Ok((stream, _)) = listener.accept().await {
            held.push(stream);
        }
    });
    address
}

fn post(path: &str) -> Request<()> {
    let uri = format!("http://gw.test{path}");
    Request::post(uri).body(()).expect("a request")
}

/// Sends `bytes_left` bytes, or until there was no capacity for 700 ms.
async fn send(upload: &mut SendStream<Bytes>, mut bytes_left: usize) {
    const PIECE: usize = 64 * 1024;
    while bytes_left > 0 {
        upload.reserve_capacity(PIECE);
        let capacity = poll_fn(|cx| upload.poll_capacity(cx));
        match tokio::time::timeout(Duration::from_millis(700), capacity).await {
            Err(_) => return,
            Ok(capacity) => {
                let capacity = capacity.expect("a stream").expect("capacity");
                let bytes = capacity.min(PIECE).min(bytes_left);
                bytes_left -= bytes;
                upload.send_data(vec![b'x'; bytes].into(), false).expect("sent");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_uploads_do_not_block_other_streams() {
    let (harness, origin) = (harness(Limits::default()).await, Origin::start("a"));
    harness.route_to("/", &origin, json!({})).await;
    let unresponsive = unresponsive().await;
    let service = json!({"host": unresponsive.ip().to_string(), "port": unresponsive.port(), "retries": 0});
    let service = harness.insert("services", service).await;
    harness.route("/unresponsive", Some(service), json!({})).await;
    let client = Http2Client::connect(harness.address()).await;
    let mut stalled = Vec::new();
    for _ in 0..6 {
        let mut sender = client.send.clone().ready().await.expect("a free stream");
        let (response, upload) = sender
            .send_request(post("/unresponsive"), false)
            .expect("a request");
        stalled.push((response, upload));
    }
    let sending = stalled.iter_mut().map(|(_, upload)| send(upload, usize::MAX));
    futures_util::future::join_all(sending).await;
    let response = client.fetch(post("/x"), "hello").await.expect("a response");
    assert_eq!((response.status, response.line("body ")), (200, Some("hello")));
    drop(stalled);
    drop(client);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_responses_do_not_block_other_calls_to_the_backend() {
    let (harness, server) = (
        harness(Limits::default()).await,
        Http2Server::start(Behavior::Echo).await,
    );
    grpc::route(&harness, &[&server], 60_000).await;
    let mut stalled = Vec::new();
    for _ in 0..6 {
        let client = Http2Client::with_window(harness.address(), 100).await;
        let mut sender = client.send.clone().ready().await.expect("a free stream");
        let (response, mut upload) = sender
            .send_request(grpc::request("/a.A/Do"), false)
            .expect("a call");
        let response = response.await.expect("a head");
        // More than fits into the flow-control window of a stream.
        send(&mut upload, 400 << 10).await;
        stalled.push((client, response, upload));
    }
    // Until the echoed data stalls as well.
    tokio::time::sleep(Duration::from_millis(500)).await;
    let client = Http2Client::connect(harness.address()).await;
    let response = client.fetch(grpc::request("/a.A/Do"), "hello").await;
    assert_eq!(response.expect("a response").body, "hello");
    drop((stalled, client));
    harness.close().await;
}
