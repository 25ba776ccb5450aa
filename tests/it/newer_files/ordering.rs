//! Plugins that run earlier than their priority says.

use super::start;
use serde_json::json;
use troop_tests::{origin::echoed, wire::Request};

const FILE: &str = r#"
consumers:
- username: ann
  keyauth_credentials: [{key: ann}]
  plugins: [{name: response-transformer, config: {add: {headers: ["x-for:ann"]}}}]
services:
- url: http://ORIGIN
  routes:
  - name: limited
    paths: [/limited]
    plugins:
    - {name: key-auth}
    - {name: rate-limiting, config: {year: 2, limit_by: ip}, ordering: {before: {access: [key-auth]}}}
  - name: keyed
    paths: [/keyed]
    plugins:
    - {name: key-auth, instance_name: auth, ordering: {after: {access: [request-transformer]}}}
    - {name: acl, config: {deny: [nobody]}}
    - {name: request-transformer, instance_name: key, config: {add: {headers: ["apikey:ann"]}}}
"#;

#[test]
fn the_limit_of_a_group_holds_beside_one_before_authentication() {
    let group = "consumer_groups:
- name: gold
  consumers: [{username: ann}]
  plugins: [{name: rate-limiting, config: {year: 2}}]
";
    let (node, _origin) = start(&(FILE.replace("year: 2", "year: 100") + group));
    for status in [200, 200, 429] {
        node.fetch("/limited?apikey=ann").expecting(status);
    }
    node.fetch("/limited").expecting(401);
}

#[test]
fn a_limit_before_authentication_counts_refused_clients() {
    let (node, _origin) = start(FILE);
    node.fetch("/limited").expecting(401);
    let admitted = node.fetch("/limited?apikey=ann").expecting(200);
    assert_eq!(admitted.header("x-ratelimit-remaining-year"), Some("0"));
    assert_eq!(admitted.header("x-for"), Some("ann"));
    node.fetch("/limited").expecting(429);
}

#[test]
fn authentication_after_a_transformer_still_comes_before_acl_and_a_circle_fails_requests() {
    let (node, _origin) = start(FILE);
    let echo = node.fetch("/keyed").expecting(200).json();
    assert_eq!(echoed(&echo, "x-consumer-username"), ["ann"]);

    let (admin, after_auth) = (
        node.admin(),
        json!({"ordering": {"after": {"access": ["key-auth"]}}}),
    );
    admin.patch("/plugins/key", &after_auth).expecting(200);
    node.fetch("/keyed").expecting(500);
    admin
        .patch("/plugins/auth", &json!({"ordering": null}))
        .expecting(200);
    node.fetch("/keyed").expecting(401);
    admin
        .patch("/plugins/key", &json!({"consumer": {"username": "ann"}}))
        .expecting(400);
}

#[test]
fn a_role_cannot_move_its_plugin_past_a_protected_one() {
    let (node, _origin) = start(FILE);
    let role = [
        "admin-role",
        "set",
        "a",
        "--write",
        "--all",
        "--plugin",
        "request-termination",
        "--plugin",
        "cors",
    ];
    node.run_command(&role).expecting(0);
    let token = node
        .run_command(&["admin-token", "create", "a", "--role", "a"])
        .expecting(0)
        .stdout;
    let plugin = json!({"name": "request-termination", "ordering": {"before": {"access": ["cors"]}}});
    let request = Request::new("POST", "/routes/keyed/plugins").header("Kong-Admin-Token", token.trim());
    let refused = node.admin().send(&request.json(&plugin)).expecting(403);
    assert!(refused.text().contains("ordering"), "{}", refused.text());
}
