//! What clients can rely on over HTTP/1.1. Other pages test bodies, trailers, limits and refused requests.

use crate::{
    harness::{TestGateway, options},
    origin::Origin,
    raw_client::{RawClient, TIMEOUT, get, until},
};
use serde_json::json;
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use troop_gateway::{GatewayOptions, Limits};

async fn harness() -> (TestGateway, Origin) {
    let (harness, origin) = (TestGateway::plain().await, Origin::start("a"));
    harness.route_to("/", &origin, json!({})).await;
    (harness, origin)
}

/// A gateway in front of a listener that the test reads and answers itself.
pub async fn with_listener() -> (TestGateway, TcpListener) {
    with_listener_and(options()).await
}

pub async fn with_listener_and(options: GatewayOptions) -> (TestGateway, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let harness = TestGateway::build(options, Vec::new()).await;
    let service = harness
        .insert("services", json!({"host": "127.0.0.1", "port": port}))
        .await;
    harness.route("/", Some(service), json!({})).await;
    (harness, listener)
}

/// Accepts the gateway's connection and reads a request head.
pub async fn accept_request(listener: &TcpListener) -> (TcpStream, String) {
    let (mut stream, _) = listener.accept().await.expect("a connection");
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        assert!(stream.read_buf(&mut head).await.expect("a request") > 0);
    }
    (stream, String::from_utf8(head).expect("text"))
}

/// What one read returns.
async fn read_once(client: &mut RawClient<TcpStream>) -> String {
    let mut piece = vec![0; 64 * 1024];
    let read = tokio::time::timeout(TIMEOUT, client.stream.read(&mut piece)).await;
    piece.truncate(read.expect("something in time").expect("something"));
    String::from_utf8(piece).expect("text")
}

#[tokio::test(flavor = "multi_thread")]
async fn header_names_keep_their_spelling_in_both_directions() {
    let (harness, listener) = with_listener().await;
    let mut client = RawClient::connect(harness.address()).await;
    client
        .send(b"GET / HTTP/1.1\r\nHost: a\r\nSOAPAction: x\r\nx-Odd:1\r\n\r\n")
        .await;
    let (mut origin, request) = accept_request(&listener).await;
    assert!(request.contains("\r\nSOAPAction: x\r\nx-Odd: 1\r\n"), "{request}");
    let response = b"HTTP/1.1 200 OK\r\nETag: 1\r\nX-DEVICE: y\r\nContent-Length: 2\r\n\r\nhi";
    origin.write_all(response).await.expect("a gateway");
    let response = read_once(&mut client).await;
    assert!(response.contains("\r\nETag: 1\r\nX-DEVICE: y\r\n"), "{response}");
    assert!(
        response.ends_with("\r\n\r\nhi"),
        "head and body are sent at once: {response}"
    );
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_is_forwarded_as_sent() {
    let (harness, _origin) = harness().await;
    let response = get(harness.address(), "/x?q=\"<a>`|{}\\^&b=%zz", "").await;
    assert_eq!(
        response.echoed("target ").as_deref(),
        Some("/x?q=\"<a>`|{}\\^&b=%zz")
    );
    let mut client = RawClient::connect(harness.address()).await;
    client.send(b"GET /x?q=\xe9 HTTP/1.1\r\nHost: a\r\n\r\n").await;
    let response = client.read_response().await;
    assert_eq!(response.echoed("target ").as_deref(), Some("/x?q=%E9"));
    drop(client);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_may_arrive_byte_by_byte() {
    let (harness, _origin) = harness().await;
    let mut client = RawClient::connect(harness.address()).await;
    let request =
        "POST /x HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n1\r\n!\r\n0\r\n\r\n";
    client.stream.set_nodelay(true).expect("a socket");
    for byte in request.as_bytes() {
        client.send(&[*byte]).await;
    }
    assert_eq!(
        client.read_response().await.echoed("body ").as_deref(),
        Some("hello!")
    );
    drop(client);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_requests_with_bodies_are_answered_in_order() {
    let (harness, _origin) = harness().await;
    let mut client = RawClient::connect(harness.address()).await;
    let measured = "POST /a HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\n\r\none";
    let chunked = "POST /b HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n3\r\ntwo\r\n0\r\n\r\n";
    client
        .send([measured, chunked].concat().repeat(3).as_bytes())
        .await;
    for _ in 0..3 {
        for body in ["one", "two"] {
            assert_eq!(
                client.read_response().await.echoed("body ").as_deref(),
                Some(body)
            );
        }
    }
    drop(client);
    harness.close().await;
}

/// What one request leaves behind does not change how the next one is read.
#[tokio::test(flavor = "multi_thread")]
async fn pipelined_requests_are_read_alike_however_they_are_split() {
    let (harness, origin) = (TestGateway::plain().await, Origin::start("a"));
    harness.route_to("/x", &origin, json!({})).await;
    let requests = [
        ("GET /x HTTP/1.1\r\nHost: a\r\n\r\n", 200, ""),
        (
            "POST /x HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nhello",
            200,
            "hello",
        ),
        (
            "POST /x HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhe\r\n3;a=b\r\nllo\r\n0\r\n\r\n",
            200,
            "hello",
        ),
        // The body of a refused request is not a request.
        (
            "POST /none HTTP/1.1\r\nHost: a\r\nContent-Length: 26\r\n\r\nGET /x HTTP/1.1\r\nHost: a\r\n",
            404,
            "",
        ),
        (
            "\r\n\nPUT /x HTTP/1.2\nHost: a\nContent-Length: 2\n\nhi",
            200,
            "hi",
        ),
    ];
    let text: String = requests.iter().map(|(request, ..)| *request).collect();
    let text = text.repeat(3);
    for size in [1, 2, 3, 7, 40, 64, 1000] {
        let mut client = RawClient::connect(harness.address()).await;
        client.stream.set_nodelay(true).expect("a socket");
        for piece in text.as_bytes().chunks(size) {
            client.send(piece).await;
            tokio::task::yield_now().await;
        }
        for (request, status, body) in requests.iter().cycle().take(3 * requests.len()) {
            let response = client.read_response().await;
            assert_eq!(response.status, *status, "{request:?} in pieces of {size}");
            let echoed = response.echoed("body ").unwrap_or_default();
            assert_eq!(echoed, *body, "{request:?} in pieces of {size}");
        }
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_sends_its_body_at_once_gets_no_100_continue() {
    let (harness, _origin) = harness().await;
    let mut client = RawClient::connect(harness.address()).await;
    client
        .send(b"POST /x HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\nhello")
        .await;
    assert_eq!(client.read_response().await.status, 200);
    drop(client);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_given_up_when_its_client_leaves() {
    let (harness, listener) = with_listener().await;
    for half_closes in [false, true] {
        let mut client = RawClient::connect(harness.address()).await;
        client.send(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
        let (mut origin, _) = accept_request(&listener).await;
        if half_closes {
            client.stream.shutdown().await.expect("a gateway");
        } else {
            drop(client);
        }
        let end = tokio::time::timeout(TIMEOUT, origin.read(&mut [0; 8])).await;
        assert_eq!(end.expect("an end in time").expect("an end"), 0);
    }
    harness.close().await;
}

/// A server that pushes events may send nothing for long.
#[tokio::test(flavor = "multi_thread")]
async fn a_response_is_given_up_when_its_client_leaves_between_two_parts() {
    let (harness, listener) = with_listener().await;
    let mut client = RawClient::connect(harness.address()).await;
    client.send(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
    let (mut origin, _) = accept_request(&listener).await;
    let event = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nevent\r\n";
    origin.write_all(event).await.expect("a gateway");
    let mut received = String::new();
    while !received.contains("event") {
        received += &read_once(&mut client).await;
    }
    drop(client);
    let end = tokio::time::timeout(TIMEOUT, origin.read(&mut [0; 8])).await;
    assert_eq!(end.expect("an end in time").expect("an end"), 0);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_reads_nothing_is_disconnected() {
    let limits = Limits {
        send_timeout: Duration::from_millis(300),
        // Longer than the test, so that only `send_timeout` can end the connection.
        rate_grace: Duration::from_secs(600),
        ..Limits::default()
    };
    let harness = TestGateway::build(GatewayOptions { limits, ..options() }, Vec::new()).await;
    let origin = Origin::start("a");
    harness.route_to("/", &origin, json!({})).await;
    let mut client = RawClient::connect(harness.address()).await;
    // More than the kernel's buffers hold.
    let many = b"GET /big HTTP/1.1\r\nHost: a\r\n\r\n".repeat(32);
    client.send(&many).await;
    until("the connection is closed", async || {
        let counters = harness.gateway.status().counters();
        counters.connections_accepted == 1 && counters.connections_active == 0
    })
    .await;
    drop(client);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_sends_more_than_is_answered_gets_its_last_response() {
    let (harness, _origin) = harness().await;
    let mut client = RawClient::connect(harness.address()).await;
    let last = "GET /big HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
    let more = "GET /x HTTP/1.1\r\nHost: a\r\n\r\n".repeat(100);
    client.send([last, &more].concat().as_bytes()).await;
    let response = client.read_response().await;
    assert_eq!(
        (response.header("connection"), response.body.len()),
        (Some("close"), 1 << 20)
    );
    drop(client);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_response_is_whole_and_followed_by_the_end_of_the_connection() {
    let (harness, _origin) = harness().await;
    for (path, more) in [("/x", ""), ("/x", "\r\n"), ("/chunks", ""), ("/big", "")] {
        let mut client = RawClient::connect(harness.address()).await;
        let request = format!("GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n{more}");
        client.send(request.as_bytes()).await;
        assert_eq!(client.read_response().await.status, 200, "{path}");
        assert!(client.buffer.is_empty(), "{path}");
        assert_eq!(read_once(&mut client).await, "", "{path}");
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn http_1_0_clients_get_a_body_of_unknown_length_until_the_connection_ends() {
    let (harness, _origin) = harness().await;
    let mut client = RawClient::connect(harness.address()).await;
    client
        .send(b"GET /chunks HTTP/1.0\r\nHost: a\r\nConnection: keep-alive\r\n\r\n")
        .await;
    let response = client.read_response().await;
    assert_eq!(response.header("connection"), Some("close"));
    assert_eq!(response.echoed("target ").as_deref(), Some("/chunks"));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_head_that_takes_too_long_is_answered_with_408() {
    let limits = Limits {
        head_timeout: Duration::from_millis(200),
        ..Limits::default()
    };
    let harness = TestGateway::build(GatewayOptions { limits, ..options() }, Vec::new()).await;
    let mut client = RawClient::connect(harness.address()).await;
    client.send(b"GET / HTTP/1.1\r\nHost").await;
    let response = client.read_response().await;
    assert_eq!(
        (response.status, response.header("connection")),
        (408, Some("close"))
    );
    assert!(response.header("x-kong-request-id").is_some());
    drop(client);
    harness.close().await;
}
