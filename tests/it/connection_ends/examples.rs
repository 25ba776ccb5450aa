//! The cases that generated ones reach only rarely.

use super::parts::{Part, Site, fetch_all};
use serde_json::json;
use std::{
    thread,
    time::{Duration, Instant},
};
use troop_tests::{
    deadline::{DEADLINE, eventually},
    permits::ProcessPermits,
};

#[test]
#[ignore = "needs the clients in Go"]
fn small_uploads_that_wait_for_their_service_do_not_fill_the_connection() {
    let (_permit, site) = (ProcessPermits::take(1), Site::start());
    let node = site.node(&[]);
    let mut exchanges =
        vec![json!({"service": "queued", "kind": "upload", "bytes": 15_000, "is_held": true}); 100];
    exchanges.push(json!({"service": "plain", "kind": "download", "start_ms": 500, "releases": true}));
    node.admin()
        .patch("/services/queued", &json!({"connect_timeout": 10_000}))
        .expecting(200);
    for version in [2, 3] {
        assert_eq!(
            Part::client(node.addresses().proxy, version, 1 << 20, &json!(exchanges)).finish(),
            ""
        );
    }
}

#[test]
#[ignore = "needs the clients in Go"]
fn the_client_of_a_single_node_learns_over_quic_that_its_request_was_cut() {
    let (_permit, site) = (ProcessPermits::take(1), Site::start());
    let node = site.node(&[("drain_timeout", "2s")]);
    let held = json!([{"service": "plain", "kind": "download", "is_held": true}]);
    let (client, started) = (
        Part::client(node.addresses().proxy, 3, 1 << 20, &held),
        Instant::now(),
    );
    eventually(DEADLINE, "the request has arrived", || {
        let status = node.admin().get("/status").json();
        (status["server"]["connections_writing"].as_u64() > Some(0))
            .then_some(())
            .ok_or(status)
    });
    node.terminate();
    let failure = client.finish();
    assert!(
        failure.contains("H3_NO_ERROR") && started.elapsed() < Duration::from_secs(25),
        "{failure}"
    );
}

#[test]
#[ignore = "needs the clients in Go and Chromium"]
fn chromium_loses_no_queued_request_at_the_limit_of_requests() {
    let (_permit, site) = (ProcessPermits::take(1), Site::start());
    for (limit, delay_ms) in [("100", 0), ("10", 30), ("250", 30)] {
        let node = site.node(&[("client_keepalive_requests", limit)]);
        let (_line, address) = Part::line(&json!([{"proxy": node.addresses().proxy}]), 10_000_000, delay_ms);
        let browser = site.browser(address, 3);
        for _ in 0..2 {
            assert_eq!(
                fetch_all(&browser, 400, 2_000),
                json!([]),
                "{limit} requests, {delay_ms} ms"
            );
        }
    }
}

#[test]
#[ignore = "needs the clients in Go and Chromium"]
fn chromium_loses_no_queued_request_when_its_node_stops() {
    let (_permits, site) = (ProcessPermits::take(2), Site::start());
    let spare = site.node(&[]);
    for version in [2, 3] {
        let node = site.node(&[]);
        let targets = json!([{"proxy": node.addresses().proxy}, {"proxy": spare.addresses().proxy}]);
        let (_line, address) = Part::line(&targets, 200_000, 40);
        let browser = site.browser(address, version);
        thread::scope(|scope| {
            let fetching = scope.spawn(|| fetch_all(&browser, 800, 2_000));
            // By then Chromium has queued all requests, and half of them still wait.
            eventually(DEADLINE, "half of the requests have arrived", || {
                let status = node.admin().get("/status").json();
                (status["server"]["total_requests"].as_u64() > Some(400))
                    .then_some(())
                    .ok_or(status)
            });
            node.terminate();
            assert_eq!(fetching.join().expect("a result"), json!([]), "HTTP/{version}");
        });
    }
}
