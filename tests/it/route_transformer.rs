//! Where `route-transformer-advanced` sends requests.

use crate::one_route::{add_route_with, assert_refused};
use serde_json::{Value, json};
use troop_tests::{node::Node, origin::Origin, wire::Request};

const PLUGIN: &str = "route-transformer-advanced";

#[test]
fn templates_give_host_port_and_path_and_invalid_values_reach_no_service() {
    let [service, other] = ["service", "other"].map(Origin::start);
    let node = Node::single(&[]);
    let admin = node.admin();
    admin
        .post("/upstreams", &json!({"name": "pool-east"}))
        .expecting(201);
    let target = json!({"target": other.address().to_string()});
    admin.post("/upstreams/pool-east/targets", &target).expecting(201);
    let add = |route: &str, config: Value| add_route_with(&node, route, service.address(), PLUGIN, config);
    add("host", json!({"host": "pool-$(headers.x_to)"}));
    add("port", json!({"port": "$(headers.x_to)"}));
    add("path", json!({"path": "/v2/$(headers.x_to)"}));
    add(
        "escaped",
        json!({"path": "/$(headers.x_to:lower())", "escape_path": true}),
    );
    let send = |route: &str, to: &str| node.proxy(&Request::get(&format!("/{route}/a?b")).header("X-To", to));

    let port = other.address().port().to_string();
    for (route, to, expected) in [
        ("host", "east", ["other", "/a?b"]),
        ("port", port.as_str(), ["other", "/a?b"]),
        ("path", "c d?e%2F", ["service", "/v2/c%20d%3Fe%2F?b"]),
        ("escaped", "C %20 100%", ["service", "/c%20%20%20100%25?b"]),
    ] {
        let seen = send(route, to).expecting(200).json();
        assert_eq!([&seen["origin"], &seen["target"]], expected, "{route}");
    }

    let hits = service.hits() + other.hits();
    for (route, to) in [
        ("host", "east:1"),
        ("host", "east/a"),
        ("port", "0"),
        ("port", "65536"),
        ("path", "../admin"),
        ("path", "%2e%2E%2Fadmin"),
    ] {
        let refused = send(route, to).expecting(400).text();
        assert!(
            refused.contains(&format!("no valid upstream {route}")),
            "{to}: {refused}"
        );
    }
    assert_eq!(service.hits() + other.hits(), hits);

    for (config, error) in [
        (json!({}), "config.host"),
        (json!({"host": "a.test:80"}), "a host without a port"),
        (json!({"port": "http"}), "a port from 1"),
        (json!({"path": "/a?b=$(headers.b)"}), "or a query"),
        (json!({"path": "/$(1 + )"}), "not in supported format"),
    ] {
        assert_refused(&node, PLUGIN, config, error);
    }
}
