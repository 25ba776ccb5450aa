//! The cluster has feature level 5 exactly while an entity has a field that nodes with level 4 would ignore.

use serde_json::{Value, json};
use troop_tests::{
    cluster::with_cluster_of,
    deadline::{DEADLINE, eventually},
    node::Node,
    release,
};

#[test]
fn the_level_follows_the_limits_of_services() {
    let node = Node::single(&[]);
    let admin = node.admin();
    let check = |mut service: Value, expected: u64| {
        service["host"] = json!("a.test");
        let written = admin.put("/services/a", &service).expecting(200).text();
        assert_eq!(written.contains("max_"), expected == 5, "{written}");
        eventually(DEADLINE, "the feature level follows", || {
            let level = admin.status().map_err(Value::from)?["feature_level"].clone();
            if level == expected { Ok(()) } else { Err(level) }
        });
    };
    check(json!({"max_concurrent_requests": 1}), 5);
    node.run_command(&["admin-role", "set", "a", "--tag", "a", "--host", "b.test"])
        .expecting(0);
    admin.delete("/troop/admin-roles/a").expecting(204);
    assert_eq!(admin.status().expect("a status")["feature_level"], 5);
    node.run_command(&["downgrade"]).expecting(1);
    check(json!({"http2": true}), 4);
    check(
        json!({"max_concurrent_requests": 1, "max_waiting_requests": 0}),
        5,
    );
    check(json!({}), 3);
    admin
        .patch("/services/a", &json!({"max_waiting_requests": 1}))
        .expecting(400);
}

#[test]
#[ignore = "needs the older releases"]
fn a_limit_waits_for_the_last_node_with_level_4() {
    with_cluster_of(release::binary("91f41cf"), 2, |cluster| {
        let service = json!({"host": "a.test", "max_concurrent_requests": 1});
        for (n, expected) in [(1, 409), (2, 200)] {
            let node = cluster.node_mut(n);
            assert_eq!(node.stop(), Some(0));
            node.set_program(None);
            node.start();
            node.wait_healthy();
            let status = eventually(DEADLINE, "the other node responds", || {
                match node.admin().put("/services/a", &service).status {
                    503 => Err("its version is unknown"),
                    status => Ok(status),
                }
            });
            assert_eq!(status, expected);
        }
    });
}

#[test]
fn a_cluster_goes_back_to_level_4_after_a_rollout() {
    let node = Node::single(&[]);
    let (admin, downgrade) = (node.admin(), ["downgrade", "--level", "4"]);
    let begun = admin
        .post("/services?rollout=30m", &json!({"host": "a.test"}))
        .expecting(202);
    let guard = begun.required_header("X-Troop-Guard");
    // A stall may have aborted it already.
    let _undone = admin.post(&format!("/troop/guards/{guard}/undo"), &json!({}));
    assert_eq!(admin.status().expect("a status")["feature_level"], 5);
    eventually(DEADLINE, "the level is lowered", || {
        let output = node.run_command(&downgrade);
        if output.stdout.contains("feature level 4") {
            Ok(())
        } else {
            Err(output.stderr)
        }
    });
}
