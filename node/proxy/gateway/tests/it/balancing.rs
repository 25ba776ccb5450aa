//! Weighted balancing, retries and name resolution. The responding backend is identified by its name in the
//! response.

use crate::{
    harness::{TestGateway, any_port},
    origin::Origin,
    raw_client::{get, until},
};
use serde_json::json;
use std::collections::BTreeMap;

/// The address of a port that no process listens on or gets while the tests run.
pub fn closed_port() -> String {
    let bound = tokio::net::TcpSocket::new_v4().expect("a socket");
    bound.bind(any_port()).expect("a port");
    let address = bound.local_addr().expect("an address");
    std::mem::forget(bound);
    address.to_string()
}

/// Number of responses per origin name, or per status for responses of the gateway.
pub async fn count_responses(harness: &TestGateway, target: &str, times: usize) -> BTreeMap<String, usize> {
    let mut responses = BTreeMap::new();
    for _ in 0..times {
        let response = get(harness.address(), target, "").await;
        let origin = response
            .echoed("origin ")
            .unwrap_or_else(|| response.status.to_string());
        *responses.entry(origin).or_default() += 1;
    }
    responses
}

/// The expected result of [`count_responses`].
pub fn counts(pairs: &[(&str, usize)]) -> BTreeMap<String, usize> {
    pairs
        .iter()
        .map(|(name, count)| (name.to_string(), *count))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_distributed_by_weight() {
    let (harness, a, b) = (TestGateway::plain().await, Origin::start("a"), Origin::start("b"));
    let upstream = harness.insert("upstreams", json!({"name": "u"})).await;
    let target = |origin: &Origin, weight: u32| json!({"upstream": {"id": upstream}, "target": origin.address.to_string(), "weight": weight});
    harness.insert("targets", target(&a, 100)).await;
    let second = harness.insert("targets", target(&b, 300)).await;
    let service = harness.insert("services", json!({"host": "u", "port": 1})).await;
    harness.route("/x", Some(service), json!({})).await;
    assert_eq!(
        count_responses(&harness, "/x", 40).await,
        counts(&[("a", 10), ("b", 30)])
    );
    harness.update("targets", second, json!({"weight": 0})).await;
    assert_eq!(count_responses(&harness, "/x", 10).await, counts(&[("a", 10)]));
    let status = harness
        .gateway
        .status()
        .upstream_status(upstream)
        .expect("status");
    let weights: Vec<u32> = status.targets.iter().map(|t| t.weight).collect();
    assert_eq!(weights.iter().sum::<u32>(), 100);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_goes_to_another_target() {
    let harness = TestGateway::plain().await;
    let a = Origin::start("a");
    let upstream = harness.insert("upstreams", json!({"name": "u"})).await;
    for target in [a.address.to_string(), closed_port()] {
        harness
            .insert("targets", json!({"upstream": {"id": upstream}, "target": target}))
            .await;
    }
    let service = harness.insert("services", json!({"host": "u"})).await;
    harness.route("/x", Some(service), json!({})).await;
    assert_eq!(count_responses(&harness, "/x", 20).await, counts(&[("a", 20)]));
    assert!(harness.gateway.status().counters().retries_total > 0);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upstream_without_targets_is_503() {
    let harness = TestGateway::plain().await;
    harness.insert("upstreams", json!({"name": "u"})).await;
    let service = harness.insert("services", json!({"host": "u"})).await;
    harness.route("/x", Some(service), json!({})).await;
    let response = get(harness.address(), "/x", "").await;
    assert_eq!(response.status, 503);
    assert!(
        response
            .text()
            .contains("failure to get a peer from the ring-balancer")
    );
    assert!(response.header("x-kong-response-latency").is_some() && response.header("via").is_none());
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upstream_takes_precedence_over_a_dns_name() {
    let (harness, a, b) = (TestGateway::plain().await, Origin::start("a"), Origin::start("b"));
    let service = harness.service(&a, json!({"host": "localhost"})).await;
    harness.route("/x", Some(service), json!({})).await;
    assert_eq!(count_responses(&harness, "/x", 3).await, counts(&[("a", 3)]));
    let upstream = harness.insert("upstreams", json!({"name": "localhost"})).await;
    let target = json!({"upstream": {"id": upstream}, "target": format!("localhost:{}", b.address.port())});
    harness.insert("targets", target).await;
    assert_eq!(count_responses(&harness, "/x", 3).await, counts(&[("b", 3)]));
    until("the target's address", async || {
        harness
            .gateway
            .status()
            .upstream_status(upstream)
            .is_some_and(|f| !f.targets[0].addresses.is_empty())
    })
    .await;
    harness.delete("upstreams", upstream).await;
    assert_eq!(count_responses(&harness, "/x", 3).await, counts(&[("a", 3)]));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_name_without_an_address_is_503() {
    let harness = TestGateway::plain().await;
    // The dot at the end keeps the machine's search domains out of this.
    let service = harness
        .insert("services", json!({"host": "does-not-exist.invalid."}))
        .await;
    harness.route("/x", Some(service), json!({})).await;
    let response = get(harness.address(), "/x", "").await;
    assert_eq!(response.status, 503);
    assert!(response.text().contains("name resolution failed"));
    harness.close().await;
}
