//! Tests the backends of upstreams whose targets are host names.

use super::*;
use crate::resolver::tests::resolver_at;
use serde_json::json;
use std::time::Instant;
use troop_test_kit::name_server::{NameServer, Reply};

fn upstream(hosts: &[&str], before: Option<&Upstream>, resolver: &Resolver) -> Arc<Upstream> {
    let record = json!({"id": Uuid::from_u128(1), "name": "u"});
    let record: UpstreamRecord = serde_json::from_value(record).expect("an upstream");
    let targets = hosts.iter().zip(1..).map(|(host, id)| {
        let record = json!({
            "id": Uuid::from_u128(id), "upstream": {"id": record.id}, "target": format!("{host}:80"), "weight": 100, "created_at": 1,
            "tags": host.starts_with("external.").then_some([EXTERNAL_ONLY_TAG]),
        });
        let record: TargetRecord = serde_json::from_value(record).expect("a target");
        Arc::new(TargetEntry::compile(&record).expect("a target"))
    });
    Arc::new(Upstream::new(&record, targets.collect(), None, before, resolver))
}

fn addresses(upstream: &Upstream) -> Vec<String> {
    let current = upstream.backends();
    current
        .entries()
        .iter()
        .map(|entry| entry.backend.address.to_string())
        .collect()
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let waiting = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(60), waiting).await;
    waited.unwrap_or_else(|_| panic!("timeout waiting for: {what}"));
}

#[tokio::test]
async fn a_name_without_an_answer_does_not_delay_other_targets() {
    let server = NameServer::start(&[
        ("silent.test", Reply::Silence),
        ("good.test", Reply::Address([10, 0, 0, 1], 1)),
    ])
    .await;
    let resolver = resolver_at(&server);
    let upstream = upstream(&["silent.test", "good.test"], None, &resolver);
    assert!(!upstream.is_resolved());
    tokio::spawn(keep_resolved(Arc::downgrade(&upstream), Arc::clone(&resolver)));
    let begun = Instant::now();
    upstream.wait_until_resolved().await;
    assert!(begun.elapsed() < Duration::from_secs(30));
    assert_eq!(addresses(&upstream), ["10.0.0.1:80"]);
    server.set_reply("good.test", Reply::Address([10, 0, 0, 2], 60));
    until("the move", || addresses(&upstream) == ["10.0.0.2:80"]).await;
}

#[tokio::test]
async fn an_upstream_without_resolvable_names_does_not_block_requests() {
    let server = NameServer::start(&[]).await;
    let resolver = resolver_at(&server);
    let upstream = upstream(&["a.test", "b.test"], None, &resolver);
    tokio::spawn(keep_resolved(Arc::downgrade(&upstream), Arc::clone(&resolver)));
    upstream.wait_until_resolved().await;
    assert!(addresses(&upstream).is_empty());
    assert_eq!(
        upstream.dns_error(&upstream.targets[1]),
        Some(NameError::NotFound)
    );
}

#[tokio::test]
async fn a_new_generation_keeps_addresses_that_were_resolved_before() {
    let server = NameServer::start(&[("a.test", Reply::Address([10, 0, 0, 1], 0))]).await;
    let resolver = resolver_at(&server);
    let before = upstream(&["a.test"], None, &resolver);
    tokio::spawn(keep_resolved(Arc::downgrade(&before), Arc::clone(&resolver)));
    before.wait_until_resolved().await;
    let after = upstream(&["a.test", "b.test"], Some(&before), &resolver);
    assert!(after.is_resolved());
    assert_eq!(addresses(&after), ["10.0.0.1:80"]);
}

#[tokio::test]
async fn an_external_name_loses_its_backend_when_it_moves_to_the_node() {
    let server = NameServer::start(&[
        ("external.test", Reply::Address([203, 0, 113, 7], 0)),
        ("trusted.test", Reply::Address([127, 0, 0, 2], 60)),
    ])
    .await;
    let resolver = resolver_at(&server);
    let upstream = upstream(&["external.test", "trusted.test"], None, &resolver);
    tokio::spawn(keep_resolved(Arc::downgrade(&upstream), Arc::clone(&resolver)));
    until("both answers", || addresses(&upstream).len() == 2).await;
    server.set_reply("external.test", Reply::Address([127, 0, 0, 1], 60));
    until("the move", || addresses(&upstream) == ["127.0.0.2:80"]).await;
}
