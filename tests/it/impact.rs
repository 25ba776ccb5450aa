//! What a change would do to the recent requests of a cluster: in the command line and in the Admin API.

use serde_json::{Value, json};
use std::fs;
use troop_tests::{
    cluster::with_cluster,
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    program::Finished,
    wire::Request,
};

const SHOP: &str = "_format_version: '3.0'
services:
- name: shop
  url: http://echo.troop.internal
  tags: [shop]
  routes:
  - {name: orders, paths: [/v2/orders]}
  - {name: carts, paths: [/carts]}
- name: bank
  url: http://echo.troop.internal/bank
  routes:
  - name: billing
    paths: [/billing]
    plugins: [{name: key-auth}]
";

/// In the query and the headers of every request.
const SECRET: &str = "s3cret";

fn config(node: &Node, verb: &str, document: &str, flags: &[&str]) -> Finished {
    let file = node.data_dir().with_file_name("kong.yaml");
    fs::write(&file, document).expect("a file can be written");
    node.run_command(&[&["config", verb, &file.display().to_string()], flags].concat())
}

/// Returns when the node serves the routes, without a request that would be sampled.
fn wait_for_routes(node: &Node) {
    eventually(DEADLINE, "the routes are served", || {
        let explained = node
            .admin()
            .post("/troop/explain", &json!({"url": "http://a.test/carts"}));
        explained.json()["route"].as_str().map(drop).ok_or("no route")
    });
}

fn send(node: &Node, path: &str, count: usize, status: u16) {
    wait_for_routes(node);
    let request = Request::get(&format!("{path}?token={SECRET}")).header("Host", "api.shop.test");
    let request = request.header("X-Tier", SECRET);
    for _ in 0..count {
        node.proxy(&request).expecting(status);
    }
}

/// The impact of a write. Nodes of an overloaded machine may miss the timeout, so it waits for the whole sample.
#[track_caller]
fn impact_of(node: &Node, method: &str, path: &str, body: &Value, (nodes, requests): (u64, u64)) -> Value {
    let request = Request::new(method, &format!("{path}?dry_run=1&impact=1")).json(body);
    eventually(DEADLINE, "the sample has all requests", || {
        let response = node.admin().send(&request).expecting(200);
        assert!(!response.text().contains(SECRET), "{}", response.text());
        let impact = response.json()["impact"].clone();
        let is_whole = impact["sample"]["nodes"] == nodes && impact["sample"]["requests"] == requests;
        if is_whole { Ok(impact) } else { Err(impact) }
    })
}

fn kinds(impact: &Value) -> Vec<&str> {
    let findings = impact["findings"].as_array().into_iter().flatten();
    findings.filter_map(|finding| finding["kind"].as_str()).collect()
}

/// Repeats a command that changes nothing until it shows a text.
#[track_caller]
fn shown(text: &str, code: i32, run: impl Fn() -> Finished) -> Finished {
    eventually(DEADLINE, text, || match run() {
        finished if finished.stdout.contains(text) => Ok(finished.expecting(code)),
        finished => Err(finished.stdout + &finished.stderr),
    })
}

#[test]
fn the_requests_of_all_nodes_stop_a_harmful_change() {
    with_cluster(3, |cluster| {
        config(cluster.node(1), "apply", SHOP, &[]).expecting(0);
        let first = cluster
            .node(1)
            .run_command(&["config", "history", "--output", "json"]);
        let first = first.expecting(0).json()["revisions"][0]["revision"].to_string();
        send(cluster.node(1), "/carts", 40, 200);
        send(cluster.node(2), "/v2/orders", 6, 200);
        send(cluster.node(3), "/billing", 4, 401);
        let here = cluster.node(1);

        let impact = impact_of(here, "DELETE", "/routes/orders", &json!({}), (3, 50));
        assert_eq!(impact["verdict"], "harmful");
        assert_eq!(
            impact["findings"][0]["examples"],
            json!(["GET api.shop.test/v2/orders"])
        );

        let broken = SHOP.replace("/v2/orders", "/v3/orders");
        let broken = broken.replace("[{name: key-auth}]", "[]");
        let lost = "! 12 % of the requests would get 404 (now route orders)";
        let diff = shown(lost, 2, || config(here, "diff", &broken, &[]));
        assert!(
            diff.stdout.contains("! route billing would lose key-auth"),
            "{}",
            diff.stdout
        );
        shown(lost, 8, || config(here, "diff", &broken, &["--fail-on-impact"]));
        shown(lost, 0, || config(here, "apply", &broken, &["--dry-run"]));
        let flags = ["--fail-on-impact", "--allow-unknown-impact", "--output", "json"];
        let stopped = config(here, "apply", &broken, &flags).expecting(8);
        assert_eq!(stopped.json()["impact"]["verdict"], "harmful");
        let rollback = |flag| here.run_command(&["config", "rollback", "--only", &first, "--yes", flag]);
        shown("100 % of the requests would get 404", 0, || rollback("--dry-run"));
        rollback("--fail-on-impact").expecting(8);
        config(here, "diff", SHOP, &["--fail-on-impact"]).expecting(0);

        let harmless = SHOP.replace("[/carts]", "[/carts, /baskets]");
        let basis = "no harm found, judged by 50 requests of the last ten minutes on 3 nodes";
        shown(basis, 2, || {
            config(here, "diff", &harmless, &["--fail-on-impact"])
        });

        cluster.node_mut(3).kill();
        cluster.wait_writable(1, "after");
        let here = cluster.node(1);
        let flags = ["--keep-others", "--fail-on-impact", "--allow-unknown-impact"];
        let missing = "the impact is unknown: no sample came from node-3";
        shown(missing, 9, || config(here, "apply", &harmless, &flags[..2]));
        here.fetch("/baskets").expecting(404);
        config(here, "apply", &harmless, &flags).expecting(0);
        here.fetch("/baskets").expecting(200);
        cluster.start_stopped();
    });
}

/// Method, path and body, with the verdict and the kind of the first finding.
type Case = (
    &'static str,
    &'static str,
    Value,
    &'static str,
    Option<&'static str>,
);

/// For requests to `/carts/7` and `/new`. `bank` is the id of that service.
fn cases(bank: &Value) -> Vec<Case> {
    let by_tier = json!({"paths": ["/carts"], "headers": {"x-tier": ["gold"]}});
    let by_other = json!({"paths": ["/carts"], "headers": {"x-other": ["1"]}});
    let batch = json!({"operations": [
        {"op": "delete", "entity": "routes", "key": "carts"},
        {"method": "POST", "path": "/services/shop/routes", "body": {"paths": ["/carts"]}},
    ]});
    let moved = json!({"config": SHOP.replace("/carts", "/baskets")});
    let carts = "/routes/carts";
    vec![
        (
            "PATCH",
            carts,
            json!({"methods": ["PUT"]}),
            "harmful",
            Some("no_route"),
        ),
        (
            "PATCH",
            carts,
            json!({"protocols": ["https"]}),
            "harmful",
            Some("wrong_protocol"),
        ),
        (
            "PATCH",
            carts,
            json!({"strip_path": false}),
            "harmful",
            Some("other_path"),
        ),
        (
            "PATCH",
            carts,
            json!({"service": null}),
            "harmful",
            Some("no_backend"),
        ),
        (
            "PATCH",
            carts,
            json!({"service": {"id": bank}}),
            "harmful",
            Some("loses_protection"),
        ),
        ("PATCH", carts, json!({"tags": ["a"]}), "harmless", None),
        (
            "PATCH",
            "/services/shop",
            json!({"enabled": false}),
            "harmful",
            Some("no_route"),
        ),
        (
            "PATCH",
            "/services/shop",
            json!({"port": 81}),
            "unknown",
            Some("untried_address"),
        ),
        (
            "POST",
            "/plugins",
            json!({"name": "request-termination"}),
            "harmful",
            Some("terminated"),
        ),
        (
            "POST",
            "/routes/carts/plugins",
            json!({"name": "jwt"}),
            "harmful",
            Some("gains_protection"),
        ),
        (
            "POST",
            "/services/shop/routes",
            json!({"paths": ["/new"]}),
            "harmless",
            Some("newly_routed"),
        ),
        ("POST", "/routes", by_tier, "unknown", Some("undecided")),
        ("POST", "/routes", by_other, "harmless", Some("wider_access")),
        ("POST", "/troop/batch", batch, "harmless", Some("other_route")),
        ("POST", "/config", moved, "harmful", Some("no_route")),
    ]
}

#[test]
fn every_kind_of_write_has_its_impact_and_changes_nothing() {
    let node = Node::single(&[]);
    config(&node, "apply", SHOP, &[]).expecting(0);
    send(&node, "/carts/7", 3, 200);
    send(&node, "/new", 1, 404);
    let bank = node.admin().get("/services/bank").json()["id"].clone();
    for (method, path, body, verdict, kind) in cases(&bank) {
        let impact = impact_of(&node, method, path, &body, (1, 4));
        let found = (impact["verdict"].as_str(), kinds(&impact).first().copied());
        assert_eq!(found, (Some(verdict), kind), "{method} {path} {body}: {impact}");
    }
    let admin = node.admin();
    let deleted = admin.delete("/routes/carts?dry_run=1&impact=1").expecting(200);
    assert_eq!(deleted.json()["status"], 204);
    admin.delete("/routes/carts?impact=1").expecting(400);
    admin
        .post(
            "/troop/admin-tokens?dry_run=1&impact=1",
            &json!({"name": "a", "role": "admin"}),
        )
        .expecting(400);
    admin
        .patch("/routes/carts?dry_run=1&impact=1", &json!({"paths": ["x"]}))
        .expecting(400);
    for after in [
        json!({}),
        json!(1),
        json!({"protocols": ["http"], "paths": ["~/("]}),
    ] {
        let changes = json!({"changes": [{"entity": "routes", "id": bank, "after": after}]});
        admin.post("/troop/impact", &changes).expecting(400);
    }
    config(&node, "diff", SHOP, &[]).expecting(0);
    node.fetch("/carts/7").expecting(200);
}

#[test]
fn without_requests_or_without_a_sample_the_impact_is_unknown() {
    let moved = SHOP.replace("/carts", "/baskets");
    for (setting, requests, reason) in [
        ("on", 0, "no requests were seen in the last ten minutes"),
        ("off", 3, "request_sample is off on"),
    ] {
        let node = Node::single(&[("request_sample", setting)]);
        config(&node, "apply", SHOP, &[]).expecting(0);
        send(&node, "/carts", requests, 200);
        let unknown = format!("the impact is unknown: {reason}");
        shown(&unknown, 9, || {
            config(&node, "apply", &moved, &["--fail-on-impact"])
        });
        let open = SHOP.replace("[{name: key-auth}]", "[]");
        let lost = "route billing would lose key-auth (no requests in the sample)";
        shown(lost, 8, || config(&node, "apply", &open, &["--fail-on-impact"]));
        config(&node, "diff", SHOP, &[]).expecting(0);
    }
}

#[test]
fn a_role_sees_only_the_requests_of_its_routes() {
    let node = Node::single(&[]);
    config(&node, "apply", SHOP, &[]).expecting(0);
    node.run_command(&["admin-role", "set", "shop", "--write", "--tag", "shop"])
        .expecting(0);
    let token = node.run_command(&["admin-token", "create", "shop", "--role", "shop"]);
    let token = token.expecting(0).stdout;
    send(&node, "/carts", 2, 200);
    send(&node, "/billing/private", 5, 401);
    send(&node, "/nowhere", 1, 404);
    impact_of(&node, "DELETE", "/routes/carts", &json!({}), (1, 8));

    let ask = |id: &Value, after: Value| {
        let request = Request::new("POST", "/troop/impact").header("Kong-Admin-Token", token.trim());
        let changes = json!({"changes": [{"entity": "routes", "id": id, "after": after}]});
        node.admin().send(&request.json(&changes))
    };
    let id = |route: &str| node.admin().get(&format!("/routes/{route}")).json()["id"].clone();
    let everything = ask(&id("orders"), json!({"protocols": ["http"], "paths": ["~/"]})).expecting(200);
    let text = everything.text();
    assert_eq!(everything.json()["impact"]["sample"]["requests"], 2, "{text}");
    assert!(
        text.contains("/carts") && !text.contains("billing") && !text.contains("nowhere"),
        "{text}"
    );
    ask(&id("billing"), Value::Null).expecting(403);
}

#[test]
fn the_requests_of_an_edge_count_once_wherever_it_is_asked() {
    with_cluster(1, |cluster| {
        config(cluster.node(1), "apply", SHOP, &[]).expecting(0);
        let edge = cluster.join("edge");
        send(cluster.node(edge), "/carts", 5, 200);
        for n in [1, edge] {
            let impact = impact_of(cluster.node(n), "DELETE", "/routes/carts", &json!({}), (2, 5));
            assert_eq!(kinds(&impact), ["no_route"]);
        }
    });
}

#[test]
fn a_local_limit_is_compared_with_the_requests_of_an_edge() {
    with_cluster(1, |cluster| {
        config(cluster.node(1), "apply", SHOP, &[]).expecting(0);
        let edge = cluster.join("edge");
        send(cluster.node(edge), "/carts", 20, 200);
        let limit = [
            "plugin",
            "enable",
            "rate-limiting",
            "--route",
            "carts",
            "minute=12",
            "policy=local",
            "--dry-run",
        ];
        shown(
            "! about 40 % of the requests, from 127.0.0.1, would be refused",
            0,
            || cluster.node(1).run_command(&limit),
        );
        // Each node has a counter of its own, also if the edge has stopped since.
        send(cluster.node(1), "/carts", 4, 200);
        cluster.node_mut(edge).stop();
        let limit = json!({"name": "rate-limiting", "config": {"minute": 20, "policy": "local"}});
        let preview = cluster
            .node(1)
            .admin()
            .post("/routes/carts/plugins?dry_run=1&impact=1", &limit);
        let impact = &preview.json()["impact"];
        let message = impact["findings"][0]["message"].as_str().unwrap_or_default();
        // On a slow machine, the requests take long enough to have a rate that would exceed the limit.
        let is_projected = message.contains("if they go on at their recent rate");
        assert!(impact["verdict"] == "unknown" || is_projected, "{impact:#}");
    });
}

#[test]
fn a_route_does_not_look_idle_because_the_node_that_served_it_has_restarted() {
    with_cluster(1, |cluster| {
        config(cluster.node(1), "apply", SHOP, &[]).expecting(0);
        let edge = cluster.join("edge");
        send(cluster.node(1), "/v2/orders", 1, 200);
        send(cluster.node(edge), "/carts", 5, 200);
        impact_of(cluster.node(1), "DELETE", "/routes/carts", &json!({}), (2, 6));
        cluster.node_mut(edge).kill();
        cluster.node_mut(edge).start();
        // The member still has the counts of its edge.
        let impact = impact_of(cluster.node(1), "DELETE", "/routes/carts", &json!({}), (2, 1));
        assert_eq!(impact["verdict"], "unknown", "{impact:#}");
        assert_eq!(impact["findings"][0]["requests"], 5, "{impact:#}");

        cluster.node_mut(1).kill();
        cluster.node_mut(1).start();
        cluster.wait_writable(1, "after");
        send(cluster.node(1), "/v2/orders", 2, 200);
        let impact = impact_of(cluster.node(1), "DELETE", "/routes/carts", &json!({}), (2, 2));
        assert_eq!(impact["verdict"], "unknown", "{impact:#}");
        assert!(impact["summary"].to_string().contains("a restart"), "{impact:#}");
        let paths = json!({"paths": ["/v2/orders", "/v3/orders"]});
        let of_busy_route = impact_of(cluster.node(1), "PATCH", "/routes/orders", &paths, (2, 2));
        assert_eq!(of_busy_route["verdict"], "harmless", "{of_busy_route:#}");
    });
}

#[test]
fn a_new_key_is_not_harmless_if_its_consumer_fares_worse_than_anonymous_requests() {
    let node = Node::single(&[]);
    let consumers = "consumers:
- {username: guest, acls: [{group: public}]}
- {username: anna, acls: [{group: public}]}
- {username: dora}
plugins:
- {name: key-auth, route: carts, config: {anonymous: guest}}
- {name: acl, route: carts, config: {allow: [public]}}
";
    config(&node, "apply", &format!("{SHOP}{consumers}"), &[]).expecting(0);
    send(&node, "/carts", 3, 200);
    for (consumer, verdict) in [("dora", "unknown"), ("anna", "harmless")] {
        let path = format!("/consumers/{consumer}/key-auth?dry_run=1&impact=1");
        let preview = node.admin().post(&path, &json!({"key": "new"})).expecting(200);
        assert_eq!(preview.json()["impact"]["verdict"], verdict, "{}", preview.text());
    }
}

#[test]
fn a_name_matters_only_to_the_plugins_that_depend_on_it() {
    let node = Node::single(&[]);
    let groups = "consumers: [{username: dora}]
consumer_groups: [{name: gold}, {name: staff}, {name: empty}]
plugins:
- {name: rate-limiting, consumer_group: gold, config: {minute: 5}}
- {name: acl, route: billing, config: {allow: [staff], include_consumer_groups: true}}
";
    config(&node, "apply", &format!("{SHOP}{groups}"), &[]).expecting(0);
    for (path, field, verdict) in [
        ("/consumers/dora", "username", "harmless"),
        ("/consumer_groups/empty", "name", "harmless"),
        ("/consumer_groups/gold", "name", "unknown"),
        ("/consumer_groups/staff", "name", "unknown"),
    ] {
        let preview = node
            .admin()
            .patch(&format!("{path}?dry_run=1&impact=1"), &json!({field: "other"}));
        assert_eq!(
            preview.json()["impact"]["verdict"],
            verdict,
            "{path}: {}",
            preview.text()
        );
    }
}

#[test]
fn a_health_threshold_that_nothing_can_exceed_is_harmful() {
    let node = Node::single(&[]);
    let origin = Origin::start("a");
    let pool = format!(
        "upstreams: [{{name: pool, targets: [{{target: '{}'}}]}}]",
        origin.address()
    );
    let shop = SHOP.replacen("echo.troop.internal", "pool", 1);
    config(&node, "apply", &format!("{shop}{pool}"), &[]).expecting(0);
    send(&node, "/carts", 3, 200);
    for (threshold, verdict) in [(100, "harmful"), (50, "harmless")] {
        let checks = json!({"healthchecks": {"threshold": threshold}});
        let impact = impact_of(&node, "PATCH", "/upstreams/pool", &checks, (1, 3));
        assert_eq!(impact["verdict"], verdict, "{impact:#}");
    }
}
