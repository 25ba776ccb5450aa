//! What came with feature level 6, on top of the recorded configuration: fields of a route, a target and an upstream. One more
//! route has only fields at their defaults, which release 0.3.0 has stored like any other value.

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
    node.fetch(&format!("/{route}")).expecting(200);
}

/// The path of an entity, a field of it, and a value other than its default.
fn fields() -> [(&'static str, &'static str, Value); 3] {
    [
        ("/routes/basic", "preserve_port", json!(true)),
        ("/upstreams/pool", "prefer_zone", json!(true)),
        ("/upstreams/pool/targets/127.0.0.1:9", "zone", json!("east")),
    ]
}
