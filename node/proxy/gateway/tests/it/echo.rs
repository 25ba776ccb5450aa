//! The built-in echo as the host of services and targets.

use crate::{
    harness::TestGateway,
    raw_client::{fetch, get, until},
};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use troop_test_kit::response::Response as RawResponse;

const HOST: &str = "echo.troop.internal";

async fn gateway_with(service: Value) -> TestGateway {
    let gateway = TestGateway::plain().await;
    let service = gateway.insert("services", service).await;
    gateway.route("/x", Some(service), json!({})).await;
    gateway
}

fn document(response: &RawResponse) -> Value {
    serde_json::from_slice(&response.body).unwrap_or_else(|_| panic!("{response:?}"))
}

fn post(body: &str) -> String {
    format!(
        "POST /x/a%20b?c=d&e HTTP/1.1\r\nHost: gw.test\r\nX-Twice: 1\r\nX-Twice: 2\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn the_echo_shows_the_request_as_the_service_gets_it() {
    let gateway = gateway_with(json!({"host": HOST, "port": 9000, "path": "/base"})).await;
    let response = fetch(gateway.address(), &post("hello")).await;
    assert_eq!(response.status, 200);
    assert_eq!(response.header("content-type"), Some("application/json"));
    let mut echoed = document(&response);
    let headers = echoed["headers"].take();
    assert_eq!(
        echoed,
        json!({"method": "POST", "path": "/base/a%20b", "query": "c=d&e", "headers": null, "body": "hello", "port": 9000})
    );
    assert_eq!(headers["host"], "echo.troop.internal:9000");
    assert_eq!(headers["x-twice"], "1, 2");
    assert_eq!(headers["x-forwarded-host"], "gw.test");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_echo_responds_with_any_status_and_late() {
    let gateway = gateway_with(json!({"host": HOST, "retries": 0})).await;
    for status in [204, 418, 503] {
        let response = get(gateway.address(), &format!("/x/status/{status}"), "").await;
        assert_eq!(response.status, status);
    }
    let impatient = gateway_with(json!({"host": HOST, "retries": 0, "read_timeout": 50})).await;
    assert_eq!(get(impatient.address(), "/x/delay/100", "").await.status, 504);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_echo_refuses_a_body_over_its_limit() {
    let gateway = gateway_with(json!({"host": HOST})).await;
    for (bytes, status) in [(256 << 10, 200), ((256 << 10) + 1, 413), (4 << 20, 413)] {
        let response = fetch(gateway.address(), &post(&"a".repeat(bytes))).await;
        assert_eq!(response.status, status, "{bytes} bytes");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn targets_of_the_echo_are_told_apart_by_their_ports() {
    let gateway = TestGateway::plain().await;
    let targets = [format!("{HOST}:80"), format!("{HOST}:9002")];
    gateway.upstream(&targets, json!({})).await;
    let mut hosts = BTreeMap::new();
    for _ in 0..4 {
        let echoed = document(&get(gateway.address(), "/x", "").await);
        hosts.insert(echoed["port"].to_string(), echoed["headers"]["host"].clone());
    }
    assert_eq!(json!(hosts), json!({"80": HOST, "9002": targets[1]}));
}

#[tokio::test(flavor = "multi_thread")]
async fn health_checks_reach_the_echo() {
    let gateway = TestGateway::plain().await;
    let active = json!({
        "http_path": "/status/500",
        "healthy": {"interval": 0.05}, "unhealthy": {"interval": 0.05, "http_failures": 1},
    });
    let checks = json!({"healthchecks": {"active": active}});
    let upstream = gateway.upstream(&[format!("{HOST}:80")], checks).await;
    until("the target is down", async || {
        BTreeSet::from_iter(gateway.up(upstream).into_values()) == BTreeSet::from([false])
    })
    .await;
    assert_eq!(get(gateway.address(), "/x", "").await.status, 503);
}
