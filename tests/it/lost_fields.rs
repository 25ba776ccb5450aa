//! The verdict names the fields that an entity lost when one of Kong's tools deleted it and created it again.

use serde_json::json;
use troop_tests::{
    deadline::{DEADLINE, eventually},
    node::Node,
    release::data::ENCRYPTION_KEY,
};

#[track_caller]
fn wait_for_warning(node: &Node, is_wanted: bool) {
    let words = "route renamed lacks match, which route public had";
    eventually(DEADLINE, "the verdict follows", || {
        let verdict = node.admin().status()?["verdict"].to_string();
        let has_warning = verdict.contains("fields_lost") && verdict.contains(words);
        (has_warning == is_wanted).then_some(()).ok_or(verdict)
    });
}

#[test]
fn a_route_that_is_created_again_without_its_match_is_named_until_that_is_repaired() {
    // With encryption, the history is read through one more layer.
    let mut node = Node::single(&[ENCRYPTION_KEY]);
    let admin = node.admin();
    let only_public = json!({"rules": [{"path": {"prefix": "/public"}}]});
    let route = json!({"name": "public", "hosts": ["shop.test"], "match": only_public});
    admin.post("/routes", &route).expecting(201);
    admin.delete("/routes/public").expecting(204);
    let route = json!({"name": "renamed", "hosts": ["shop.test"]});
    admin.post("/routes", &route).expecting(201);
    wait_for_warning(&node, true);
    let status = node.run_command(&["status"]);
    assert!(status.stdout.contains("lacks match"), "{status:?}");

    assert_eq!(node.stop(), Some(0));
    node.start();
    node.wait_answering();
    wait_for_warning(&node, true);
    admin
        .patch("/routes/renamed", &json!({"match": only_public}))
        .expecting(200);
    wait_for_warning(&node, false);
}
