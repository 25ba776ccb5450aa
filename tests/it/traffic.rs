//! Traffic by service, route and target on real clusters, and the verdict about a service that fails.

mod callers;
mod down_targets;

use serde_json::{Value, json};
use std::{io::Write as _, net::TcpStream, thread, time::Duration};
use troop_tests::{
    background::while_repeating,
    cluster::with_cluster,
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    ports,
    wire::Request,
};

/// The report, once it is as `is_complete` wants it.
#[track_caller]
fn report(node: &Node, path: &str, is_complete: impl Fn(&Value) -> bool) -> Value {
    eventually(DEADLINE, path, || {
        let report = node.admin().get(&format!("/troop/traffic/{path}"));
        let report = report.expecting(200).json();
        if is_complete(&report) {
            Ok(report)
        } else {
            Err(report)
        }
    })
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

#[track_caller]
fn row<'a>(report: &'a Value, pointer: &str, wanted: &str) -> &'a Value {
    let mut rows = list(&report["rows"]).iter();
    let found = rows.find(|row| row.pointer(pointer) == Some(&json!(wanted)));
    found.unwrap_or_else(|| panic!("no {wanted} in {report}"))
}

/// Requests, 4xx and 5xx.
fn numbers(stats: &Value) -> Value {
    json!([stats["requests"], stats["status_4xx"], stats["status_5xx"]])
}

/// Count, status, source and cause of each kind.
fn errors(stats: &Value) -> Vec<String> {
    let errors = list(&stats["errors"]).iter();
    let line = |e: &Value| format!("{} {} {} {}", e["count"], e["status"], e["source"], e["cause"]);
    errors.map(|error| line(error).replace('"', "")).collect()
}

fn failing_service(node: &Node) -> Result<Value, Value> {
    let status = node.admin().status().map_err(Value::from)?;
    let mut reasons = list(&status["verdict"]["reasons"]).iter();
    let found = reasons.find(|reason| reason["code"] == "service_failing");
    found.cloned().ok_or_else(|| status["verdict"].clone())
}

#[test]
fn each_request_of_members_and_edges_is_counted_once_with_its_cause() {
    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        let edge = cluster.join("edge");
        let admin = cluster.node(1).admin();
        let auth = json!({"name": "key-auth"});
        admin.publish("locked", origin.address(), "/locked");
        admin.post("/routes/locked/plugins", &auth).expecting(201);
        admin.publish("dead", ports::free(), "/dead");
        admin.publish("shop", origin.address(), "/shop");
        for n in cluster.numbers() {
            let node = cluster.node(n);
            for (path, status) in [("/shop", 200), ("/locked", 401), ("/dead", 502), ("/none", 404)] {
                node.fetch(path).expecting(status);
            }
            let broken = Request::new("GET", "/shop").header("X-Response-Status", "503");
            node.proxy(&broken).expecting(503);
        }
        let is_complete = |report: &Value| {
            report["total"]["requests"] == 16
                && report["unrouted"]["requests"] == 4
                && list(&report["nodes"]).len() == 4
        };
        for (n, group, pointer) in [(2, "services", "/service/name"), (edge, "routes", "/route/name")] {
            let report = report(
                cluster.node(n),
                &format!("{group}?window=3600&step=60"),
                is_complete,
            );
            let shop = row(&report, pointer, "shop");
            assert_eq!(numbers(shop), json!([8, 0, 4]));
            assert!(
                Some(0.0) < shop["p50_ms"].as_f64() && shop["p50_ms"].as_f64() <= shop["p99_ms"].as_f64()
            );
            assert_eq!(errors(shop), ["4 503 upstream upstream_status"]);
            assert_eq!(
                errors(row(&report, pointer, "dead")),
                ["4 502 upstream connection_refused"]
            );
            let locked = row(&report, pointer, "locked");
            assert_eq!(errors(locked), ["4 401 plugin plugin_response"]);
            assert_eq!(locked["errors"][0]["plugin"], "key-auth");
            assert_eq!(errors(&report["unrouted"]), ["4 404 client no_route"]);
            let points = list(&report["series"]).iter();
            assert_eq!(
                points.filter_map(|point| point["requests"].as_u64()).sum::<u64>(),
                16
            );
            assert_eq!(
                (&report["missing"], &report["is_trimmed"]),
                (&json!([]), &json!(false))
            );
        }

        cluster.node_mut(3).kill();
        cluster.node_mut(edge).kill();
        cluster.node_mut(2).kill();
        let alone = report(cluster.node(1), "services", |report| {
            list(&report["missing"]).len() == 3
        });
        let mut missing = list(&alone["missing"]).iter();
        assert!(missing.any(|node| node["name"] == "node-3" && node["reason"] == "does not respond"));
        assert!(row(&alone, "/service/name", "shop")["requests"].as_u64() >= Some(2));
    });
}

#[test]
fn the_verdict_names_the_service_whose_backend_has_died_and_every_check_still_passes() {
    let origin = Origin::start("origin");
    let address = origin.address();
    with_cluster(3, |cluster| {
        let cluster = &*cluster;
        let revision = cluster.node(1).admin().publish("orders", address, "/orders");
        let requests = [1, 2, 3].map(|n| {
            move || {
                cluster.node(n).fetch("/orders");
                thread::sleep(Duration::from_millis(100));
            }
        });
        while_repeating(requests, || {
            report(cluster.node(1), "services", |report| {
                report["total"]["requests"].as_u64() > Some(9)
            });
            assert!(failing_service(cluster.node(1)).is_err());
            drop(origin);
            let cause = format!("revision {revision}: its only target, {address}, refuses connections");
            let reason = eventually(DEADLINE, "the reason, of all nodes", || {
                let reason = failing_service(cluster.node(2))?;
                let message = reason["message"].as_str().unwrap_or_default();
                let is_whole = message.contains("% of its requests with 502 ") && message.ends_with(&cause);
                if is_whole { Ok(reason) } else { Err(reason) }
            });
            assert!(
                reason["message"]
                    .to_string()
                    .starts_with("\"service orders answers "),
                "{reason}"
            );
            assert_eq!(
                reason["service"],
                cluster.node(1).admin().get("/services/orders").json()["id"]
            );
            let health = cluster.node(3).run_command(&["health", "--wait"]).expecting(0);
            assert!(!health.stdout.contains("orders"), "{}", health.stdout);
            // A busy node may be late to report.
            eventually(DEADLINE, "top names the service and its target", || {
                let top = cluster.node(3).run_command(&[
                    "top",
                    "--once",
                    "--interval",
                    "100ms",
                    "--by",
                    "target",
                    "--window",
                    "5m",
                ]);
                let top = top.expecting(0).stdout;
                let mut lines = top.lines();
                let is_named = lines.any(|line| line.starts_with("! service orders answers"));
                let is_row = |line: &str| {
                    line.starts_with(&address.to_string())
                        && line.ends_with("502 the target refuses connections")
                };
                let is_shown = is_named && lines.any(is_row);
                is_shown.then_some(()).ok_or(top)
            });
        });
    });
}

#[test]
fn a_change_separates_the_counts_and_a_retried_attempt_counts_for_its_target_only() {
    let (node, origin, dead) = (Node::single(&[]), Origin::start("origin"), ports::free());
    let admin = node.admin();
    admin.publish("shop", origin.address(), "/shop");
    node.fetch("/shop").expecting(200);
    admin.post("/upstreams", &json!({"name": "pool"})).expecting(201);
    for target in [origin.address(), dead] {
        admin
            .post("/upstreams/pool/targets", &json!({"target": target}))
            .expecting(201);
    }
    let revision = admin
        .patch("/services/shop?wait=all", &json!({"host": "pool"}))
        .expecting(200)
        .revision();
    for _ in 0..6 {
        node.fetch("/shop").expecting(200);
    }
    let tried = json!({"url": "http://a.test/shop"});
    admin.post("/troop/try", &tried).expecting(200);
    node.fetch("/last").expecting(404);
    let all = report(&node, "services", |all| {
        all["unrouted"]["requests"] == 1 && all["total"]["requests"] == 7
    });
    assert_eq!(numbers(&all["total"]), json!([7, 0, 0]));
    for (side, requests) in [("before", 1), ("since", 6)] {
        let path = format!("routes?route=shop&{side}_revision={revision}");
        assert_eq!(
            report(&node, &path, |_| true)["total"]["requests"],
            requests,
            "{side}"
        );
    }
    let targets = report(&node, "targets?upstream=pool", |_| true);
    assert_eq!(
        numbers(row(&targets, "/target", &origin.address().to_string())),
        json!([7, 0, 0])
    );
    let dead = row(&targets, "/target", &dead.to_string());
    assert_eq!(
        errors(dead),
        [format!("{} 502 upstream connection_refused", dead["requests"])]
    );

    for (query, status, message) in [
        ("routes?window=3601", 400, "window: expected 1 to 3600"),
        ("services?window=2592001", 400, "window: expected 1 to 2592000"),
        (
            "services?window=3600&step=10",
            400,
            "step: expected a multiple of 60",
        ),
        (
            "services?route=shop",
            400,
            "route: this endpoint does not take it",
        ),
        ("routes?service=nothing", 404, "no service 'nothing'"),
    ] {
        let text = admin
            .get(&format!("/troop/traffic/{query}"))
            .expecting(status)
            .text();
        assert!(text.contains(message), "{text}");
    }
}

#[test]
fn errors_are_told_apart_by_whose_they_are() {
    let (node, origin) = (Node::single(&[]), Origin::start("origin"));
    let admin = node.admin();
    for name in ["left", "slow", "empty", "script", "filter"] {
        admin.publish(name, origin.address(), &format!("/{name}"));
    }
    admin.post("/upstreams", &json!({"name": "empty"})).expecting(201);
    admin
        .patch("/services/empty", &json!({"host": "empty"}))
        .expecting(200);
    admin
        .patch("/services/slow", &json!({"read_timeout": 1, "retries": 0}))
        .expecting(200);
    admin
        .post("/routes", &json!({"name": "bare", "paths": ["/bare"]}))
        .expecting(201);
    for (route, config) in [
        (
            "script",
            json!({"access": ["local key = 's3cret'; error('boom')"]}),
        ),
        (
            "filter",
            json!({"header_filter": ["kong.response.set_status(418)"]}),
        ),
    ] {
        let plugin = json!({"name": "pre-function", "config": config});
        admin
            .post(&format!("/routes/{route}/plugins"), &plugin)
            .expecting(201);
    }
    let mut leaving = TcpStream::connect(node.addresses().proxy).unwrap();
    leaving
        .write_all(b"GET /left/held HTTP/1.1\r\nHost: a.test\r\n\r\n")
        .unwrap();
    eventually(DEADLINE, "the origin has the request", || {
        (origin.held_requests() == 1).then_some(()).ok_or("not yet")
    });
    drop(leaving);
    for path in ["/slow/held", "/empty", "/script", "/filter", "/bare"] {
        node.fetch(path);
    }
    let report = report(&node, "routes", |report| report["total"]["requests"] == 6);
    for (route, expected) in [
        ("left", "1 499 client client_closed"),
        ("slow", "1 504 upstream response_timeout"),
        ("empty", "1 503 upstream no_target"),
        ("script", "1 500 plugin plugin_failed"),
        ("filter", "1 418 plugin plugin_response"),
        ("bare", "1 503 troop no_service"),
    ] {
        assert_eq!(errors(row(&report, "/route/name", route)), [expected]);
    }
    let failure = &row(&report, "/route/name", "script")["errors"][0];
    assert_eq!(
        failure["message"],
        "the plugin pre-function fails: script:1: boom"
    );
}

#[test]
fn that_an_identity_provider_is_down_is_told_to_operators_and_a_team_sees_only_its_own_service() {
    let (node, origin) = (Node::single(&[]), Origin::start("origin"));
    let admin = node.admin();
    admin.publish("ours", origin.address(), "/ours");
    admin.publish("theirs", origin.address(), "/theirs");
    admin
        .patch("/services/ours", &json!({"tags": ["team"]}))
        .expecting(200);
    let config =
        json!({"issuer": format!("http://{}", ports::free()), "client_id": ["c"], "client_secret": ["s"]});
    let plugin = json!({"name": "openid-connect", "config": config});
    admin.post("/services/ours/plugins", &plugin).expecting(201);
    let with_token = Request::new("GET", "/ours").header("Authorization", "Bearer opaque");
    node.proxy(&with_token).expecting(500);
    node.fetch("/theirs").expecting(200);
    node.fetch("/none").expecting(404);

    let all = report(&node, "routes", |all| {
        all["total"]["requests"] == 2 && all["unrouted"]["requests"] == 1
    });
    assert_eq!(errors(&all["total"]), ["1 500 plugin plugin_failed"]);
    let message = all["total"]["errors"][0]["message"].as_str().unwrap_or_default();
    let reason = message
        .strip_prefix("the plugin openid-connect fails: ")
        .expect(message);
    // A request that joins an attempt to read the document gets its error. A later one is told that an attempt failed.
    let names_provider =
        |text: &str| text.contains("discovery document: ") || text.contains("identity provider: ");
    assert!(names_provider(reason), "{reason}");
    let request = json!({"url": "http://a.test/ours", "headers": {"Authorization": "Bearer opaque"}});
    let tried = admin.post("/troop/try", &request).expecting(200).json();
    let error = tried["steps"][0]["error"].as_str().unwrap_or_default();
    assert!(
        names_provider(error) && error.ends_with("(it responded 500)"),
        "{tried}"
    );

    node.run_command(&["admin-role", "set", "team", "--tag", "team"])
        .expecting(0);
    let created = node.run_command(&["admin-token", "create", "team", "--role", "team"]);
    let token = created.expecting(0).stdout;
    let ask = |path: &str| {
        let request = Request::new("GET", &format!("/troop/traffic/{path}"));
        admin.send(&request.header("Kong-Admin-Token", token.trim()))
    };
    for group in ["services", "routes"] {
        let seen = ask(group).expecting(200).json();
        assert_eq!(numbers(&seen["total"]), json!([1, 0, 1]));
        assert_eq!(
            (list(&seen["rows"]).len(), &seen["unrouted"]["requests"]),
            (1, &json!(0))
        );
        let error = &row(&seen, "/service/name", "ours")["errors"][0];
        assert_eq!(error["message"], "the plugin openid-connect fails");
    }
    assert_eq!(ask("targets").expecting(200).json()["rows"], json!([]));
    ask("routes?service=theirs").expecting(404);
    ask("routes?route=theirs").expecting(404);
}
