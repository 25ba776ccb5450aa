//! A token of `oauth2` is never exchanged for one that is valid for more.

use serde_json::{Value, json};
use troop_tests::{
    node::Node,
    origin::{Origin, echoed},
    response::Response,
    wire::Request,
};

/// A node with an application, and a route with `oauth2` for each name, list of scopes and `global_credentials`.
fn node_with(origin: &Origin, routes: &[(&str, &[&str], bool)]) -> Node {
    let node = Node::single(&[("trusted_ips", "127.0.0.1/32")]);
    let admin = node.admin();
    admin
        .post("/consumers", &json!({"username": "ann"}))
        .expecting(201);
    let application = json!({
        "name": "a", "client_id": "a", "client_secret": "s", "redirect_uris": ["http://cb.test/"],
    });
    admin.post("/consumers/ann/oauth2", &application).expecting(201);
    for (name, scopes, is_global) in routes {
        admin.publish(name, origin.address(), &format!("/{name}"));
        let plugin = json!({"name": "oauth2", "config": {
            "scopes": scopes, "global_credentials": is_global, "enable_password_grant": true, "provision_key": "pk",
            "accept_http_if_already_terminated": true, "reuse_refresh_token": true,
        }});
        admin
            .post(&format!("/routes/{name}/plugins?wait=all"), &plugin)
            .expecting(201);
    }
    node
}

fn ask(node: &Node, route: &str, form: &str) -> Response {
    let request = Request::new("POST", &format!("/{route}/oauth2/token"))
        .body(format!("client_id=a&client_secret=s&{form}"))
        .header("Content-Type", "application/x-www-form-urlencoded")
        .header("X-Forwarded-Proto", "https");
    node.proxy(&request)
}

/// The form that refreshes a new token of this route.
fn refreshing(node: &Node, route: &str, scope: &str) -> String {
    let form = format!("grant_type=password&provision_key=pk&authenticated_userid=u&scope={scope}");
    let token = ask(node, route, &form).expecting(200).json();
    let refresh = token["refresh_token"].as_str().expect("a token");
    format!("grant_type=refresh_token&refresh_token={refresh}")
}

fn access(node: &Node, route: &str, token: &Value) -> Response {
    let value = format!("Bearer {}", token["access_token"].as_str().expect("a token"));
    node.proxy(&Request::get(&format!("/{route}")).header("Authorization", &value))
}

#[test]
fn a_token_is_not_refreshed_at_a_route_that_lacks_its_scope() {
    let origin = Origin::start("origin");
    let node = node_with(&origin, &[("admin", &["admin"], true), ("read", &["read"], true)]);
    let form = refreshing(&node, "admin", "admin");
    assert_eq!(
        ask(&node, "read", &form).expecting(400).json()["error"],
        "invalid_scope"
    );
    ask(&node, "admin", &form).expecting(200);
}

#[test]
fn a_refreshed_token_has_the_narrower_scope_that_was_asked_for() {
    let origin = Origin::start("origin");
    let node = node_with(&origin, &[("both", &["admin", "read"], false)]);
    let form = refreshing(&node, "both", "admin%20read");
    let token = ask(&node, "both", &format!("{form}&scope=read"))
        .expecting(200)
        .json();
    let seen = access(&node, "both", &token).expecting(200).json();
    assert_eq!(echoed(&seen, "x-authenticated-scope"), ["read"]);
}
