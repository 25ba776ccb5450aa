//! What came with feature level 7, on top of the recorded configuration: blocks of a network and of a consumer, a field of a
//! route, and a value and a field in the configuration of a plugin.

use crate::{node::Node, wire::Request};
use serde_json::json;

/// The name of the recorded files that have it.
pub const NAME: &str = "level-7";

/// Returns the API key of the consumer that is blocked.
pub(super) fn fill(node: &Node) -> &'static str {
    let admin = node.admin();
    admin
        .post("/consumers", &json!({"username": "thief"}))
        .expecting(201);
    admin
        .post("/consumers/thief/key-auth", &json!({"key": "stolen"}))
        .expecting(201);
    for block in [
        json!({"consumer": {"username": "thief"}, "comment": "leaked key"}),
        json!({"address": "203.0.113.0/24"}),
    ] {
        admin.post("/caller-blocks", &block).expecting(201);
    }
    admin
        .patch("/routes/basic", &json!({"full_request_buffering": true}))
        .expecting(200);
    // The instance is disabled, so that no node asks a certificate authority or Cloudflare for anything.
    let dns_01 = json!({"provider": "cloudflare", "api_token": "sesame", "follow_cnames": false});
    let config = json!({"account_email": "ops@shop.test", "api_uri": "https://ca.test/", "dns_01": dns_01});
    let acme = json!({"name": "acme", "enabled": false, "config": config});
    admin.post("/plugins", &acme).expecting(201);
    "stolen"
}

#[track_caller]
pub(super) fn check(node: &Node, blocked_key: &str) {
    node.proxy(&Request::get("/key").header("apikey", blocked_key))
        .expecting(403);
}
