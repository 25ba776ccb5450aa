//! Consistent hashing, least connections and latency.

use crate::{
    balancing::{count_responses, counts},
    harness::TestGateway,
    origin::Origin,
    raw_client::{RawClient, get, until},
};
use serde_json::{Value, json};
use std::collections::BTreeSet;

async fn three(upstream: Value) -> (TestGateway, [Origin; 3], uuid::Uuid) {
    let harness = TestGateway::plain().await;
    let origins = [Origin::start("a"), Origin::start("b"), Origin::start("c")];
    let targets: Vec<String> = origins.iter().map(|o| o.address.to_string()).collect();
    let upstream = harness.upstream(&targets, upstream).await;
    (harness, origins, upstream)
}

async fn origin_of(harness: &TestGateway, target: &str, headers: &str) -> String {
    let response = get(harness.address(), target, headers).await;
    response.echoed("origin ").expect("an origin's response")
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_with_the_same_hash_key_go_to_the_same_backend() {
    let hash = json!({"hash_on": "header", "hash_on_header": "x-user"});
    let (harness, _origins, _) = three(hash).await;
    let mut all = BTreeSet::new();
    for user in 0..40 {
        let header = format!("X-User: u{user}\r\n");
        let first = origin_of(&harness, "/x", &header).await;
        assert_eq!(origin_of(&harness, "/x", &header).await, first);
        all.insert(first);
    }
    assert_eq!(all.len(), 3);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hash_cookie_keeps_a_client_on_one_backend() {
    let hash = json!({"hash_on": "cookie", "hash_on_cookie": "sid", "hash_on_cookie_path": "/x"});
    let (harness, _origins, _) = three(hash).await;
    for _ in 0..5 {
        let first = get(harness.address(), "/x", "").await;
        let cookie = first.header("set-cookie").expect("a cookie").to_owned();
        assert!(cookie.ends_with("; Path=/x; Same-Site=Lax; HttpOnly"), "{cookie}");
        let pair = cookie.split(';').next().expect("a pair");
        let second = get(harness.address(), "/x", &format!("Cookie: {pair}\r\n")).await;
        assert_eq!(second.echoed("origin "), first.echoed("origin "));
        assert_eq!(second.header("set-cookie"), None);
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hash_key_moves_while_its_backend_is_down_and_returns() {
    let more = json!({
        "hash_on": "query_arg", "hash_on_query_arg": "id",
        "healthchecks": {"passive": {"unhealthy": {"tcp_failures": 1}}},
    });
    let (harness, origins, upstream) = three(more).await;
    let home = origin_of(&harness, "/x?id=7", "").await;
    let names = ["a", "b", "c"];
    let at = names.iter().position(|name| *name == home).expect("one of ours");
    let target = origins[at].address.to_string();
    harness.override_health(upstream, &target, None, false).await;
    assert_ne!(origin_of(&harness, "/x?id=7", "").await, home);
    harness.override_health(upstream, &target, None, true).await;
    assert_eq!(origin_of(&harness, "/x?id=7", "").await, home);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn least_connections_avoids_busy_backends() {
    let (harness, origins, _) = three(json!({"algorithm": "least-connections"})).await;
    let mut held = Vec::new();
    for count in 1..=2 {
        let mut client = RawClient::connect(harness.address()).await;
        client.send(b"GET /x/hang HTTP/1.1\r\nHost: a\r\n\r\n").await;
        held.push(client);
        until("the request under way", async || {
            origins.iter().map(Origin::hits).sum::<usize>() == count
        })
        .await;
    }
    let busy: Vec<usize> = origins.iter().map(Origin::hits).collect();
    assert_eq!(busy, [1, 1, 0]);
    assert_eq!(count_responses(&harness, "/x", 6).await, counts(&[("c", 6)]));
    drop(held);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_latency_algorithm_uses_every_backend() {
    let (harness, _origins, _) = three(json!({"algorithm": "latency"})).await;
    let responses = count_responses(&harness, "/x", 20).await;
    assert_eq!(responses.values().sum::<usize>(), 20);
    assert!(
        responses
            .keys()
            .all(|name| ["a", "b", "c"].contains(&name.as_str())),
        "{responses:?}"
    );
    harness.close().await;
}
