//! What came with feature level 8, on top of the recorded configuration: a field of a service, two plugins, and fields in the
//! configuration of five other plugins.

use crate::{node::Node, wire::Request};
use serde_json::json;

/// The name of the recorded files that have it.
pub const NAME: &str = "level-8";

/// Returns the name of the route on which consumers list their own keys.
pub(super) fn fill(node: &Node) -> &'static str {
    let admin = node.admin();
    let stream = json!({"name": "stream", "url": "tcp://127.0.0.1:9", "proxy_protocol": "v2"});
    admin.post("/services", &stream).expecting(201);
    for name in ["own-keys", "maintenance", "limited"] {
        let route = json!({"name": name, "paths": [format!("/{name}")]});
        admin.post("/routes", &route).expecting(201);
    }
    let closed = json!({"status_code": 418, "except_addresses": ["127.0.0.0/8"]});
    let advanced = json!({"limit": [5], "window_size": [60], "ipv6_prefix": 56});
    let providers = json!([{"name": "openai", "limit": [5], "window_size": [60]}]);
    let tokens = json!({"llm_providers": providers, "ipv6_prefix": 48});
    let costs = json!({"limits": {"sms": {"minute": 5}}, "ipv6_prefix": 32});
    for (route, name, config) in [
        ("own-keys", "key-auth", json!({})),
        ("own-keys", "key-self-service", json!({"max_valid": 2})),
        ("maintenance", "request-termination", closed),
        (
            "limited",
            "rate-limiting",
            json!({"minute": 5, "ipv6_prefix": 64}),
        ),
        ("limited", "rate-limiting-advanced", advanced),
        ("limited", "ai-rate-limiting-advanced", tokens),
        ("limited", "response-ratelimiting", costs),
    ] {
        let plugin = json!({"name": name, "config": config});
        admin
            .post(&format!("/routes/{route}/plugins"), &plugin)
            .expecting(201);
    }
    // The instance is disabled, because the database is a file outside of the data directory.
    let config = json!({"database": "/var/lib/countries.mmdb", "allow": ["DE"]});
    let countries = json!({"name": "country-restriction", "enabled": false, "config": config});
    admin.post("/routes/limited/plugins", &countries).expecting(201);
    "own-keys"
}

#[track_caller]
pub(super) fn check(node: &Node, self_service_route: &str) {
    let admin = node.admin();
    let key = admin.get("/key-auths/sesame").expecting(200).json();
    let listing = Request::get(&format!("/{self_service_route}")).header("apikey", "sesame");
    let listed = node.proxy(&listing).expecting(200).json();
    assert_eq!(listed["data"][0]["id"], key["id"], "{listed}");
    // This client is excepted from the status 418, and the route has no service.
    node.fetch("/maintenance").expecting(503);
}
