//! The plugin `rate-limiting-advanced`. Its windows are long wherever a test must not see one end.

#![allow(clippy::disallowed_methods, reason = "the test needs the date of the machine")]

use serde_json::{Value, json};
use std::{
    thread,
    time::{SystemTime, UNIX_EPOCH},
};
use troop_tests::{
    admin::merged,
    cluster::with_cluster,
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    redis::Redis,
    response::Response,
    wire::{self, Request},
};

const PLUGIN: &str = "rate-limiting-advanced";

/// Ten years; the current window ends in December 2029.
const LONG_S: u64 = 315_360_000;

/// A route `/{name}` with the plugin.
#[track_caller]
fn limit(node: &Node, origin: &Origin, name: &str, changes: Value) {
    node.admin().publish(name, origin.address(), &format!("/{name}"));
    let config = merged(json!({"limit": [3], "window_size": [LONG_S]}), changes);
    let plugin = json!({"name": PLUGIN, "config": config});
    let path = format!("/services/{name}/plugins?wait=all");
    node.admin().post(&path, &plugin).expecting(201);
}

fn admitted(node: &Node, request: &Request, count: usize) -> usize {
    let statuses = (0..count).map(|_| node.proxy(request).status);
    let statuses =
        statuses.inspect(|status| assert!([200, 429].contains(status), "{status}: {}", node.log()));
    statuses.filter(|status| *status == 200).count()
}

fn number(response: &Response, header: &str) -> u64 {
    response.required_header(header).parse().expect("a number")
}

fn now_s() -> f64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.expect("a time after 1970").as_secs_f64()
}

fn wait_until(at_s: f64) {
    eventually(DEADLINE, "the time has come", || {
        (now_s() >= at_s).then_some(()).ok_or("not yet")
    });
}

#[test]
fn each_window_has_its_headers_and_a_refusal_says_when_to_return() {
    let (node, origin) = (Node::single(&[]), Origin::start("a"));
    let windows = json!({"limit": [2, 100, 50], "window_size": [LONG_S, 31_536_000, 31_536_000]});
    let refusal = json!({"window_type": "fixed", "error_code": 420, "error_message": "calm"});
    limit(&node, &origin, "a", merged(windows, refusal));
    let first = node.fetch("/a").expecting(200);
    for (header, value) in [
        ("X-RateLimit-Limit-Year", 50),
        ("X-RateLimit-Remaining-Year", 49),
        ("X-RateLimit-Remaining-315360000", 1),
        ("RateLimit-Limit", 2),
        ("RateLimit-Remaining", 1),
    ] {
        assert_eq!(number(&first, header), value, "{header}");
    }
    node.fetch("/a").expecting(200);
    let refused = node.fetch("/a").expecting(420);
    assert_eq!(refused.json()["message"], "calm");
    assert_eq!(number(&refused, "X-RateLimit-Remaining-Year"), 48);
    assert_eq!(
        number(&refused, "Retry-After"),
        number(&refused, "RateLimit-Reset")
    );
    assert_eq!(origin.hits(), 2);

    let hiding = json!({"limit": [0], "hide_client_headers": true, "retry_after_jitter_max": 86_400});
    limit(&node, &origin, "b", hiding);
    let refused = [(); 4].map(|()| node.fetch("/b").expecting(429));
    assert_eq!(refused[0].header("RateLimit-Limit"), None);
    let waits = refused.map(|refused| number(&refused, "Retry-After"));
    assert!(
        waits.iter().any(|wait| wait.abs_diff(waits[0]) > 120),
        "{waits:?}"
    );
}

#[test]
fn refused_requests_count_in_sliding_windows_unless_the_penalty_is_off() {
    let (node, origin) = (Node::single(&[]), Origin::start("a"));
    for (name, disable_penalty, left) in [("a", false, 95), ("b", true, 99)] {
        let config = json!({"limit": [1, 100], "window_size": [LONG_S, LONG_S - 1], "disable_penalty": disable_penalty});
        limit(&node, &origin, name, config);
        assert_eq!(admitted(&node, &Request::get(&format!("/{name}")), 4), 1);
        let refused = node.fetch(&format!("/{name}"));
        assert_eq!(number(&refused, "X-RateLimit-Remaining-315359999"), left);
    }
}

/// Uses a limit at `first`, and looks at `second` in the next window. A busy machine may miss a window; then it repeats.
fn check_sliding(first: &Node, second: &Node, path: &str, slides: bool) {
    const SIZE_S: f64 = 4.0;
    let mut clients = 0..;
    eventually(DEADLINE, "requests in two adjacent windows", || {
        let client = clients.next().unwrap_or_default().to_string();
        let request = Request::get(path).header("X-Client", &client);
        let next_s = ((now_s() / SIZE_S).floor() + 2.0) * SIZE_S;
        wait_until(next_s - SIZE_S);
        assert_eq!(admitted(first, &request, 20), 20);
        if now_s() > next_s - SIZE_S / 2.0 {
            return Err("the first window was missed");
        }
        wait_until(next_s);
        // An edge learns of the others with its first request.
        second.proxy(&request).expecting(200);
        wait_until(next_s + 1.0);
        let began_s = now_s();
        let left = number(&second.proxy(&request), "RateLimit-Remaining") as f64;
        let ended_s = now_s();
        let expected = |at_s: f64| match slides {
            true => 98.0 - 20.0 * (1.0 - (at_s - next_s) / SIZE_S),
            false => 98.0,
        };
        let range = (expected(began_s) - 0.1).floor()..=expected(ended_s);
        match ended_s < next_s + SIZE_S / 2.0 && range.contains(&left) {
            true => Ok(()),
            false => Err("the second window was missed, or has another count"),
        }
    });
}

fn short_windows(changes: Value) -> Value {
    let config =
        json!({"limit": [100], "window_size": [4], "identifier": "header", "header_name": "X-Client"});
    merged(config, changes)
}

#[test]
fn only_a_sliding_window_includes_the_previous_one() {
    let (node, origin) = (Node::single(&[]), Origin::start("a"));
    for name in ["sliding", "fixed"] {
        limit(
            &node,
            &origin,
            name,
            short_windows(json!({ "window_type": name })),
        );
    }
    thread::scope(|scope| {
        scope.spawn(|| check_sliding(&node, &node, "/sliding", true));
        check_sliding(&node, &node, "/fixed", false);
    });
}

#[test]
fn members_and_edges_share_both_windows() {
    let origin = Origin::start("a");
    with_cluster(2, |cluster| {
        let edge = cluster.join("edge");
        let [first, second, third] = [1, 2, edge].map(|n| cluster.node(n));
        for name in ["member", "edge"] {
            limit(
                first,
                &origin,
                name,
                short_windows(json!({"strategy": "cluster"})),
            );
        }
        thread::scope(|scope| {
            scope.spawn(|| check_sliding(first, second, "/member", true));
            check_sliding(first, third, "/edge", true);
        });
        limit(
            cluster.node(1),
            &origin,
            "b",
            json!({"strategy": "cluster", "sync_rate": -1}),
        );
        for node in [1, 2, edge] {
            assert_eq!(admitted(cluster.node(node), &Request::get("/b"), 5), 3);
        }
    });
}

#[test]
fn identifiers_and_namespaces_say_who_shares_a_counter() {
    let (node, origin) = (Node::single(&[]), Origin::start("a"));
    let as_client = |path: &str, client: &str| Request::get(path).header("X-Client", client);
    limit(&node, &origin, "a", json!({"namespace": "n"}));
    limit(&node, &origin, "b", json!({"namespace": "n"}));
    limit(&node, &origin, "c", json!({}));
    assert_eq!(admitted(&node, &Request::get("/a"), 2), 2);
    assert_eq!(admitted(&node, &Request::get("/b"), 5), 1);
    assert_eq!(admitted(&node, &Request::get("/c"), 5), 3);
    let compound =
        json!({"namespace": "m", "compound_identifier": ["route", "header"], "header_name": "X-Client"});
    limit(&node, &origin, "d", compound.clone());
    limit(&node, &origin, "e", compound);
    for (path, client, expected) in [("/d", "x", 3), ("/d", "y", 3), ("/e", "x", 3), ("/d", "x", 0)] {
        assert_eq!(
            admitted(&node, &as_client(path, client), 4),
            expected,
            "{path} {client}"
        );
    }
}

#[test]
fn the_members_of_a_group_share_its_limit_or_have_one_each() {
    let (node, origin) = (Node::single(&[]), Origin::start("a"));
    let admin = node.admin();
    limit(&node, &origin, "a", json!({"identifier": "consumer-group"}));
    admin
        .post("/plugins", &json!({"name": "key-auth"}))
        .expecting(201);
    for (group, config) in [
        ("free", None),
        (
            "gold",
            Some(json!({"limit": [5], "identifier": "consumer-group"})),
        ),
        (
            "silver",
            Some(json!({"limit": [4], "counter_key": "consumer.username"})),
        ),
    ] {
        admin
            .post("/consumer_groups", &json!({ "name": group }))
            .expecting(201);
        if let Some(config) = config {
            let plugin = json!({"name": PLUGIN, "config": merged(config, json!({"window_size": [LONG_S]}))});
            admin
                .post(&format!("/consumer_groups/{group}/plugins"), &plugin)
                .expecting(201);
        }
        for name in [format!("{group}1"), format!("{group}2")] {
            admin
                .post("/consumers", &json!({ "username": name }))
                .expecting(201);
            admin
                .post(&format!("/consumers/{name}/key-auth"), &json!({ "key": name }))
                .expecting(201);
            let members = format!("/consumer_groups/{group}/consumers");
            admin.post(&members, &json!({ "consumer": name })).expecting(201);
        }
    }
    for (key, expected) in [
        ("free1", 3),
        ("free2", 0),
        ("gold1", 5),
        ("gold2", 0),
        ("silver1", 4),
        ("silver2", 4),
    ] {
        assert_eq!(
            admitted(&node, &Request::get("/a").header("apikey", key), 6),
            expected,
            "{key}"
        );
    }
}

#[test]
fn throttled_requests_wait_for_room_in_a_queue_of_limited_length() {
    let (node, origin) = (Node::single(&[]), Origin::start("a"));
    let patient = json!({"enabled": true, "interval": 0.1, "retry_times": 1_000});
    let config = json!({"limit": [1], "window_size": [1], "window_type": "fixed", "throttling": patient});
    limit(&node, &origin, "a", config);
    assert_eq!(admitted(&node, &Request::get("/a"), 4), 4);

    let one_place = json!({"enabled": true, "interval": 1_000, "queue_limit": 1});
    limit(
        &node,
        &origin,
        "b",
        json!({"limit": [0], "throttling": one_place}),
    );
    let proxy = node.addresses().proxy;
    let clients = [(); 3].map(|()| thread::spawn(move || wire::send(proxy, &Request::get("/b"))));
    eventually(DEADLINE, "all but one are refused", || {
        let ended = clients.iter().filter(|client| client.is_finished()).count();
        (ended == 2).then_some(()).ok_or(ended)
    });
    for client in clients.into_iter().filter(|client| client.is_finished()) {
        client
            .join()
            .expect("a client")
            .expect("a response")
            .expecting(429);
    }

    let impatient = json!({"enabled": true, "interval": 0.01, "retry_times": 2});
    limit(
        &node,
        &origin,
        "c",
        json!({"limit": [0], "throttling": impatient}),
    );
    assert_eq!(admitted(&node, &Request::get("/c"), 7), 0);
}

#[test]
fn a_dump_of_kong_is_taken_and_contradictions_are_named() {
    let node = Node::single(&[]);
    let post = |config: &Value| {
        node.admin()
            .post("/plugins", &json!({"name": PLUGIN, "config": config}))
    };
    let redis = json!({
        "cluster_max_redirections": 5, "cluster_nodes": null, "connect_timeout": 2000, "connection_is_proxied": false,
        "database": 0, "host": null, "keepalive_backlog": null, "keepalive_pool_size": 256, "password": null, "port": null,
        "read_timeout": 2000, "send_timeout": 2000, "sentinel_master": null, "sentinel_nodes": null, "ssl": false,
    });
    let dump = json!({
        "compound_identifier": null, "consumer_groups": null, "dictionary_name": "kong_rate_limiting_counters",
        "disable_penalty": false, "enforce_consumer_groups": false, "error_code": 429, "header_name": null,
        "hide_client_headers": false, "identifier": "consumer", "limit": [5], "lock_dictionary_name": "kong_locks",
        "namespace": "n", "path": null, "redis": redis, "retry_after_jitter_max": 0, "strategy": "local",
        "sync_rate": null, "throttling": null, "window_size": [30], "window_type": "sliding",
    });
    for (changes, error) in [
        (
            json!({"limit": [1, 2]}),
            "You must provide the same number of windows and limits",
        ),
        (json!({"window_size": [0]}), "window_size"),
        (json!({"identifier": "header"}), "header_name"),
        (json!({"compound_identifier": ["path"]}), "'path' is required"),
        (json!({"sync_rate": 0.001}), "at least 0.02"),
    ] {
        let refused = post(&merged(dump.clone(), changes)).expecting(400);
        assert!(refused.text().contains(error), "{error}: {refused:?}");
    }
    post(&dump).expecting(201);
}

#[test]
#[ignore = "needs Redis"]
fn nodes_share_both_windows_in_redis_and_count_alone_without_it() {
    let (origin, mut redis) = (Origin::start("a"), Redis::start(&[]));
    let nodes = [Node::single(&[]), Node::single(&[])];
    let server = json!({"strategy": "redis", "redis": {"port": redis.port, "timeout": 100_000}});
    for node in &nodes {
        for (name, config) in [
            ("exact", short_windows(json!({"sync_rate": 0}))),
            ("synced", short_windows(json!({"sync_rate": 0.1}))),
            ("full", json!({"disable_penalty": true})),
            ("down", json!({})),
        ] {
            let config = merged(config, json!({ "namespace": name }));
            limit(node, &origin, name, merged(config, server.clone()));
        }
    }
    check_sliding(&nodes[0], &nodes[1], "/exact", true);
    check_sliding(&nodes[0], &nodes[1], "/synced", true);
    assert_eq!(admitted(&nodes[0], &Request::get("/full"), 2), 2);
    assert_eq!(admitted(&nodes[1], &Request::get("/full"), 4), 1);
    let key = redis.command(&["KEYS", "rate-limiting-advanced:full:*"]);
    assert_eq!(redis.command(&["GET", key.trim_end()]).trim_end(), "3");

    assert_eq!(admitted(&nodes[0], &Request::get("/down"), 1), 1);
    assert_eq!(admitted(&nodes[1], &Request::get("/down"), 1), 1);
    redis.kill();
    assert_eq!(admitted(&nodes[1], &Request::get("/down"), 4), 1);
}
