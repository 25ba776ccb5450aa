//! Where `route-by-header` sends requests.

use crate::one_route::{add_plugin, assert_refused, node_with, wait_logged};
use serde_json::json;
use troop_tests::{origin::Origin, wire::Request};

const PLUGIN: &str = "route-by-header";

#[test]
fn the_first_rule_with_all_its_headers_selects_the_upstream() {
    let [service, east, beta] = ["service", "east", "beta"].map(Origin::start);
    let node = node_with(&[], service.address());
    let admin = node.admin();
    for (name, origin) in [("east", &east), ("beta", &beta)] {
        admin.post("/upstreams", &json!({ "name": name })).expecting(201);
        let target = json!({"target": origin.address().to_string()});
        admin
            .post(&format!("/upstreams/{name}/targets"), &target)
            .expecting(201);
    }
    let rules = json!([
        {"upstream_name": "beta", "condition": {"Region": "east", "x_beta": "1"}},
        {"upstream_name": "east", "condition": {"region": "east"}},
        {"upstream_name": "missing", "condition": {"region": "west"}},
    ]);
    add_plugin(&node, PLUGIN, json!({ "rules": rules }));

    for (headers, expected) in [
        (&[][..], "service"),
        (&[("REGION", "east")], "east"),
        (&[("Region", "East")], "service"),
        (&[("X-Beta", "1")], "service"),
        (&[("Region", "east"), ("X-Beta", "1")], "beta"),
        (&[("Region", "east"), ("X-Beta", "2")], "east"),
        (&[("Region", "east"), ("Region", "west")], "east"),
    ] {
        let request = headers
            .iter()
            .fold(Request::get("/a?b"), |request, (name, value)| {
                request.header(name, value)
            });
        let seen = node.proxy(&request).expecting(200).json();
        assert_eq!(
            (&seen["origin"], &seen["target"]),
            (&json!(expected), &json!("/a?b")),
            "{headers:?}"
        );
    }

    let hits = service.hits();
    node.proxy(&Request::get("/").header("Region", "west"))
        .expecting(500);
    wait_logged(&node, "'missing', which does not exist");
    assert_eq!(service.hits(), hits);

    for (rule, error) in [
        (
            json!({"upstream_name": "east", "condition": {}}),
            "length must be at least 1",
        ),
        (
            json!({"upstream_name": "east", "condition": {"a b": "c"}}),
            "is not a valid header",
        ),
        (json!({"condition": {"a": "b"}}), "required field missing"),
    ] {
        assert_refused(&node, PLUGIN, json!({ "rules": [rule] }), error);
    }
}
