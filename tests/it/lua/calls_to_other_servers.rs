//! Plugins that ask other servers, or send them something.

use super::{PLUGIN_FILES, add_plugin, with_plugins};
use serde_json::{Value, json};
use std::time::Duration;
use troop_tests::{
    cluster::Cluster,
    deadline::{DEADLINE, eventually, wait_for_time_left},
    http_server::HttpServer,
    node::Node,
    origin::{Origin, echoed},
    redis::Redis,
    wire::Request,
};

#[test]
fn plugins_that_call_other_servers_run_on_every_node() {
    let names = ["token-exchange", "forward-auth", "log-shipper", "audit-log"];
    with_plugins(&names, |cluster| {
        let origin = Origin::start("origin");
        for name in names {
            let path = format!("/{name}");
            cluster.node(1).admin().publish(name, origin.address(), &path);
        }
        a_token_is_exchanged_once_per_node(cluster);
        another_server_decides_who_may_pass(cluster);
        a_timer_ships_each_log_entry(cluster);
        log_entries_are_sent_in_batches(cluster);
    });
}

#[test]
#[ignore = "needs Redis"]
fn a_plugin_counts_in_redis_on_every_node() {
    with_plugins(&["redis-quota"], |cluster| {
        let origin = Origin::start("origin");
        cluster
            .node(1)
            .admin()
            .publish("redis-quota", origin.address(), "/redis-quota");
        all_nodes_count_in_redis(cluster);
    });
}

#[test]
fn log_entries_that_wait_are_sent_when_a_node_stops() {
    let origin = Origin::start("origin");
    let mut node = Node::single(&[
        ("plugins", "bundled,audit-log"),
        ("lua_package_path", PLUGIN_FILES),
    ]);
    node.admin().publish("p", origin.address(), "/p");
    let server = HttpServer::start(|_| (200, Vec::new(), String::new()));
    let config = json!({
        "http_endpoint": format!("http://{}/audit", server.address()),
        "queue": {"max_batch_size": 100, "max_coalescing_delay": 3600},
    });
    add_plugin(&node, "p", "audit-log", config);
    node.fetch("/p").expecting(200);
    assert_eq!(node.stop(), Some(0));
    assert_eq!(server.bodies().len(), 1);
}

fn a_token_is_exchanged_once_per_node(cluster: &Cluster) {
    let server = HttpServer::start(|request| {
        let body = String::from_utf8_lossy(&request.body).into_owned();
        let is_known = body.contains("subject_token=abc") && body.contains("client_secret=s%26t");
        let answer = json!({"access_token": "exchanged", "expires_in": 60});
        (if is_known { 200 } else { 403 }, Vec::new(), answer.to_string())
    });
    let config = json!({
        "token_endpoint": format!("http://{}/token", server.address()),
        "client_id": "c",
        "client_secret": "s&t",
    });
    add_plugin(cluster.node(1), "token-exchange", "token-exchange", config);
    for n in cluster.numbers() {
        let node = cluster.node(n);
        let refused = node.fetch("/token-exchange").expecting(401);
        assert_eq!(refused.required_header("WWW-Authenticate"), "Bearer");
        let with_token = |token| {
            let request = Request::get("/token-exchange");
            node.proxy(&request.header("Authorization", &format!("Bearer {token}")))
        };
        for _ in 0..4 {
            let seen = with_token("abc").expecting(200).json();
            assert_eq!(echoed(&seen, "Authorization"), ["Bearer exchanged"]);
        }
        with_token("unknown").expecting(502);
    }
    let exchanged = server.bodies();
    let exchanged = exchanged.iter().filter(|body| body.contains("subject_token=abc"));
    assert_eq!(exchanged.count(), 3);
}

fn another_server_decides_who_may_pass(cluster: &Cluster) {
    let server = HttpServer::start(|request| {
        if request.header("Authorization") == Some("good") {
            let uri = request.header("X-Original-URI").unwrap_or_default();
            (200, vec![("X-User", format!("anna at {uri}"))], String::new())
        } else {
            (
                403,
                vec![("Content-Type", "text/x".to_owned())],
                "go away".to_owned(),
            )
        }
    });
    let config =
        json!({"url": format!("http://{}/check", server.address()), "copy_headers": ["X-User", "X-Role"]});
    add_plugin(cluster.node(2), "forward-auth", "forward-auth", config);
    for n in cluster.numbers() {
        let node = cluster.node(n);
        let refused = node.fetch("/forward-auth").expecting(403);
        assert_eq!(
            (refused.text().as_str(), refused.required_header("Content-Type")),
            ("go away", "text/x")
        );
        let request = Request::get("/forward-auth/a?b").header("Authorization", "good");
        let request = request.header("X-User", "root").header("X-Role", "admin");
        let seen = node.proxy(&request).expecting(200).json();
        assert_eq!(echoed(&seen, "X-User"), ["anna at /forward-auth/a?b"]);
        assert!(echoed(&seen, "X-Role").is_empty());
    }
}

fn all_nodes_count_in_redis(cluster: &Cluster) {
    const WINDOW: Duration = Duration::from_secs(86_400);
    wait_for_time_left(WINDOW);
    let redis = Redis::start(&["--requirepass", "secret"]);
    let (host, port) = ("127.0.0.1", redis.port);
    let config = json!({
        "limit": 4,
        "window": WINDOW.as_secs(),
        "redis": {"host": host, "port": port, "password": "secret", "timeout": 100_000},
    });
    add_plugin(cluster.node(3), "redis-quota", "redis-quota", config);
    for (n, remaining) in [(1, "3"), (2, "2"), (3, "1"), (1, "0")] {
        let response = cluster.node(n).fetch("/redis-quota").expecting(200);
        assert_eq!(response.required_header("X-Quota-Remaining"), remaining);
    }
    let refused = cluster.node(2).fetch("/redis-quota").expecting(429);
    assert!(refused.required_header("Retry-After").parse::<u32>().is_ok());
    let key = redis.command(&["-a", "secret", "--no-auth-warning", "KEYS", "*"]);
    assert_eq!(
        redis
            .command(&["-a", "secret", "--no-auth-warning", "GET", key.trim()])
            .trim(),
        "5"
    );
}

fn a_timer_ships_each_log_entry(cluster: &Cluster) {
    let server = HttpServer::start(|_| (200, Vec::new(), String::new()));
    // A field that the schema translates into another one.
    let config = json!({"port": server.address().port()});
    add_plugin(cluster.node(1), "log-shipper", "log-shipper", config);
    for n in cluster.numbers() {
        cluster.node(n).fetch("/log-shipper/a").expecting(200);
    }
    let entries = eventually(DEADLINE, "three log entries", || match server.bodies() {
        entries if entries.len() == 3 => Ok(entries),
        entries => Err(format!("{entries:?}")),
    });
    for entry in entries {
        let entry: Value = serde_json::from_str(&entry).expect("JSON");
        let expected = json!({"uri": "/log-shipper/a", "status": 200, "serialized": "GET", "up": true});
        assert_eq!(entry, expected);
    }
}

fn log_entries_are_sent_in_batches(cluster: &Cluster) {
    const ENTRIES: usize = 9;
    let server = HttpServer::start(|_| (200, Vec::new(), String::new()));
    let config = json!({
        "http_endpoint": format!("http://{}/audit", server.address()),
        "queue": {"max_batch_size": 5, "max_coalescing_delay": 0.3},
    });
    add_plugin(cluster.node(1), "audit-log", "audit-log", config);
    for at in 0..ENTRIES {
        let request = Request::get("/audit-log").header("X-Tenant", "acme");
        let request = request.header("Authorization", "hidden");
        cluster.node(at % 3 + 1).proxy(&request).expecting(200);
    }
    let entries = eventually(DEADLINE, "all log entries", || {
        let batches = server.bodies().into_iter();
        let batches = batches.map(|batch| serde_json::from_str::<Vec<Value>>(&batch).expect("a list"));
        let entries: Vec<Value> = batches.flatten().collect();
        if entries.len() == ENTRIES {
            Ok(entries)
        } else {
            Err(entries.len())
        }
    });
    for entry in entries {
        assert_eq!(
            (&entry["tenant"], &entry["response"]["status"]),
            (&json!("acme"), &json!(200))
        );
        assert!(!entry.to_string().contains("hidden"), "{entry}");
    }
}
