//! What came with feature level 4, on top of the recorded configuration: a consumer group, entities of an uploaded plugin,
//! and a pending guard.

use crate::{
    deadline::{DEADLINE, eventually},
    node::Node,
};
use serde_json::json;

/// The name of the recorded files that have it.
pub const NAME: &str = "level-4";

/// Returns the revision of the guard.
pub(super) fn fill(node: &Node) -> String {
    let tenants = concat!(env!("CARGO_MANIFEST_DIR"), "/lua/kong/plugins/tenants");
    node.run_command(&["plugin", "add", tenants]).expecting(0);
    let header =
        json!({"name": "response-transformer-advanced", "config": {"add": {"headers": ["X-Group:gold"]}}});
    for (path, entity) in [
        ("/consumer_groups", json!({"name": "gold"})),
        ("/consumer_groups/gold/consumers", json!({"consumer": "jörg"})),
        ("/consumer_groups/gold/plugins", header),
        (
            "/consumers/j%C3%B6rg/mtls-auth",
            json!({"subject_name": "anna@shop.test"}),
        ),
        ("/consumers/j%C3%B6rg/tenants", json!({"name": "acme"})),
    ] {
        node.admin().post(path, &entity).expecting(201);
    }
    // Its time does not pass while no node runs.
    let guarded = node
        .admin()
        .patch("/services/shop?confirm_within=1h", &json!({"retries": 9}));
    guarded.expecting(200).required_header("X-Troop-Guard").to_owned()
}

#[track_caller]
pub(super) fn check(node: &Node, guard: &str, is_restored: bool) {
    let admin = node.admin();
    assert_eq!(node.fetch("/key?apikey=sesame").header("X-Group"), Some("gold"));
    admin.post("/tenants", &json!({"name": "acme"})).expecting(409);
    let guard = format!("/troop/guards/{guard}");
    // The change may have been confirmed after the snapshot was made, so a restore ends the guard.
    let wanted = if is_restored { "inconclusive" } else { "pending" };
    eventually(DEADLINE, "the guard has its state", || {
        let found = admin.get(&guard).expecting(200).json();
        (found["state"] == wanted).then_some(()).ok_or(found)
    });
    if is_restored {
        return;
    }
    admin.post(&format!("{guard}/undo"), &json!({})).expecting(200);
    assert_eq!(admin.get("/services/shop").json()["retries"], 2);
}
