//! The cluster has feature level 6 while an entity has a field that 0.2.0 would ignore.

use serde_json::{Value, json};
use troop_tests::{
    cluster::with_cluster_of,
    deadline::{DEADLINE, eventually},
    node::Node,
    permits::ProcessPermits,
    release,
};

#[track_caller]
fn wait_for_level(node: &Node, expected: u64) {
    eventually(DEADLINE, "the feature level follows", || {
        let level = node.admin().status().map_err(Value::from)?["feature_level"].clone();
        if level == expected { Ok(()) } else { Err(level) }
    });
}

#[test]
fn the_level_follows_the_fields_of_routes() {
    let node = Node::single(&[]);
    for (mut route, expected) in [
        (json!({"preserve_path": true}), 6),
        (json!({"https_redirect_port": 8443}), 5),
        (json!({"preserve_port": true}), 6),
        (json!({"timeouts": {"read": 5}}), 4),
        (json!({"preserve_port": true}), 6),
        (json!({"preserve_path": false, "https_redirect_port": 443}), 3),
        (json!({"preserve_path": true}), 6),
        (json!({}), 3),
    ] {
        route["paths"] = json!(["/a"]);
        let written = node.admin().put("/routes/a", &route).expecting(200).text();
        assert_eq!(written.contains("preserve_p"), expected == 6, "{written}");
        wait_for_level(&node, expected);
        if expected == 6 {
            node.run_command(&["downgrade", "--level", "5"]).expecting(1);
        }
    }
}

#[test]
#[ignore = "needs the older releases"]
fn a_field_waits_for_the_last_node_with_level_5() {
    with_cluster_of(release::binary("7ee875c"), 2, |cluster| {
        let route = json!({"paths": ["/a"], "preserve_path": true});
        for (n, expected) in [(1, 409), (2, 200)] {
            let node = cluster.node_mut(n);
            assert_eq!(node.stop(), Some(0));
            node.set_program(None);
            node.start();
            node.wait_healthy();
            let status = eventually(DEADLINE, "the other node responds", || {
                match node.admin().put("/routes/a", &route).status {
                    503 => Err("its version is unknown"),
                    status => Ok(status),
                }
            });
            assert_eq!(status, expected);
        }
    });
}

#[test]
fn a_refused_downgrade_names_the_entities_and_fields_that_prevent_it() {
    let node = Node::single(&[]);
    let routes = [
        (6, "preserve_path", json!(true)),
        (5, "https_redirect_port", json!(8443)),
        (4, "timeouts", json!({"read": 5})),
    ];
    let reasons = routes.map(|(level, field, value)| {
        let route = json!({"name": format!("r{level}"), "paths": ["/a"], field: value});
        let created = node.admin().post("/routes", &route).expecting(201).json();
        let id = created["id"].as_str().expect("an id");
        (level, format!("route r{level} ({id}) uses {field}"))
    });
    for wanted in [1, 4, 5] {
        let refused = node
            .run_command(&["downgrade", "--level", &wanted.to_string()])
            .expecting(1);
        for (level, reason) in &reasons {
            assert_eq!(
                refused.stderr.contains(reason),
                *level > wanted,
                "{reason}: {refused:?}"
            );
        }
    }
}

/// The data set has a route in which release 0.3.0 stored fields of the levels 5 and 6 at their defaults.
fn downgrade_the_data_of_0_3_0(level: u64) -> Node {
    let mut node = Node::new("released", &[]);
    release::data::unpack(&release::folder("941f111").join("level-6.tar.gz"), &node);
    node.start();
    node.wait_healthy();
    let (admin, downgrade) = (node.admin(), ["downgrade", "--level", &level.to_string()]);
    let refused = node.run_command(&downgrade).expecting(1);
    assert!(!refused.stderr.contains("route defaults"), "{refused:?}");
    assert_eq!(admin.get("/routes/defaults").json()["preserve_path"], false);
    for (path, field, _) in release::level_6::fields() {
        admin.patch(path, &json!({ field: null })).expecting(200);
    }
    node.run_command(&downgrade).expecting(0);
    let stored = admin.get("/routes/defaults").expecting(200).text();
    assert!(!stored.contains("preserve_p"), "{stored}");
    assert!(!stored.contains("https_redirect_port"), "{stored}");
    wait_for_level(&node, level.min(3));
    node
}

#[test]
fn a_downgrade_drops_the_defaults_that_0_3_0_stored() {
    let _permits = ProcessPermits::take(1);
    for level in [5, 4, 1] {
        downgrade_the_data_of_0_3_0(level)
            .fetch("/defaults")
            .expecting(200);
    }
}

#[test]
#[ignore = "needs the older releases"]
fn release_0_2_0_serves_and_changes_a_route_whose_defaults_were_dropped() {
    let _permits = ProcessPermits::take(1);
    let mut node = downgrade_the_data_of_0_3_0(5);
    assert_eq!(node.stop(), Some(0));
    node.set_program(Some(release::binary("7ee875c")));
    node.start();
    node.wait_healthy();
    node.fetch("/defaults").expecting(200);
    let change = json!({"strip_path": false});
    node.admin().patch("/routes/defaults", &change).expecting(200);
}

#[test]
fn the_level_follows_a_field_of_a_plugin() {
    let node = Node::single(&[]);
    let plugin = json!({"name": "grpc-gateway", "config": {"use_response_body": true}});
    let created = node.admin().post("/plugins", &plugin).expecting(201).json();
    wait_for_level(&node, 6);
    let path = format!("/plugins/{}", created["id"].as_str().expect("an id"));
    node.admin()
        .patch(&path, &json!({"config": {"use_response_body": null}}))
        .expecting(200);
    wait_for_level(&node, 3);
}

#[test]
fn a_rollout_of_such_a_field_raises_the_level_until_a_downgrade() {
    let node = Node::single(&[]);
    let (admin, route) = (node.admin(), json!({"paths": ["/a"], "preserve_path": true}));
    let begun = admin.post("/routes?rollout=30m", &route).expecting(202);
    wait_for_level(&node, 6);
    let guard = begun.required_header("X-Troop-Guard");
    // A stall may have aborted it already.
    let _undone = admin.post(&format!("/troop/guards/{guard}/undo"), &json!({}));
    eventually(DEADLINE, "the level is lowered", || {
        let output = node.run_command(&["downgrade", "--level", "5"]);
        output
            .stdout
            .contains("feature level 5")
            .then_some(())
            .ok_or(output.stderr)
    });
}
