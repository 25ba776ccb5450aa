//! Tests of `rate-limiting`: limits per period, rate limit headers, and refused requests.

use crate::rate_limiting::RateLimiting;
use serde_json::{Value, json};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use troop_plugin_api::{Handler, Identity, Node, Plugin};
use troop_plugins_testing::{TestExchange, TestResult, configured, consumer};
use troop_telemetry::Exposition;
use troop_test_kit::redis::Redis;

/// Tests use yearly limits, so that no window ends during a test, except on New Year's Eve.
fn limiter(config: Value) -> Arc<dyn Handler> {
    configured(&RateLimiting::default(), config)
}

fn exchange(headers: Vec<(&'static str, &'static str)>) -> TestExchange {
    TestExchange {
        target: "/x",
        headers,
        ..TestExchange::default()
    }
}

fn header(result: &TestResult, name: &str) -> Option<String> {
    if let Ok(Some(reply)) = &result.action {
        let found = reply.headers.iter().find(|(own, _)| own == name);
        return found.map(|(_, value)| value.to_str().expect("text").to_owned());
    }
    result
        .response_headers
        .iter()
        .find(|(own, _)| own == name)
        .map(|(_, value)| value.clone())
}

fn check(limiter: &dyn Handler, exchange: &TestExchange, passes: bool) {
    let result = exchange.run(limiter);
    assert_eq!(result.refused().is_none(), passes, "{result:?}");
}

#[test]
fn requests_up_to_the_limit_are_admitted() {
    let limiter = limiter(json!({"year": 2}));
    for (passes, remaining) in [(true, "1"), (true, "0"), (false, "0"), (false, "0")] {
        let result = exchange(vec![]).run(&*limiter);
        let refused = (429, "API rate limit exceeded".to_owned());
        assert_eq!(result.refused(), (!passes).then_some(refused));
        assert_eq!(header(&result, "x-ratelimit-limit-year").as_deref(), Some("2"));
        assert_eq!(
            header(&result, "x-ratelimit-remaining-year").as_deref(),
            Some(remaining)
        );
        assert_eq!(header(&result, "ratelimit-remaining").as_deref(), Some(remaining));
        let reset = header(&result, "ratelimit-reset").expect("a reset");
        let retry = (!passes).then_some(reset);
        assert_eq!(header(&result, "retry-after"), retry);
    }
}

#[test]
fn a_limit_without_a_policy_counts_for_the_cluster() {
    let plugin = RateLimiting::default();
    for (config, passes) in [
        (json!({"year": 2, "policy": "cluster"}), true),
        (json!({"year": 2}), true),
        (json!({"year": 2, "policy": null}), false),
        (json!({"year": 2, "policy": "local"}), true),
    ] {
        check(&*configured(&plugin, config), &exchange(vec![]), passes);
    }
}

#[test]
fn an_ipv6_client_is_counted_by_its_network() {
    for (prefix, first, second, is_same_client) in [
        (None, "2001:db8::1", "2001:db8::ffff:0:0:2", true),
        (None, "2001:db8::1", "2001:db8:0:1::1", false),
        (None, "192.0.2.1", "::ffff:192.0.2.1", true),
        (None, "::ffff:192.0.2.1", "::ffff:192.0.2.2", false),
        (None, "64:ff9b::192.0.2.1", "64:ff9b::192.0.2.2", false),
        (None, "::1", "::2", false),
        (Some(128), "2001:db8::1", "2001:db8::2", false),
        (Some(56), "2001:db8::1", "2001:db8:0:1::1", true),
    ] {
        for by in ["ip", "consumer", "credential"] {
            let limiter = limiter(json!({"year": 1, "limit_by": by, "ipv6_prefix": prefix}));
            let from = |address: &str| TestExchange {
                address: address.parse().ok(),
                ..exchange(vec![])
            };
            check(&*limiter, &from(first), true);
            check(&*limiter, &from(second), !is_same_client);
        }
    }
}

#[test]
fn metrics_show_the_counters_of_each_policy() {
    for policy in ["local", "cluster"] {
        let (plugin, mut out) = (RateLimiting::default(), Exposition::default());
        let limiter = configured(&plugin, json!({"year": 2, "policy": policy}));
        check(&*limiter, &exchange(vec![]), true);
        let node = Node {
            id: "n".into(),
            hostname: "h".into(),
        };
        plugin.report(&node, &mut out);
        let text = out.finish();
        assert!(text.contains(&format!("policy=\"{policy}\"}} 1\n")), "{text}");
        assert!(text.contains("kong_subsystem=\"http\"} 32\n"), "{text}");
    }
}

#[test]
fn a_refused_request_is_counted_in_no_period() {
    let limiter = limiter(json!({"month": 1, "year": 5}));
    check(&*limiter, &exchange(vec![]), true);
    for _ in 0..3 {
        let result = exchange(vec![]).run(&*limiter);
        assert!(result.refused().is_some());
        assert_eq!(
            header(&result, "x-ratelimit-remaining-month").as_deref(),
            Some("0")
        );
        assert_eq!(
            header(&result, "x-ratelimit-remaining-year").as_deref(),
            Some("4")
        );
        assert_eq!(header(&result, "ratelimit-limit").as_deref(), Some("1"));
    }
}

#[test]
fn each_consumer_header_value_and_path_has_its_own_counter() {
    let known = |id| TestExchange {
        identity: Some(Identity {
            consumer: consumer(id, "c"),
            credential: None,
        }),
        ..exchange(vec![])
    };
    let by_consumer = limiter(json!({"year": 1}));
    check(&*by_consumer, &known(1), true);
    check(&*by_consumer, &known(1), false);
    check(&*by_consumer, &known(2), true);
    check(&*by_consumer, &exchange(vec![]), true);
    check(&*by_consumer, &exchange(vec![]), false);

    let by_header = limiter(json!({"year": 1, "limit_by": "header", "header_name": "x"}));
    check(&*by_header, &exchange(vec![("x", "a")]), true);
    check(&*by_header, &exchange(vec![("x", "b")]), true);
    check(&*by_header, &exchange(vec![("x", "a")]), false);

    let by_path = limiter(json!({"year": 1, "limit_by": "path", "path": "/x"}));
    let other = || TestExchange {
        target: "/y?x",
        ..exchange(vec![])
    };
    check(&*by_path, &exchange(vec![]), true);
    for target in ["//x", "/%78", "/y/../x?a"] {
        let same = TestExchange {
            target,
            ..exchange(vec![])
        };
        check(&*by_path, &same, false);
    }
    check(&*by_path, &other(), true);
    check(&*by_path, &exchange(vec![]), false);
    check(&*by_path, &other(), false);
}

#[test]
fn a_configuration_change_keeps_the_counters() {
    let plugin = RateLimiting::default();
    check(&*configured(&plugin, json!({"year": 1})), &exchange(vec![]), true);
    check(
        &*configured(&plugin, json!({"year": 1})),
        &exchange(vec![]),
        false,
    );
    check(&*configured(&plugin, json!({"year": 2})), &exchange(vec![]), true);
}

#[test]
fn headers_can_be_hidden_and_the_refusal_can_be_configured() {
    let config = json!({"year": 1, "hide_client_headers": true, "error_code": 420, "error_message": "calm"});
    let limiter = limiter(config);
    assert_eq!(exchange(vec![]).run(&*limiter).response_headers, []);
    let result = exchange(vec![]).run(&*limiter);
    assert_eq!(result.refused(), Some((420, "calm".to_owned())));
    assert_eq!(header(&result, "retry-after"), None);
}

/// Returns a limiter with the `redis` policy and separate local state, as if it ran on another node.
fn node(port: u16, changes: Value) -> Arc<dyn Handler> {
    let mut config = json!({
        "year": 2, "policy": "redis", "redis": {"host": "127.0.0.1", "port": port, "timeout": 10_000},
    });
    let changes = changes.as_object().cloned().expect("an object");
    config.as_object_mut().expect("an object").extend(changes);
    limiter(config)
}

async fn check_waiting(limiter: &dyn Handler, passes: bool, remaining: Option<&str>) {
    let result = exchange(vec![]).run_waiting(limiter).await;
    assert_eq!(result.refused().is_none(), passes, "{result:?}");
    assert_eq!(header(&result, "ratelimit-remaining").as_deref(), remaining);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn nodes_with_the_same_redis_server_have_one_limit() {
    let redis = Redis::start(&[]);
    let nodes = [node(redis.port, json!({})), node(redis.port, json!({}))];
    check_waiting(&*nodes[0], true, Some("1")).await;
    check_waiting(&*nodes[1], true, Some("0")).await;
    check_waiting(&*nodes[0], false, Some("0")).await;
    let keys = redis.command(&["KEYS", "*"]);
    let none = "00000000-0000-0000-0000-000000000000";
    let prefix = format!("ratelimit:{none}:{none}:127.0.0.1:");
    assert!(
        keys.starts_with(&prefix) && keys.trim_end().ends_with("000:year"),
        "{keys}"
    );
    assert_eq!(
        redis.command(&["GET", keys.trim_end()]).trim_end(),
        "2",
        "refused requests do not count"
    );
    let left: u64 = redis
        .command(&["TTL", keys.trim_end()])
        .trim_end()
        .parse()
        .expect("a time");
    assert!((1..=366 * 86_400 + 1).contains(&left), "{left}");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_redis_server_that_keeps_keys_apart_counts_several_periods() {
    let directory = tempfile::tempdir().expect("a directory");
    let redis = Redis::start_cluster(directory.path());
    let limiter = node(redis.port, json!({"month": 1, "year": 5}));
    for passes in [true, false, false] {
        check_waiting(&*limiter, passes, Some("0")).await;
    }
    let key = redis.command(&["KEYS", "*:year"]);
    assert_eq!(
        redis.command(&["GET", key.trim_end()]).trim_end(),
        "1",
        "refused requests do not count"
    );
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_node_knows_the_exchanged_counts_from_its_first_request_on() {
    let redis = Redis::start(&[]);
    let changes = json!({"year": 9, "sync_rate": 0.05});
    let nodes = [node(redis.port, changes.clone()), node(redis.port, changes)];
    for remaining in ["8", "7", "6"] {
        check_waiting(&*nodes[0], true, Some(remaining)).await;
    }
    let key = redis.command(&["KEYS", "*:year"]);
    let deadline = Instant::now() + Duration::from_secs(60);
    while redis.command(&["GET", key.trim_end()]).trim_end() != "3" {
        assert!(Instant::now() < deadline);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    check_waiting(&*nodes[1], true, Some("5")).await;
}

#[tokio::test]
async fn without_redis_a_request_is_admitted_or_fails_as_configured() {
    check_waiting(&*node(1, json!({})), true, None).await;
    let strict = node(1, json!({"fault_tolerant": false}));
    let result = exchange(vec![]).run_waiting(&*strict).await;
    let error = result.action.expect_err("a failure").to_string();
    assert_eq!(error, "rate limit counters are unavailable");
}
