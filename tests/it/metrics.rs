//! Metrics of a node at `/metrics`.

#![allow(clippy::disallowed_methods, reason = "the test needs the date of the machine")]

mod dashboard;
mod memory;

use rcgen::{CertificateParams, KeyPair};
use serde_json::json;
use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use troop_tests::{
    cluster::with_cluster,
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    wire::{self, Request},
};

/// Values by name and labels.
fn samples(node: &Node) -> BTreeMap<String, f64> {
    let response = wire::send(node.addresses().status, &Request::get("/metrics")).expect("a response");
    let text = String::from_utf8(response.expecting(200).body).expect("text");
    let row = |line: &str| {
        let (name, value) = line.rsplit_once(' ').expect("a name and a number");
        (name.to_owned(), value.parse().expect("a number"))
    };
    text.lines()
        .filter(|line| !line.starts_with('#'))
        .map(row)
        .collect()
}

fn wait_for(node: &Node, row: &str, wanted: impl Fn(f64) -> bool) {
    eventually(DEADLINE, row, || match samples(node).get(row) {
        Some(value) if wanted(*value) => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

#[test]
fn a_write_updates_revision_history_and_propagation_metrics() {
    let node = Node::single(&[]);
    let before = samples(&node);
    let admin = node.admin();
    let revision = admin
        .post("/consumers?wait=all", &json!({"username": "anna"}))
        .expecting(201)
        .revision();
    wait_for(&node, "troop_served_revision", |now| now >= revision as f64);
    let propagated = "troop_propagation_seconds_count";
    wait_for(&node, propagated, |now| now > before[propagated]);
    let after = samples(&node);
    let growth = |row: &str| after[row] - before[row];
    assert!(growth("troop_history_events") >= 1.0);
    assert!(growth("troop_propagation_seconds_sum") > 0.0);
    assert!(
        after["troop_config_build_seconds_count"] >= 1.0,
        "the first configuration"
    );
    assert!(after["troop_applied_revision"] >= revision as f64);
}

#[test]
fn the_buckets_of_response_times_are_at_most_a_quarter_apart_and_the_released_ones_stay() {
    let rows = samples(&Node::single(&[]));
    let bounds = rows.keys().filter_map(|row| {
        row.strip_prefix("troop_response_seconds_bucket{le=\"")?
            .strip_suffix("\"}")
    });
    let mut bounds: Vec<f64> = bounds.map(|bound| bound.parse().expect("a number")).collect();
    bounds.retain(|bound| bound.is_finite());
    bounds.sort_by(f64::total_cmp);
    assert!(
        bounds.windows(2).all(|pair| pair[1] / pair[0] < 1.251),
        "{bounds:?}"
    );
    for power in (7..=27).step_by(2) {
        assert!(bounds.contains(&(f64::from(1 << power) / 1e6)), "2^{power} µs");
    }
}

#[test]
fn a_failing_service_is_named_without_any_plugin() {
    let node = Node::single(&[]);
    node.admin().publish("orders", troop_tests::ports::free(), "/");
    eventually(DEADLINE, "the service", || {
        node.fetch("/").expecting(502);
        let rows = samples(&node);
        let errors = rows.get(r#"troop_service_responses_total{service="orders",status="5xx"}"#);
        let is_named =
            rows.contains_key(r#"troop_service_failing{service="orders"}"#) && errors >= Some(&5.0);
        is_named.then_some(()).ok_or(format!("{errors:?}"))
    });
}

#[test]
fn idle_upstream_connections_are_counted() {
    let origin = Origin::start("origin");
    let node = Node::single(&[]);
    node.admin().publish("p", origin.address(), "/p");
    node.fetch("/p").expecting(200);
    wait_for(&node, "troop_upstream_connections_idle", |now| now == 1.0);
    let rows = samples(&node);
    assert_eq!(rows["troop_upstream_connects_total"], 1.0);
    assert!(rows["troop_requests_total"] >= 1.0);
}

#[test]
fn raft_metrics_show_one_leader_and_one_term() {
    with_cluster(3, |cluster| {
        eventually(DEADLINE, "one leader, one term", || {
            let nodes = cluster.numbers().into_iter();
            let all: Vec<_> = nodes.map(|n| samples(cluster.node(n))).collect();
            let leads = |rows: &&BTreeMap<String, f64>| rows["troop_raft_role{role=\"leader\"}"] == 1.0;
            let consistent = all.iter().all(|rows| {
                rows["troop_raft_leader_known"] == 1.0
                    && rows["troop_raft_quorum"] == 1.0
                    && rows["kong_datastore_reachable"] == 1.0
                    && rows["troop_raft_lag_entries"] == 0.0
                    && rows["troop_raft_term"] == all[0]["troop_raft_term"]
                    && rows["troop_raft_applied_index"] == rows["troop_raft_last_log_index"]
            });
            if consistent && all.iter().filter(leads).count() == 1 {
                Ok(())
            } else {
                Err(format!("{all:?}"))
            }
        });
    });
}

#[test]
fn requests_cannot_add_time_series() {
    let origin = Origin::start("origin");
    let node = Node::single(&[]);
    node.admin().publish("p", origin.address(), "/p");
    node.admin().post("/plugins", &json!({"name": "prometheus", "config": {"status_code_metrics": true, "latency_metrics": true, "bandwidth_metrics": true, "per_consumer": true}})).expecting(201);
    let send = |n: usize| {
        let request = Request::get(&format!("/p/{n}?n={n}")).header("X-N", &n.to_string());
        node.proxy(&request.header("User-Agent", &format!("agent-{n}")))
            .expecting(200);
    };
    (0..5).for_each(send);
    wait_for(
        &node,
        r#"troop_service_responses_total{service="p",status="ok"}"#,
        |now| now == 5.0,
    );
    let names = |node: &Node| samples(node).into_keys().collect::<Vec<_>>();
    let before = names(&node);
    (5..50).for_each(send);
    assert_eq!(names(&node), before);
}

#[test]
fn the_health_of_targets_is_reported_while_a_plugin_asks_for_it() {
    let origin = Origin::start("origin");
    let node = Node::single(&[]);
    let admin = node.admin();
    let checks = json!({"passive": {"unhealthy": {"http_failures": 5}}});
    let upstream = json!({"name": "u", "healthchecks": checks});
    admin.post("/upstreams", &upstream).expecting(201);
    let target = origin.address().to_string();
    admin
        .post("/upstreams/u/targets", &json!({"target": target}))
        .expecting(201);
    let count = || {
        let rows = samples(&node).into_keys();
        rows.filter(|row| row.starts_with("kong_upstream_target_health"))
            .count()
    };
    assert_eq!(count(), 0);
    let config = json!({"upstream_health_metrics": true});
    let plugin = admin.post("/plugins", &json!({"name": "prometheus", "config": config}));
    let plugin = plugin.expecting(201).json();
    let row = |state: &str| {
        format!(
            "kong_upstream_target_health{{upstream=\"u\",target=\"{target}\",address=\"{target}\",state=\"{state}\",subsystem=\"http\"}}"
        )
    };
    wait_for(&node, &row("healthy"), |now| now == 1.0);
    assert_eq!(count(), 4, "a row for each state");
    let path = format!("/upstreams/u/targets/{target}/unhealthy");
    admin.put(&path, &json!({})).expecting(204);
    wait_for(&node, &row("unhealthy"), |now| now == 1.0);
    wait_for(&node, &row("healthy"), |now| now == 0.0);
    let id = plugin["id"].as_str().expect("an id");
    admin.delete(&format!("/plugins/{id}")).expecting(204);
    eventually(DEADLINE, "no rows", || match count() {
        0 => Ok(()),
        count => Err(count),
    });
}

#[test]
fn a_certificate_that_expires_soon_is_reported_and_named_in_the_status() {
    let node = Node::single(&[]);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let mut params = CertificateParams::new(vec!["a.test".to_owned()]).expect("a name");
    let expires_at = SystemTime::now() + Duration::from_secs(3 * 86_400 + 3_600);
    params.not_after = expires_at.into();
    let certificate = params.self_signed(&key).expect("a certificate");
    let record = json!({"cert": certificate.pem(), "key": key.serialize_pem(), "snis": ["a.test"]});
    node.admin().post("/certificates", &record).expecting(201);
    let since_1970 = expires_at.duration_since(UNIX_EPOCH).expect("a later time");
    let row = "troop_served_certificate_expiry_timestamp_seconds{certificate=\"a.test\"}";
    wait_for(&node, row, |value| value == since_1970.as_secs() as f64);
    let status = node.run_command(&["status"]).expecting(0).stdout;
    assert!(status.contains("a.test (3 days left)"), "{status}");
}
