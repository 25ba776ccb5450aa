//! What came with feature level 5, on top of the recorded configuration: a limit of a service, and a pending roll-out.

use crate::node::Node;
use serde_json::json;

/// The name of the recorded files that have it.
pub const NAME: &str = "level-5";

/// Returns the revision of the roll-out.
pub(super) fn fill(node: &Node) -> String {
    let admin = node.admin();
    admin
        .patch("/services/shop", &json!({"max_concurrent_requests": 70}))
        .expecting(200);
    // It stays pending, because its first stage lasts half an hour.
    let staged = admin.patch("/services/shop?rollout=30m", &json!({"retries": 9}));
    staged.expecting(202).required_header("X-Troop-Guard").to_owned()
}

#[track_caller]
pub(super) fn check(node: &Node, rollout: &str, is_restored: bool) {
    let admin = node.admin();
    let path = format!("/troop/guards/{rollout}");
    let state = admin.get(&path).expecting(200).json()["state"].take();
    if !is_restored {
        assert_eq!(state, "pending");
        admin.post(&format!("{path}/confirm"), &json!({})).expecting(200);
    }
    let retries = if is_restored { 2 } else { 9 };
    assert_eq!(admin.get("/services/shop").json()["retries"], retries, "{state}");
}
