//! Passive health checks and health set by an operator.

use crate::{
    balancing::{closed_port, count_responses, counts},
    grpc::{Behavior, Http2Server},
    harness::TestGateway,
    origin::Origin,
    raw_client::{fetch, get},
};
use serde_json::{Value, json};

/// A backend goes down after two HTTP failures, one TCP failure or one timeout.
fn passive() -> Value {
    json!({"passive": {
        "healthy": {"successes": 1},
        "unhealthy": {"http_failures": 2, "tcp_failures": 1, "timeouts": 1},
    }})
}

async fn two() -> (TestGateway, Origin, Origin) {
    (TestGateway::plain().await, Origin::start("a"), Origin::start("b"))
}

fn addresses(origins: &[&Origin]) -> Vec<String> {
    origins.iter().map(|origin| origin.address.to_string()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_requests_mark_a_backend_unhealthy() {
    let (harness, a, b) = two().await;
    let upstream = harness
        .upstream(&addresses(&[&a, &b]), json!({"healthchecks": passive()}))
        .await;
    b.force_status(500);
    assert_eq!(count_responses(&harness, "/x", 4).await.len(), 2);
    assert_eq!(count_responses(&harness, "/x", 10).await, counts(&[("a", 10)]));
    assert_eq!(
        harness.up(upstream),
        [(a.address.port(), true), (b.address.port(), false)].into()
    );
    b.force_status(0);
    harness
        .override_health(upstream, &b.address.to_string(), None, true)
        .await;
    assert_eq!(
        count_responses(&harness, "/x", 10).await,
        counts(&[("a", 5), ("b", 5)])
    );
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_for_a_broken_page_leave_the_last_backend_unless_all_may_be_ejected() {
    for (percent, status) in [(None, 200), (Some(100), 503)] {
        let (harness, a, b) = two().await;
        let fields = json!({"healthchecks": passive(), "max_ejection_percent": percent});
        harness.upstream(&addresses(&[&a, &b]), fields).await;
        for _ in 0..6 {
            get(harness.address(), "/x/drop", "").await;
        }
        assert_eq!(get(harness.address(), "/x", "").await.status, status);
        harness.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_success_between_failures_keeps_a_backend_healthy() {
    let (harness, a, b) = two().await;
    let targets = addresses(&[&a, &b]);
    let upstream = harness
        .upstream(&targets, json!({"healthchecks": passive()}))
        .await;
    for status in [500, 0, 500, 0, 500] {
        b.force_status(status);
        count_responses(&harness, "/x", 2).await;
    }
    assert!(harness.up(upstream)[&b.address.port()]);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_connection_marks_a_backend_unhealthy_and_is_retried() {
    let harness = TestGateway::plain().await;
    let a = Origin::start("a");
    let targets = [a.address.to_string(), closed_port()];
    harness
        .upstream(&targets, json!({"healthchecks": passive()}))
        .await;
    assert_eq!(count_responses(&harness, "/x", 10).await, counts(&[("a", 10)]));
    let retries = harness.gateway.status().counters().retries_total;
    assert_eq!(retries, 1, "the closed port is tried once");
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timeout_marks_a_backend_unhealthy() {
    let (harness, a, b) = two().await;
    let upstream = harness
        .upstream(&addresses(&[&a, &b]), json!({"healthchecks": passive()}))
        .await;
    let service = harness
        .insert(
            "services",
            json!({"host": "u", "read_timeout": 200, "retries": 0, "name": "short-timeout"}),
        )
        .await;
    harness.route("/slow", Some(service), json!({})).await;
    let response = get(harness.address(), "/slow/hang", "").await;
    assert_eq!(response.status, 504);
    assert_eq!(harness.up(upstream).values().filter(|up| **up).count(), 1);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_is_invalid_in_http2_is_no_failure_of_a_grpc_backend() {
    let harness = TestGateway::plain().await;
    let server = Http2Server::start(Behavior::Echo).await;
    let targets = [server.address.to_string()];
    let upstream = harness
        .upstream(
            &targets,
            json!({"healthchecks": passive(), "max_ejection_percent": 100}),
        )
        .await;
    let service = harness
        .insert("services", json!({"host": "u", "protocol": "grpc"}))
        .await;
    harness
        .route("/call", Some(service), json!({"preserve_host": true}))
        .await;
    for (target, host, status) in [
        ("/call?q=\"<x>", "gw.test", 200),
        ("/call", "a%41.test", 400),
        ("/call?q=x", "gw.test", 200),
    ] {
        let request = format!("GET {target} HTTP/1.1\r\nHost: {host}\r\n\r\n");
        let response = fetch(harness.address(), &request).await;
        assert_eq!(response.status, status, "{request}");
    }
    assert!(harness.up(upstream)[&server.address.port()]);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upstream_at_or_below_its_threshold_is_503() {
    let (harness, a, b) = two().await;
    let c = Origin::start("c");
    let targets = addresses(&[&a, &b, &c]);
    let mut checks = passive();
    checks["threshold"] = json!(50);
    let upstream = harness.upstream(&targets, json!({"healthchecks": checks})).await;
    harness.override_health(upstream, &targets[0], None, false).await;
    assert_eq!(
        count_responses(&harness, "/x", 10).await,
        counts(&[("b", 5), ("c", 5)])
    );
    harness.override_health(upstream, &targets[1], None, false).await;
    let response = get(harness.address(), "/x", "").await;
    assert_eq!(response.status, 503);
    assert!(
        response
            .text()
            .contains("failure to get a peer from the ring-balancer")
    );
    let status = harness
        .gateway
        .status()
        .upstream_status(upstream)
        .expect("status");
    assert!(status.checks_on && !status.serves);
    assert_eq!((status.capacity.total(), status.capacity.available()), (300, 100));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_health_override_applies_to_one_target_or_address() {
    let (harness, a, b) = two().await;
    let targets = addresses(&[&a, &b]);
    let upstream = harness
        .upstream(&targets, json!({"healthchecks": passive()}))
        .await;
    let healthy = || harness.up(upstream).into_values().filter(|up| *up).count();
    harness
        .override_health(upstream, &targets[0], Some(&targets[1]), false)
        .await;
    assert_eq!(healthy(), 2, "an address of another target");
    harness
        .override_health(upstream, "nobody.test:80", None, false)
        .await;
    assert_eq!(healthy(), 2, "no target");
    harness
        .override_health(upstream, &targets[0], Some(&targets[0]), false)
        .await;
    assert_eq!(count_responses(&harness, "/x", 4).await, counts(&[("b", 4)]));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backend_health_survives_changes_of_the_upstream() {
    let (harness, a, b) = two().await;
    let targets = addresses(&[&a, &b]);
    let upstream = harness
        .upstream(&targets, json!({"healthchecks": passive()}))
        .await;
    harness.override_health(upstream, &targets[0], None, false).await;
    let c = Origin::start("c");
    let newcomer = json!({"upstream": {"id": upstream}, "target": c.address.to_string()});
    harness.insert("targets", newcomer).await;
    harness
        .update("upstreams", upstream, json!({"slots": 2000}))
        .await;
    assert_eq!(
        count_responses(&harness, "/x", 10).await,
        counts(&[("b", 5), ("c", 5)])
    );
    harness
        .update(
            "upstreams",
            upstream,
            json!({"healthchecks": {"passive": {"unhealthy": {
                "http_failures": 0, "tcp_failures": 0, "timeouts": 0,
            }}}}),
        )
        .await;
    assert_eq!(
        count_responses(&harness, "/x", 9).await,
        counts(&[("a", 3), ("b", 3), ("c", 3)])
    );
    harness.close().await;
}
