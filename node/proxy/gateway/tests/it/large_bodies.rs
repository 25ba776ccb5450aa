//! Large request bodies, above all those of unknown length that do not fit into memory.

use crate::{
    harness::{TestGateway, options},
    origin::Origin,
    raw_client::{RawClient, until},
};
use serde_json::json;
use std::fmt::Write;
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::oneshot,
};
use troop_gateway::{BodyFileOptions, GatewayOptions, Limits};
use troop_test_kit::response::Response as RawResponse;

const MIB: usize = 1 << 20;

/// A directory, and options with which large bodies are buffered there.
fn buffering() -> (TempDir, GatewayOptions) {
    let directory = tempfile::tempdir().expect("a directory");
    let body_files = BodyFileOptions {
        directory: directory.path().to_owned(),
        disk_reserve_bytes: 0,
    };
    let options = GatewayOptions {
        body_files: Some(body_files),
        ..options()
    };
    (directory, options)
}

async fn gateway(options: GatewayOptions) -> (TestGateway, Origin) {
    let harness = TestGateway::build(options, Vec::new()).await;
    let origin = Origin::start("a");
    harness.route_to("/", &origin, json!({})).await;
    (harness, origin)
}

/// One line in which no two parts are alike.
fn text(bytes: usize) -> String {
    let mut text = String::new();
    for number in 0.. {
        if text.len() >= bytes {
            break;
        }
        write!(text, "{number},").expect("a string");
    }
    text.truncate(bytes);
    text
}

async fn send_chunks(client: &mut RawClient<TcpStream>, request: &str, body: &str) {
    let head = format!("{request} HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n");
    client.send(head.as_bytes()).await;
    for part in body.as_bytes().chunks(100_000) {
        let size = format!("{:x}\r\n", part.len());
        client.send(&[size.as_bytes(), part, b"\r\n"].concat()).await;
    }
}

/// The response to a chunked request.
async fn upload(harness: &TestGateway, request: &str, body: &str) -> RawResponse {
    let mut client = RawClient::connect(harness.address()).await;
    send_chunks(&mut client, request, body).await;
    client.send(b"0\r\n\r\n").await;
    client.read_response().await
}

/// How the origin got this body: `Content-Length` or `Transfer-Encoding`, with the value.
fn framing(response: &RawResponse, body: &str) -> [Option<String>; 2] {
    assert_eq!(response.status, 200);
    assert!(
        response.echoed("body ").as_deref() == Some(body),
        "the origin got another body"
    );
    ["Content-Length: ", "Transfer-Encoding: "].map(|name| response.echoed(name))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_chunked_body_is_sent_with_its_length() {
    let (_directory, options) = buffering();
    let (harness, _origin) = gateway(options).await;
    for bytes in [MIB, 5 * MIB, 5 * MIB + 1] {
        let body = text(bytes);
        let response = upload(&harness, "POST /x", &body).await;
        assert_eq!(framing(&response, &body), [Some(bytes.to_string()), None]);
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retry_of_a_route_takes_a_large_chunked_body_past_a_dead_target() {
    let (_directory, options) = buffering();
    let (harness, origin) = gateway(options).await;
    let targets = [origin.address, troop_test_kit::ports::free()].map(|address| address.to_string());
    harness.upstream(&targets, json!({})).await;
    let service = harness.insert("services", json!({"host": "u"})).await;
    harness
        .route("/retried", Some(service), json!({"retry": {"attempts": 1}}))
        .await;
    let body = text(3 * MIB);
    for _ in 0..2 {
        let response = upload(&harness, "POST /retried", &body).await;
        assert_eq!(framing(&response, &body), [Some(body.len().to_string()), None]);
    }
    assert!(harness.gateway.status().counters().retries_total > 0);
    harness.close().await;
}

/// Reads a request that has a length and ends with this body.
async fn read_request(stream: &mut TcpStream, body: &str) {
    let mut received = Vec::new();
    while !received.ends_with(body.as_bytes()) {
        let count = stream.read_buf(&mut received).await.expect("a request");
        assert!(count > 0, "the request is not complete");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_chunked_body_is_sent_again_if_the_service_does_not_respond() {
    let (_directory, options) = buffering();
    let harness = TestGateway::build(options, Vec::new()).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let service = json!({"host": "127.0.0.1", "port": port, "retries": 1});
    let service = harness.insert("services", service).await;
    harness.route("/x", Some(service), json!({})).await;
    let body = text(3 * MIB);
    let expected = body.clone();
    let serving = tokio::spawn(async move {
        let (mut first, _) = listener.accept().await.expect("a connection");
        read_request(&mut first, &expected).await;
        drop(first);
        let (mut second, _) = listener.accept().await.expect("a retry");
        read_request(&mut second, &expected).await;
        let response = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi";
        second.write_all(response).await.expect("a gateway");
    });
    let response = upload(&harness, "PUT /x", &body).await;
    assert_eq!((response.status, response.text().as_str()), (200, "hi"));
    serving.await.expect("two requests");
    harness.close().await;
}

fn with_length(request: &str, body: &str) -> String {
    let length = body.len();
    format!("{request} HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\n\r\n{body}")
}

#[tokio::test(flavor = "multi_thread")]
async fn large_bodies_that_follow_each_other_at_once_stay_apart() {
    let (harness, _origin) = gateway(options()).await;
    let bodies = [MIB + 1, 5, 70_000, 2 * MIB, 330_000].map(text);
    let requests = bodies
        .each_ref()
        .map(|body| with_length("POST /x", body))
        .concat();
    let stream = TcpStream::connect(harness.address()).await.expect("a connection");
    let (stream, mut sending) = stream.into_split();
    let mut client = RawClient {
        stream: tokio::io::join(stream, tokio::io::sink()),
        buffer: Vec::new(),
    };
    let reading = async {
        for body in &bodies {
            let response = client.read_response().await;
            assert_eq!(framing(&response, body), [Some(body.len().to_string()), None]);
        }
    };
    let (sent, ()) = tokio::join!(sending.write_all(requests.as_bytes()), reading);
    sent.expect("a gateway");
    drop((client, sending));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_body_with_a_length_is_sent_again_only_if_its_method_is_idempotent() {
    let (harness, origin) = (TestGateway::plain().await, Origin::start("a"));
    harness.route_to("/", &origin, json!({"retries": 1})).await;
    for (request, attempts) in [("PUT /drop", 2), ("POST /drop", 1)] {
        let before = origin.hits();
        let mut client = RawClient::connect(harness.address()).await;
        client.send(with_length(request, &text(MIB / 2)).as_bytes()).await;
        assert_eq!(client.read_response().await.status, 502);
        assert_eq!(origin.hits() - before, attempts, "{request}");
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_gets_all_of_a_large_body_after_the_head_of_its_response() {
    let (_directory, options) = buffering();
    let harness = TestGateway::build(options, Vec::new()).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let service = json!({"host": "127.0.0.1", "port": port, "retries": 0});
    let service = harness.insert("services", service).await;
    harness.route("/x", Some(service), json!({})).await;
    // More than the sockets between gateway and service hold.
    let body = text(8 * MIB);
    let expected = body.clone();
    let (go_on, head_arrived) = oneshot::channel();
    let serving = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.expect("a connection");
        stream.readable().await.expect("a request");
        let head = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n";
        stream.write_all(head).await.expect("a gateway");
        head_arrived.await.expect("a client");
        read_request(&mut stream, &expected).await;
        stream.write_all(b"hi").await.expect("a gateway");
    });
    let mut client = RawClient::connect(harness.address()).await;
    send_chunks(&mut client, "POST /x", &body).await;
    client.send(b"0\r\n\r\n").await;
    assert_eq!(client.read_interim_response().await, 200);
    go_on.send(()).expect("a service");
    let mut rest = [0; 2];
    client.stream.read_exact(&mut rest).await.expect("a body");
    assert_eq!(&rest, b"hi");
    serving.await.expect("a whole request");
    drop(client);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_chunked_body_is_sent_in_chunks_if_there_is_no_room_for_it() {
    let (directory, options) = buffering();
    let files = |path: &str, disk_reserve_bytes| BodyFileOptions {
        directory: directory.path().join(path),
        disk_reserve_bytes,
    };
    let limits = |body_file_max_bytes, body_files_max_bytes| Limits {
        body_file_max_bytes,
        body_files_max_bytes,
        ..Limits::default()
    };
    let defaults = Limits::default();
    let enough = (defaults.body_file_max_bytes, defaults.body_files_max_bytes);
    let body = text(5 * MIB);
    for (what, body_files, limits) in [
        ("a full disk", files("", u64::MAX), limits(enough.0, enough.1)),
        ("no directory", files("none", 0), limits(enough.0, enough.1)),
        ("a large body", files("", 0), limits(2 * MIB, enough.1)),
        ("many bodies", files("", 0), limits(enough.0, 2 << 20)),
    ] {
        let options = GatewayOptions {
            body_files: Some(body_files),
            limits,
            ..options.clone()
        };
        let (harness, _origin) = gateway(options).await;
        let response = upload(&harness, "POST /x", &body).await;
        let expected = [None, Some("chunked".to_owned())];
        assert_eq!(framing(&response, &body), expected, "{what}");
        harness.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_space_of_a_body_is_free_again_after_its_request() {
    let (_directory, options) = buffering();
    let limits = Limits {
        body_files_max_bytes: 3 << 20,
        ..Limits::default()
    };
    let (harness, _origin) = gateway(GatewayOptions { limits, ..options }).await;
    let body = text(2 * MIB + 1);
    for _ in 0..3 {
        until("there is room for the body", async || {
            let response = upload(&harness, "POST /x", &body).await;
            framing(&response, &body)[0].is_some()
        })
        .await;
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_gets_nothing_of_a_large_body_that_is_refused_or_broken_off() {
    let (_directory, options) = buffering();
    let options = GatewayOptions {
        client_max_body_size_bytes: 3 << 20,
        ..options
    };
    let (harness, origin) = gateway(options).await;
    let mut client = RawClient::connect(harness.address()).await;
    // The end of the body is not awaited.
    send_chunks(&mut client, "POST /x", &text(4 * MIB)).await;
    assert_eq!(client.read_response().await.status, 413);
    drop(client);
    let mut client = RawClient::connect(harness.address()).await;
    send_chunks(&mut client, "POST /x", &text(2 * MIB)).await;
    drop(client);
    until("the connections are closed", async || {
        harness.gateway.status().counters().connections_active == 0
    })
    .await;
    assert_eq!(origin.hits(), 0);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_early_response_to_a_buffered_body_keeps_the_connection() {
    let (_directory, options) = buffering();
    let (harness, _origin) = gateway(options).await;
    let mut client = RawClient::connect(harness.address()).await;
    send_chunks(&mut client, "POST /early", &text(5 * MIB)).await;
    client.send(b"0\r\n\r\n").await;
    let response = client.read_response().await;
    assert_eq!(
        (response.status, response.header("connection")),
        (413, Some("keep-alive"))
    );
    client.send(b"GET /x HTTP/1.1\r\nHost: a\r\n\r\n").await;
    assert_eq!(client.read_response().await.status, 200);
    drop(client);
    harness.close().await;
}
