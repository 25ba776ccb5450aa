//! The cluster has feature level 4 exactly while it has an entity that older nodes would misread.

use super::files::config;
use serde_json::{Value, json};
use troop_tests::{
    cluster::with_cluster_of,
    deadline::{DEADLINE, eventually},
    node::Node,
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
fn the_level_follows_groups_and_new_fields() {
    let node = Node::single(&[]);
    let admin = node.admin();
    let acl = |includes: bool| json!({"name": "acl", "config": {"allow": ["a"], "include_consumer_groups": includes}});
    admin.put("/plugins/acl", &acl(false)).expecting(200);
    admin
        .put("/consumer_groups/gold?dry_run=1", &json!({}))
        .expecting(200);
    wait_for_level(&node, 3);
    admin.put("/plugins/acl", &acl(true)).expecting(200);
    wait_for_level(&node, 4);
    admin.put("/consumer_groups/gold", &json!({})).expecting(200);
    admin.put("/plugins/acl", &acl(false)).expecting(200);
    // A role that needed the level goes; the group still does.
    node.run_command(&["admin-role", "set", "a", "--tag", "a", "--host", "a.test"])
        .expecting(0);
    admin.delete("/troop/admin-roles/a").expecting(204);
    node.run_command(&["downgrade"]).expecting(1);
    admin.delete("/consumer_groups/gold").expecting(204);
    wait_for_level(&node, 3);

    node.run_command(&["downgrade"]).expecting(0);
    let refused = admin
        .put("/consumer_groups/gold", &json!({}))
        .expecting(409)
        .text();
    assert!(
        refused.contains("consumer_groups needs feature level 4"),
        "{refused}"
    );
}

#[test]
fn a_file_that_is_written_in_chunks_raises_and_lowers_the_level() {
    let node = Node::single(&[]);
    let groups = [json!({"name": "gold"})];
    let consumer = |n| json!({"username": format!("c{n}"), "tags": ["x".repeat(400)], "groups": groups});
    let consumers: Vec<_> = (0..2_200).map(consumer).collect();
    let large = json!({"_format_version": "3.0", "consumer_groups": groups, "consumers": consumers});
    config(&node, "apply", &large.to_string()).expecting(0);
    wait_for_level(&node, 4);
    node.admin()
        .delete("/consumer_groups/gold/consumers")
        .expecting(204);
    let left = node
        .admin()
        .get("/consumer_group_consumers")
        .expecting(200)
        .json();
    assert_eq!(left["data"], json!([]));
    let small = json!({"_format_version": "3.0", "consumers": [{"username": "c0"}]});
    config(&node, "apply", &small.to_string()).expecting(0);
    wait_for_level(&node, 3);
}

#[test]
#[ignore = "needs the older releases"]
fn groups_wait_for_the_last_node_of_the_earlier_release() {
    with_cluster_of(release::binary("176282f"), 3, |cluster| {
        let (plugin, group) = (json!({"name": "request-termination"}), json!({"name": "gold"}));
        cluster.node(1).admin().post("/plugins", &plugin).expecting(201);
        for n in cluster.numbers() {
            if n > 1 {
                let refused = cluster
                    .node(1)
                    .admin()
                    .post("/consumer_groups", &group)
                    .expecting(409);
                assert!(
                    refused.text().contains(cluster.node(n).name()),
                    "{}",
                    refused.text()
                );
            }
            let node = cluster.node_mut(n);
            assert_eq!(node.stop(), Some(0));
            node.set_program(None);
            node.start();
            node.wait_healthy();
        }
        let admin = cluster.node(1).admin();
        admin.post("/consumer_groups", &group).expecting(201);
        // The index row that the earlier release wrote still counts.
        admin.post("/plugins", &plugin).expecting(409);
        admin
            .post("/consumer_groups/gold/plugins", &plugin)
            .expecting(201);
    });
}
