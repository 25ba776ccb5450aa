//! The `timeouts` and `retry` of routes.

use crate::{
    grpc::{Behavior, Http2Server},
    harness::TestGateway,
    origin::Origin,
    raw_client::{RawClient, fetch, get},
};
use serde_json::{Value, json};
use std::{
    io::Write as _,
    time::{Duration, Instant},
};
use troop_test_kit::{listener::Listener, received::Requests};

async fn route(harness: &TestGateway, path: &str, origin: &Origin, fields: Value) {
    let service = harness.service(origin, json!({})).await;
    harness.route(path, Some(service), fields).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn listed_statuses_and_safe_errors_are_retried_as_often_as_the_route_says() {
    let (harness, origin) = (TestGateway::plain().await, Origin::start("a"));
    route(
        &harness,
        "/x",
        &origin,
        json!({"retry": {"attempts": 2, "statuses": [500]}}),
    )
    .await;
    let large = "x".repeat(2 << 20);
    for (line, body, status, hits) in [
        ("GET /x/500", "", 500, 3),
        ("GET /x/503", "", 503, 1),
        ("POST /x/500", "abc", 500, 3),
        ("POST /x/500", large.as_str(), 500, 1),
        ("PUT /x/drop", "abc", 502, 3),
        ("POST /x/drop", "abc", 502, 1),
    ] {
        let before = origin.hits();
        let request = format!(
            "{line} HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let response = fetch(harness.address(), &request).await;
        assert_eq!(response.status, status, "{line}");
        // An idle connection that ends without a response does not count, and each attempt can find one.
        let allowed = hits..=hits * (1 + usize::from(status == 502 && hits > 1));
        assert!(
            allowed.contains(&(origin.hits() - before)),
            "{line}: {}",
            origin.hits() - before
        );
        assert!(
            status == 502 || response.echoed("body ").as_deref() == Some(body),
            "{line}"
        );
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_waits_and_goes_to_another_target_with_the_whole_body() {
    let harness = TestGateway::plain().await;
    let (good, bad) = (Origin::start("good"), Origin::start("bad"));
    bad.force_status(503);
    let targets = [good.address.to_string(), bad.address.to_string()];
    harness
        .upstream(
            &targets,
            json!({"algorithm": "consistent-hashing", "hash_on": "path"}),
        )
        .await;
    let service = harness.insert("services", json!({"host": "u"})).await;
    let retry = json!({"statuses": [503], "backoff": 20});
    harness.route("/y", Some(service), json!({"retry": retry})).await;
    let (mut client, started) = (RawClient::connect(harness.address()).await, Instant::now());
    for number in 0..40 {
        let head = format!("POST /y/p{number} HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n");
        client
            .send(format!("{head}2\r\nab\r\n1\r\nc\r\n0\r\n\r\n").as_bytes())
            .await;
        let response = client.read_response().await;
        assert_eq!(
            (response.status, response.echoed("body ").as_deref()),
            (200, Some("abc"))
        );
    }
    assert!(bad.hits() > 0 && started.elapsed() >= Duration::from_millis(20 * bad.hits() as u64));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timeout_of_the_route_ends_an_attempt_or_the_request() {
    let (harness, origin) = (TestGateway::plain().await, Origin::start("a"));
    let retry = json!({"attempts": 100, "statuses": [500], "backoff": 60_000});
    for (path, fields, end) in [
        ("/request", json!({"timeouts": {"request": 100}}), "hang"),
        ("/attempt", json!({"timeouts": {"attempt": 100}}), "hang"),
        (
            "/read",
            json!({"timeouts": {"read": 100}, "retry": {"attempts": 0}}),
            "hang",
        ),
        (
            "/backoff",
            json!({"timeouts": {"request": 100}, "retry": retry}),
            "500",
        ),
    ] {
        route(&harness, path, &origin, fields).await;
        assert_eq!(
            get(harness.address(), &format!("{path}/{end}"), "").await.status,
            504,
            "{path}"
        );
    }
    let before = harness.gateway.status().counters().retries_total;
    route(
        &harness,
        "/each",
        &origin,
        json!({"timeouts": {"attempt": 100}, "retry": {"attempts": 2}}),
    )
    .await;
    assert_eq!(get(harness.address(), "/each/hang", "").await.status, 504);
    assert_eq!(harness.gateway.status().counters().retries_total - before, 2);
    // The other one may not have counted the connections of the attempts above yet.
    let origin = Origin::start("b");
    route(
        &harness,
        "/long",
        &origin,
        json!({"timeouts": {"request": 60_000}}),
    )
    .await;
    let mut client = RawClient::connect(harness.address()).await;
    for end in ["big", "chunks", "empty", "plain"] {
        client
            .send(format!("GET /long/{end} HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes())
            .await;
        assert_eq!(client.read_response().await.status, 200, "{end}");
    }
    assert_eq!(origin.connections(), 1, "the connection is used again");
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_that_outlasts_the_timeout_ends_early() {
    let harness = TestGateway::plain().await;
    let endless = Listener::start(|mut stream, _| {
        let mut requests = Requests::new(stream);
        requests.read()?;
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhello")?;
        requests.read().map(drop)
    });
    let service = json!({"host": "127.0.0.1", "port": endless.address().port(), "read_timeout": 600_000});
    let service = harness.insert("services", service).await;
    harness
        .route("/x", Some(service), json!({"timeouts": {"request": 2000}}))
        .await;
    let mut client = RawClient::connect(harness.address()).await;
    client.send(b"GET /x HTTP/1.1\r\nHost: a\r\n\r\n").await;
    assert_eq!(client.read_head_response().await.status, 200);
    assert!(client.read_response_or_end().await.is_none());
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn any_request_can_go_to_a_service_over_http2() {
    let harness = TestGateway::plain().await;
    for (path, behavior, status) in [("/echo", Behavior::Echo, 200), ("/silent", Behavior::Silent, 504)] {
        let server = Http2Server::start(behavior).await;
        let service = json!({"host": "127.0.0.1", "port": server.address.port(), "http2": true});
        let service = harness.insert("services", service).await;
        let attempt = if status == 200 { 60_000 } else { 100 };
        let fields = json!({"timeouts": {"attempt": attempt}, "retry": {"attempts": 1}});
        harness.route(path, Some(service), fields).await;
        let request = format!("PUT {path} HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\n\r\nabc");
        let response = fetch(harness.address(), &request).await;
        assert_eq!(response.status, status);
        assert_eq!(
            response.header("seen-content-length"),
            (status == 200).then_some("3")
        );
        assert!(
            status != 200 || response.text().contains("abc"),
            "{}",
            response.text()
        );
    }
    harness.close().await;
}
