//! What needs feature level 6, on top of the recorded configuration: fields of a route, a target and an upstream. One more
//! route has only fields at their defaults, which release 0.3.0 stores and marks like any other value.

use crate::node::Node;
use serde_json::{Value, json};

/// The name of the recorded files that have it.
pub const NAME: &str = "level-6";

/// Returns the name of the route whose fields have their defaults.
pub(super) fn fill(node: &Node) -> &'static str {
    let admin = node.admin();
    let defaults = json!({
        "name": "defaults", "paths": ["/defaults"],
        "preserve_path": false, "preserve_port": false, "https_redirect_port": 443,
    });
    admin.post("/services/shop/routes", &defaults).expecting(201);
    for (path, field, value) in fields() {
        admin.patch(path, &json!({ field: value })).expecting(200);
    }
    "defaults"
}

#[track_caller]
pub(super) fn check(node: &Node, route: &str) {
    let admin = node.admin();
    assert_eq!(admin.status().expect("a status")["feature_level"], 6);
    node.fetch(&format!("/{route}")).expecting(200);
    // The marks of the level are whole: each of these fields prevents a downgrade.
    let refused = node.run_command(&["downgrade", "--level", "5"]).expecting(1);
    for (_, field, _) in fields() {
        assert!(refused.stderr.contains(field), "{field}: {refused:?}");
    }
}

/// The path of an entity, a field of it, and a value that needs the level.
pub fn fields() -> [(&'static str, &'static str, Value); 3] {
    [
        ("/routes/basic", "preserve_port", json!(true)),
        ("/upstreams/pool", "prefer_zone", json!(true)),
        ("/upstreams/pool/targets/127.0.0.1:9", "zone", json!("east")),
    ]
}
