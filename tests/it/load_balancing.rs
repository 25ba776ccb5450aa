//! Load balancing over targets, retries, timeouts and manual health changes.

use crate::name_servers::name_server;
use serde_json::json;
use std::{collections::BTreeMap, net::SocketAddr};
use troop_tests::{
    cluster::with_cluster,
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    ports,
    wire::{Connection, Request},
};

/// A node with a service on an upstream with these targets, routed at `/u`.
fn node_with(targets: &[(SocketAddr, u32)], service: &str) -> Node {
    let node = Node::single(&[]);
    let admin = node.admin();
    admin
        .post("/upstreams", &json!({"name": "u.test"}))
        .expecting(201);
    for (address, weight) in targets {
        let target = json!({"target": address.to_string(), "weight": weight});
        admin.post("/upstreams/u.test/targets", &target).expecting(201);
    }
    let mut body: serde_json::Value = serde_json::from_str(service).expect("JSON");
    body["name"] = json!("u");
    body["host"] = json!("u.test");
    admin.post("/services", &body).expecting(201);
    admin
        .post("/services/u/routes", &json!({"paths": ["/u"]}))
        .expecting(201);
    node
}

/// Responses per target, over one connection. One worker serves it, so the distribution is exact.
fn responses(connection: &mut Connection, count: usize) -> BTreeMap<String, usize> {
    let mut seen = BTreeMap::new();
    for _ in 0..count {
        let response = connection
            .exchange(&Request::get("/u"))
            .expect("a response")
            .expecting(200);
        *seen
            .entry(response.required_header("X-Origin").to_owned())
            .or_default() += 1;
    }
    seen
}

fn expected(counts: &[(&str, usize)]) -> BTreeMap<String, usize> {
    counts
        .iter()
        .map(|(name, count)| ((*name).to_owned(), *count))
        .collect()
}

#[test]
fn requests_are_balanced_by_weight() {
    let (a, b, c) = (Origin::start("a"), Origin::start("b"), Origin::start("c"));
    let node = node_with(&[(a.address(), 100), (b.address(), 100)], "{}");
    let mut connection = node.connect();
    assert_eq!(responses(&mut connection, 20), expected(&[("a", 10), ("b", 10)]));
    let heavier = json!({"weight": 300});
    let admin = node.admin();
    admin
        .patch(&format!("/upstreams/u.test/targets/{}", a.address()), &heavier)
        .expecting(200);
    assert_eq!(responses(&mut connection, 40), expected(&[("a", 30), ("b", 10)]));
    let unused = json!({"weight": 0});
    admin
        .patch(&format!("/upstreams/u.test/targets/{}", a.address()), &unused)
        .expecting(200);
    assert_eq!(responses(&mut connection, 10), expected(&[("b", 10)]));
    let added = json!({"target": c.address().to_string()});
    admin.post("/upstreams/u.test/targets", &added).expecting(201);
    assert_eq!(responses(&mut connection, 10), expected(&[("b", 5), ("c", 5)]));
    admin
        .delete(&format!("/upstreams/u.test/targets/{}", b.address()))
        .expecting(204);
    assert_eq!(responses(&mut connection, 10), expected(&[("c", 10)]));
}

#[test]
fn a_refused_connection_is_retried_at_the_next_target() {
    let origin = Origin::start("alive");
    let node = node_with(&[(ports::free(), 100), (origin.address(), 100)], "{}");
    let mut connection = node.connect();
    assert_eq!(responses(&mut connection, 20), expected(&[("alive", 20)]));
    // A POST is not retried after it was sent. A refused connection means that nothing was sent.
    for _ in 0..10 {
        let order = Request::new("POST", "/u").body("once");
        let response = connection.exchange(&order).expect("a response").expecting(200);
        assert_eq!(response.json()["body"], "once");
    }
}

#[test]
fn without_retries_a_dead_target_is_a_502() {
    let node = node_with(&[(ports::free(), 100)], r#"{"retries": 0}"#);
    let response = node.fetch("/u").expecting(502);
    assert!(
        response
            .text()
            .starts_with("An invalid response was received from the upstream server\nrequest_id: "),
        "{}",
        response.text()
    );
    assert_eq!(
        response.required_header("Content-Type"),
        "text/plain; charset=utf-8"
    );
    let text = response.text();
    let (_, id) = text.trim_end().rsplit_once(' ').expect("a request id");
    let log = node.log();
    let reason = log.lines().find(|line| line.contains(id)).expect("the reason");
    assert!(reason.contains("Connection refused"), "{reason}");
}

#[test]
fn an_upstream_without_targets_is_a_503() {
    let node = node_with(&[], "{}");
    let response = node.fetch("/u").expecting(503);
    assert_eq!(
        response.json()["message"],
        "failure to get a peer from the ring-balancer"
    );
}

#[test]
fn idle_connections_closed_by_the_upstream_are_replaced() {
    let origin = Origin::start("origin");
    let node = node_with(&[(origin.address(), 100)], "{}");
    let mut connection = node.connect();
    for _ in 0..5 {
        responses(&mut connection, 3);
        origin.close_connections();
        connection
            .exchange(&Request::get("/u"))
            .expect("a response")
            .expecting(200);
    }
}

#[test]
fn a_read_timeout_is_a_504() {
    let origin = Origin::start("slow");
    let node = node_with(
        &[(origin.address(), 100)],
        r#"{"read_timeout": 300, "retries": 0}"#,
    );
    let response = node.fetch("/u/held").expecting(504);
    assert!(
        response.text().starts_with("The upstream server is timing out\n"),
        "{}",
        response.text()
    );
    // A busy origin may read the request after it was given up.
    eventually(DEADLINE, "one request at the origin", || match origin.hits() {
        1 => Ok(()),
        hits => Err(hits),
    });
}

#[test]
fn an_unresolvable_host_is_a_503() {
    let node = Node::single(&[("dns_resolver", &name_server())]);
    let service = json!({"name": "n", "host": "no-such-host.invalid"});
    node.admin().post("/services", &service).expecting(201);
    node.admin()
        .post("/services/n/routes", &json!({"paths": ["/n"]}))
        .expecting(201);
    let response = node.fetch("/n").expecting(503);
    assert!(response.json()["message"].is_string());
}

#[test]
fn localhost_is_resolved() {
    let origin = Origin::start("origin");
    let node = Node::single(&[]);
    let service = json!({"name": "l", "host": "localhost", "port": origin.address().port()});
    node.admin().post("/services", &service).expecting(201);
    node.admin()
        .post("/services/l/routes", &json!({"paths": ["/l"]}))
        .expecting(201);
    node.fetch("/l").expecting(200);
}

/// The health of a target as the Admin API reports it.
fn health(node: &Node, target: SocketAddr) -> String {
    let response = node.admin().get("/upstreams/u.test/health").expecting(200);
    let rows = response.json()["data"].as_array().cloned().expect("targets");
    let own = rows.iter().find(|row| row["target"] == target.to_string());
    own.expect("the target")["health"]
        .as_str()
        .expect("a health status")
        .to_owned()
}

#[test]
fn a_manual_health_change_applies_on_every_node_when_acknowledged() {
    let (a, b) = (Origin::start("a"), Origin::start("b"));
    with_cluster(3, |cluster| {
        let admin = cluster.node(1).admin();
        let checks = json!({"passive": {"healthy": {"successes": 1}, "unhealthy": {"http_failures": 1}}});
        let upstream = json!({"name": "u.test", "healthchecks": checks});
        admin.post("/upstreams", &upstream).expecting(201);
        for origin in [&a, &b] {
            let target = json!({"target": origin.address().to_string()});
            admin.post("/upstreams/u.test/targets", &target).expecting(201);
        }
        let service = json!({"name": "u", "host": "u.test"});
        admin.post("/services", &service).expecting(201);
        let route = json!({"paths": ["/u"]});
        admin.post("/services/u/routes?wait=all", &route).expecting(201);
        let target = format!("/upstreams/u.test/targets/{}", a.address());
        let put = |path: String| admin.put(&path, &json!({})).expecting(204);
        put(format!("{target}/unhealthy?wait=all"));
        for n in cluster.numbers() {
            let node = cluster.node(n);
            assert_eq!(responses(&mut node.connect(), 6), expected(&[("b", 6)]));
            assert_eq!(health(node, a.address()), "UNHEALTHY");
            assert_eq!(health(node, b.address()), "HEALTHY");
        }
        // A node has half a second to report.
        eventually(DEADLINE, "all nodes report the same health", || {
            let response = admin.get("/upstreams/u.test/health?cluster=1").expecting(200);
            let rows = response.json()["data"].as_array().cloned().expect("targets");
            let agrees = |row: &serde_json::Value| {
                let nodes = row["cluster"]["nodes"].as_object().expect("nodes");
                let is_same = |word: &serde_json::Value| *word == row["health"];
                nodes.len() == 3 && nodes.values().all(is_same) && is_same(&row["cluster"]["health"])
            };
            if rows.len() == 2 && rows.iter().all(agrees) {
                Ok(())
            } else {
                Err(format!("{rows:?}"))
            }
        });
        put(format!("{target}/{}/healthy?wait=all", a.address()));
        for n in cluster.numbers() {
            let seen = responses(&mut cluster.node(n).connect(), 6);
            assert_eq!(seen, expected(&[("a", 3), ("b", 3)]));
        }
    });
}

#[test]
fn a_manual_health_change_without_health_checks_is_refused() {
    let origin = Origin::start("origin");
    let node = node_with(&[(origin.address(), 100)], "{}");
    let path = format!("/upstreams/u.test/targets/{}/unhealthy", origin.address());
    let refused = node.admin().send(&Request::new("PUT", &path)).expecting(400);
    assert_eq!(refused.json()["message"], "no healthchecker found for u.test");
    assert_eq!(health(&node, origin.address()), "HEALTHCHECKS_OFF");
}
