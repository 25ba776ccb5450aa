//! What a service learns of the address that its client has used.

use crate::{
    harness::{TestGateway, options},
    http2::{self, Http2Client},
    http3,
    origin::Origin,
    raw_client::{RawClient, fetch},
};
use serde_json::json;
use troop_gateway::{GatewayOptions, Limits};
use troop_test_kit::wire::Request;

/// Adds the routes `/kong`, with `preserve_host` alone, and `/app`, which has `preserve_port` too.
async fn add_routes(harness: &TestGateway, origin: &Origin) {
    let service = Some(harness.service(origin, json!({})).await);
    harness
        .route("/kong", service, json!({"preserve_host": true}))
        .await;
    harness
        .route(
            "/app",
            service,
            json!({"preserve_host": true, "preserve_port": true}),
        )
        .await;
}

/// `Host`, `X-Forwarded-Host` and `X-Forwarded-Port` in the response of an origin.
fn address_in(echo: &str) -> [String; 3] {
    let echo = echo.to_ascii_lowercase();
    ["host: ", "x-forwarded-host: ", "x-forwarded-port: "].map(|start| {
        let values: Vec<&str> = echo.lines().filter_map(|line| line.strip_prefix(start)).collect();
        values.join(", ")
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn with_preserve_port_the_three_headers_agree_and_other_routes_of_the_connection_are_unchanged() {
    let (harness, origin) = http2::harness(Limits::default()).await;
    add_routes(&harness, &origin).await;
    let own = harness.address().port().to_string();
    let direct = format!("a.test:{own}");
    let mut first = RawClient::connect(harness.address()).await;
    let second = Http2Client::connect(harness.address()).await;
    for (path, host, forwarded_host, port) in [
        ("/app", "a.test:9443", "a.test:9443", "9443"),
        ("/kong", "a.test:9443", "a.test", &own),
        ("/app", "[::1]:81", "[::1]:81", "81"),
        ("/app", "a.test", "a.test", "80"),
        ("/app", &direct, &direct, &own),
    ] {
        let forged = "X-Forwarded-Host: b.test:1\r\nX-Forwarded-Port: 1\r\nX-Forwarded-Proto: https\r\n";
        let request = |version| format!("GET {path} HTTP/{version}\r\nHost: {host}\r\n{forged}\r\n");
        let old = fetch(harness.address(), &request("1.0")).await;
        first.send(request("1.1").as_bytes()).await;
        let mut framed = http2::get(path);
        *framed.uri_mut() = format!("http://{host}{path}").parse().expect("a URI");
        let framed = second.fetch(framed, "").await.expect("a response");
        for echo in [old.text(), first.read_response().await.text(), framed.body] {
            assert_eq!(address_in(&echo), [host, forwarded_host, port], "{echo}");
        }
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_preserve_port_the_three_headers_agree_over_http3() {
    let (harness, origin) = http3::gateway(1, Limits::default()).await;
    add_routes(&harness, &origin).await;
    let client = http3::client(harness.address()).await;
    for (host, port) in [("a.test:9443", "9443"), ("a.test", "443")] {
        let response = client.send(&Request::get("/app").header("host", host)).await;
        assert_eq!(
            address_in(&response.expect("a response").text()),
            [host, host, port]
        );
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_preserve_port_the_port_follows_what_a_trusted_proxy_reports() {
    let trusting = GatewayOptions {
        trusted_ips: vec!["127.0.0.0/8".parse().expect("a range")],
        ..options()
    };
    let (harness, origin) = (TestGateway::build(trusting, Vec::new()).await, Origin::start("a"));
    add_routes(&harness, &origin).await;
    for (line, forwarded_host, port) in [
        ("X-Forwarded-Proto: https", "a.test", "443"),
        ("X-Forwarded-Host: b.test:9443", "b.test:9443", "9443"),
        ("X-Forwarded-Port: 7", "a.test", "7"),
    ] {
        let request = format!("GET /app HTTP/1.1\r\nHost: a.test\r\n{line}\r\n\r\n");
        let response = fetch(harness.address(), &request).await;
        assert_eq!(address_in(&response.text()), ["a.test", forwarded_host, port]);
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn preserve_port_puts_the_port_into_x_forwarded_host() {
    let (harness, origin) = (TestGateway::plain().await, Origin::start("a"));
    let service = Some(harness.service(&origin, json!({})).await);
    harness.route("/plain", service, json!({})).await;
    harness
        .route("/port", service, json!({"preserve_port": true}))
        .await;
    for (path, host, expected) in [
        ("/plain", "a.test:8000", "a.test"),
        ("/port", "a.test:8000", "a.test:8000"),
        ("/port", "[::1]:8000", "[::1]:8000"),
        ("/port", "a.test", "a.test"),
    ] {
        let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nX-Forwarded-Host: forged\r\n\r\n");
        let response = fetch(harness.address(), &request).await;
        assert_eq!(response.echoed("X-Forwarded-Host: ").as_deref(), Some(expected));
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn preserve_path_sends_the_path_unchanged_and_gets_past_no_other_route() {
    let (harness, origin) = (TestGateway::plain().await, Origin::start("a"));
    let service = Some(harness.service(&origin, json!({})).await);
    harness.route("/plain", service, json!({})).await;
    harness
        .route("/s3", service, json!({"preserve_path": true}))
        .await;
    harness.route("/s3/closed", None, json!({})).await;
    for (target, status, expected) in [
        ("/plain/a//b%7e?x=//", 200, Some("/a/b~?x=//")),
        ("/s3/a//b%7e?x=//", 200, Some("/a//b%7e?x=//")),
        ("/s3//a/./b/", 200, Some("//a/./b/")),
        ("/s3", 200, Some("/")),
        ("/s3//closed/a", 503, None),
        ("/s3/closed/../a", 400, None),
        ("/s3/closed/%2e%2e/a", 400, None),
    ] {
        let response = fetch(
            harness.address(),
            &format!("GET {target} HTTP/1.1\r\nHost: a\r\n\r\n"),
        )
        .await;
        assert_eq!(
            (response.status, response.echoed("target ").as_deref()),
            (status, expected),
            "{target}"
        );
    }
    harness.close().await;
}
