//! What came with feature level 9, on top of the recorded configuration: two fields of a route, and a field in the configuration
//! of a plugin. The set also has a role that lists users of an identity provider.

use crate::node::Node;
use serde_json::json;

/// The name of the recorded files that have it.
pub const NAME: &str = "level-9";

/// Returns the name of the route that is exempt from the login of its service.
pub(super) fn fill(node: &Node) -> &'static str {
    let admin = node.admin();
    admin.create("/services", &json!({"name": "members", "host": "pool"}));
    for (name, config) in [
        ("key-auth", json!({})),
        ("request-termination", json!({"status_code": 200})),
        (
            "rate-limiting",
            json!({"hour": 1_000, "max_concurrent_requests": 3}),
        ),
    ] {
        let plugin = json!({"name": name, "config": config});
        admin.create("/services/members/plugins", &plugin);
    }
    for route in [
        json!({"name": "members", "paths": ["/members"], "access_log": "failures"}),
        json!({"name": "health", "paths": ["/health"], "exempt_from": ["key-auth"]}),
    ] {
        admin.create("/services/members/routes", &route);
    }
    let role = "admin-role set support --tag shop --group org:support --email anna@shop.test";
    node.run_command(&Vec::from_iter(role.split(' '))).expecting(0);
    "health"
}

#[track_caller]
pub(super) fn check(node: &Node, exempt_route: &str) {
    node.fetch("/members").expecting(401);
    node.fetch(&format!("/{exempt_route}")).expecting(200);
}
