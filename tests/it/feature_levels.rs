//! The cluster has feature level 10 exactly while it has something that the previous release would misread.

use serde_json::{Value, json};
use std::fs;
use troop_tests::{
    deadline::{DEADLINE, eventually},
    node::Node,
};

#[track_caller]
pub fn wait_for_level(node: &Node, expected: u64) {
    eventually(DEADLINE, "the feature level follows", || {
        let level = node.admin().status().map_err(Value::from)?["feature_level"].clone();
        if level == expected { Ok(()) } else { Err(level) }
    });
}

#[test]
fn the_level_follows_the_fields_of_routes() {
    let node = Node::single(&[]);
    for (mut route, expected) in [
        (json!({"allow_ambiguous_paths": true}), 10),
        (json!({"allow_ambiguous_paths": false}), 9),
        (json!({"allow_ambiguous_paths": true}), 10),
        (json!({"preserve_path": true}), 9),
    ] {
        route["paths"] = json!(["/a"]);
        node.admin().put("/routes/a", &route).expecting(200);
        wait_for_level(&node, expected);
        node.run_command(&["downgrade", "--level", "9"])
            .expecting(i32::from(expected == 10));
    }
}

#[test]
fn a_file_that_is_written_in_chunks_raises_and_lowers_the_level() {
    let (node, directory) = (Node::single(&[]), tempfile::tempdir().expect("a directory"));
    let file = directory.path().join("kong.json").display().to_string();
    let consumer = |n| json!({"username": format!("c{n}"), "tags": ["x".repeat(400)]});
    for (count, is_allowed, expected) in [(2_200, true, 10), (1, false, 9)] {
        let routes = [json!({"name": "a", "paths": ["/a"], "allow_ambiguous_paths": is_allowed})];
        let consumers: Vec<_> = (0..count).map(consumer).collect();
        let document = json!({"_format_version": "3.0", "routes": routes, "consumers": consumers});
        fs::write(&file, document.to_string()).expect("a file");
        node.run_command(&["config", "apply", &file, "--yes"])
            .expecting(0);
        wait_for_level(&node, expected);
    }
}

#[test]
fn a_rollout_of_such_a_field_raises_the_level_until_a_downgrade() {
    let node = Node::single(&[]);
    let admin = node.admin();
    let route = json!({"paths": ["/a"], "allow_ambiguous_paths": true});
    let begun = admin.post("/routes?rollout=30m", &route).expecting(202);
    wait_for_level(&node, 10);
    let guard = begun.required_header("X-Troop-Guard");
    // A stall may have aborted it already.
    let _undone = admin.post(&format!("/troop/guards/{guard}/undo"), &json!({}));
    eventually(DEADLINE, "the level is lowered", || {
        let output = node.run_command(&["downgrade", "--level", "9"]);
        (output.code == Some(0)).then_some(()).ok_or(output.stderr)
    });
    wait_for_level(&node, 9);
}
