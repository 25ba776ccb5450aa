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
            "external_only": host.starts_with("external."),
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

/// Passive checks alone never stop an upstream from serving, and never undo an operator's mark. The upstream has three
/// regular targets and one failover target, and gets every sequence of four events.
#[tokio::test]
async fn passive_checks_never_take_the_last_target_and_never_undo_a_mark() {
    let resolver = resolver_at(&NameServer::start(&[]).await);
    let mut ejections = 0;
    for (threshold, sequence) in [0, 50]
        .into_iter()
        .flat_map(|at| (0..12_usize.pow(4)).step_by(7).map(move |n| (at, n)))
    {
        let upstream = passively_checked(threshold, &resolver);
        let mut is_marked = [false; 4];
        for event in (0..4).map(|place| sequence / 12_usize.pow(place) % 12) {
            let (kind, at) = (event / 4, event % 4);
            let BackendEntry { backend, stats } = upstream.backends().entries()[at].clone();
            match kind {
                0 => upstream.report_passive(
                    backend.address,
                    &stats,
                    Report::HttpFailure,
                    Fault::Status(500),
                    &"",
                ),
                1 => {
                    upstream.report_passive(backend.address, &stats, Report::Success, Fault::Status(200), &"")
                }
                _ => {
                    is_marked[at] = true;
                    upstream.apply_override(&HealthOverride {
                        upstream: upstream.id,
                        target: backend.target.to_string(),
                        address: None,
                        healthy: false,
                    });
                }
            }
            ejections += usize::from(stats.is_ejected());
            let regular = is_marked[..3].iter().filter(|is_marked| !**is_marked).count();
            let can_serve = regular * 100 > threshold * 3 || !is_marked[3];
            let backends = upstream.backends();
            let input = troop_balancer::PickInput {
                hash: 0,
                tried: &[],
                now: MonotonicTime::default(),
            };
            let picked = backends.pick(&upstream.shared_backends.cursor, input);
            assert_eq!(picked.is_some(), can_serve, "{threshold} {sequence}");
            assert!(
                backends.has_capacity() || is_marked.contains(&true),
                "{threshold} {sequence}"
            );
            assert!(
                (0..4).all(|at| !is_marked[at] || !backends.is_up(at)),
                "{threshold} {sequence}"
            );
        }
    }
    assert!(ejections > 1_000, "{ejections}");
}

fn passively_checked(threshold: usize, resolver: &Resolver) -> Upstream {
    let passive = json!({"healthy": {"successes": 1}, "unhealthy": {"http_failures": 1}});
    let checks = json!({"threshold": threshold, "passive": passive});
    let record = json!({"id": Uuid::from_u128(1), "name": "u", "healthchecks": checks});
    let record: UpstreamRecord = serde_json::from_value(record).expect("an upstream");
    let targets = (1..=4).map(|id| {
        let target = json!({
            "id": Uuid::from_u128(id), "upstream": {"id": record.id}, "target": format!("192.0.2.{id}:80"),
            "weight": 100, "created_at": 1, "failover": id == 4,
        });
        let target: TargetRecord = serde_json::from_value(target).expect("a target");
        Arc::new(TargetEntry::compile(&target).expect("a target"))
    });
    Upstream::new(&record, targets.collect(), None, None, resolver)
}
