//! Trailers in both directions, between all combinations of HTTP versions.

use crate::{
    grpc::{self, Behavior, Http2Server, field},
    harness::TestGateway,
    http2::{Http2Client, Http2Response},
    origin::Origin,
    raw_client::{RawClient, fetch, get},
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request};
use serde_json::json;
use troop_test_kit::response::Response as RawResponse;

/// A gateway for HTTP/1.1 and HTTP/2 clients with an HTTP/1.1 origin at `/` (at `/unbuffered` without
/// buffering) and an HTTP/2 server at `/call`.
async fn harness() -> (TestGateway, Origin) {
    let (harness, origin) = (grpc::harness().await, Origin::start("a"));
    let service = harness.service(&origin, json!({})).await;
    harness.route("/", Some(service), json!({})).await;
    let unbuffered = json!({"request_buffering": false});
    harness.route("/unbuffered", Some(service), unbuffered).await;
    let server = Http2Server::start(Behavior::Echo).await;
    let host = json!({"host": "127.0.0.1", "port": server.address.port(), "protocol": "grpc"});
    let service = harness.insert("services", host).await;
    harness.route("/call", Some(service), json!({})).await;
    (harness, origin)
}

/// A chunked request with these trailers.
fn chunked(path: &str, head: &str, trailer_lines: &str) -> String {
    format!(
        "POST {path} HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n{head}\r\n5\r\nhello\r\n0\r\n{trailer_lines}\r\n"
    )
}

fn fields(lines: &[(&'static str, &'static str)]) -> HeaderMap {
    let mut map = HeaderMap::new();
    for (name, value) in lines {
        map.append(HeaderName::from_static(name), HeaderValue::from_static(value));
    }
    map
}

async fn post_http2(harness: &TestGateway, path: &str, trailers: Option<HeaderMap>) -> Http2Response {
    let request = Request::builder()
        .method(Method::POST)
        .uri(format!("http://gw.test{path}"));
    let request = request.body(()).expect("a request");
    let client = Http2Client::connect(harness.address()).await;
    client
        .fetch_with_trailers(request, "hello", trailers)
        .await
        .expect("a response")
}

/// The trailers that the origin received.
fn trailers_in(text: &str) -> Vec<&str> {
    text.lines()
        .filter_map(|line| line.strip_prefix("trailer "))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn http1_request_trailers_are_forwarded_with_and_without_buffering() {
    let (harness, _origin) = harness().await;
    for path in ["/x", "/unbuffered"] {
        let request = chunked(
            path,
            "Trailer: X-Sum, Host\r\n",
            "X-Sum: 1\r\nX-Sum: 2\r\nHost: evil\r\n",
        );
        let response = fetch(harness.address(), &request).await;
        let text = response.text();
        assert_eq!(trailers_in(&text), ["x-sum: 1", "x-sum: 2"], "{path}: {text}");
        assert_eq!(response.echoed("body ").as_deref(), Some("hello"));
        assert_eq!(response.echoed("Trailer: ").as_deref(), Some("x-sum"));
        assert!(text.contains("Transfer-Encoding: chunked") && !text.contains("Content-Length"));
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_streamed_body_keeps_its_trailers() {
    let (harness, origin) = harness().await;
    let mut client = RawClient::connect(harness.address()).await;
    client
        .send(b"POST /unbuffered HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n")
        .await;
    crate::raw_client::until("the request under way", async || origin.hits() == 1).await;
    client.send(b"0\r\nX-Sum: 1\r\n\r\n").await;
    let text = client.read_response().await.text();
    assert_eq!(trailers_in(&text), ["x-sum: 1"], "{text}");
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn http2_request_trailers_are_forwarded() {
    let (harness, _origin) = harness().await;
    let response = post_http2(
        &harness,
        "/x",
        Some(fields(&[("x-sum", "1"), ("authorization", "x")])),
    )
    .await;
    assert_eq!(trailers_in(&response.body), ["x-sum: 1"], "{}", response.body);
    let nothing = post_http2(&harness, "/x", None).await;
    assert!(nothing.body.contains("Content-Length: 5"), "{}", nothing.body);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn request_trailers_are_forwarded_to_http2_upstreams() {
    let (harness, _origin) = harness().await;
    let response = post_http2(
        &harness,
        "/call",
        Some(fields(&[("x-sum", "1"), ("x-consumer-id", "me")])),
    )
    .await;
    let trailers = response.trailers.expect("trailers");
    assert_eq!(field(&trailers, "seen-x-sum"), Some("1"));
    assert_eq!(field(&trailers, "seen-x-consumer-id"), None);
    // Over HTTP/1.1, only the gRPC status is announced in `Trailer`, so only it is forwarded.
    let request = chunked("/call", "TE: trailers\r\n", "grpc-status: 7\r\nX-Sum: 1\r\n");
    let response = fetch(harness.address(), &request).await;
    assert_eq!((response.status, response.text().as_str()), (200, "hello"));
    assert_eq!(response.header("trailer"), Some("grpc-status, grpc-message"));
    assert_eq!(response.trailers, ["grpc-status: 0"]);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_http1_client_with_te_trailers_gets_the_announced_response_trailers() {
    let (harness, _origin) = harness().await;
    let response = get(harness.address(), "/trailers", "TE: trailers\r\n").await;
    assert_eq!(response.trailers, ["x-sum: 1", "x-sum: 2"]);
    assert_eq!(response.header("trailer"), Some("X-Sum, Host, Set-Cookie"));
    assert_eq!(response.echoed("TE: ").as_deref(), Some("trailers"));
    let without_te = get(harness.address(), "/trailers", "").await;
    assert_eq!((without_te.status, without_te.trailers.len()), (200, 0));
    assert_eq!(
        (without_te.header("trailer"), without_te.echoed("TE: ")),
        (None, None)
    );
    let old = "GET /trailers HTTP/1.0\r\nHost: a\r\nTE: trailers\r\n\r\n";
    let old = fetch(harness.address(), old).await;
    assert_eq!(old.echoed("target ").as_deref(), Some("/trailers"));
    assert!(!old.text().contains("x-sum"), "{}", old.text());
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_http2_client_gets_all_allowed_response_trailers() {
    let (harness, _origin) = harness().await;
    let response = post_http2(&harness, "/trailers", None).await;
    assert_eq!(response.line("body "), Some("hello"));
    let trailers = response.trailers.expect("trailers");
    let expected = fields(&[("x-sum", "1"), ("x-sum", "2"), ("x-unannounced", "u")]);
    assert_eq!(trailers, expected);
    assert!(post_http2(&harness, "/chunks", None).await.trailers.is_none());
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_are_reused_after_trailers() {
    let (harness, origin) = harness().await;
    let mut client = RawClient::connect(harness.address()).await;
    // After the first response it is known that the origin keeps connections open.
    for _ in 0..2 {
        client.send(b"GET /trailers HTTP/1.1\r\nHost: a\r\n\r\n").await;
        assert_eq!(client.read_response().await.status, 200);
    }
    for _ in 0..3 {
        client
            .send(chunked("/trailers", "TE: trailers\r\n", "X-Sum: 1\r\n").as_bytes())
            .await;
        let response: RawResponse = client.read_response().await;
        assert_eq!(
            (response.trailers.len(), trailers_in(&response.text()).len()),
            (2, 1)
        );
    }
    drop(client);
    assert_eq!(origin.connections(), 1, "the upstream connection is reused");
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn too_large_or_malformed_request_trailers_are_rejected() {
    let (harness, origin) = harness().await;
    let many = "X-Sum: 1\r\n".repeat(65);
    let large = format!("X-Sum: {}\r\n", "x".repeat(33 * 1024));
    for trailer_lines in [
        "Bad Trailer\r\n",
        "X-A : 1\r\n",
        "X-A: 1\r\n folded\r\n",
        &many,
        &large,
    ] {
        let mut client = RawClient::connect(harness.address()).await;
        client.send(chunked("/x", "", trailer_lines).as_bytes()).await;
        assert_eq!(client.read_response().await.status, 400, "{trailer_lines:?}");
        assert!(client.is_ended().await, "{trailer_lines:?}");
    }
    assert_eq!(origin.hits(), 0);
    let mut lines = HeaderMap::new();
    for _ in 0..65 {
        lines.append("x-sum", HeaderValue::from_static("1"));
    }
    assert_eq!(post_http2(&harness, "/x", Some(lines)).await.status, 400);
    assert_eq!(origin.hits(), 0);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_response_trailers_are_dropped() {
    let (harness, _origin) = harness().await;
    for path in ["/many-trailers", "/bad-trailers"] {
        let response = get(harness.address(), path, "TE: trailers\r\n").await;
        assert_eq!((response.status, response.trailers.len()), (200, 0), "{path}");
        assert_eq!(response.echoed("target ").as_deref(), Some(path));
        let response = post_http2(&harness, path, None).await;
        assert_eq!(
            (response.line("body "), response.trailers.is_none()),
            (Some("hello"), true),
            "{path}"
        );
    }
    harness.close().await;
}
