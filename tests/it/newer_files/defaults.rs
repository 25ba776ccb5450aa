//! Fields without a feature: accepted with their defaults, and otherwise refused with advice.

use super::{apply, start};
use serde_json::json;
use troop_tests::wire::Request;

const DUMP: &str = r#"
licenses: [{payload: x}]
rbac_roles: []
consumers: [{username: Ann, username_lower: ann, type: 0, keyauth_credentials: [{key: ann}]}]
services:
- {name: s, url: "http://ORIGIN", routes: [{name: r, paths: [/]}]}
plugins:
- name: key-auth
  condition: null
  config:
    identity_realms: [{id: null, region: null, scope: cp}]
    principals: {directory: other, enabled: false, error_on_miss: true}
- {name: cors, config: {allow_origin_absent: true}}
- {name: pre-function, config: {access: ["local a"], ws_handshake: [], ws_close: []}}
- name: rate-limiting
  config: {minute: 100, redis: {cloud_authentication: {auth_provider: null, aws_is_serverless: true}}}
"#;

#[test]
fn defaults_are_accepted_and_not_stored() {
    let (node, origin) = start(DUMP);
    node.fetch("/").expecting(401);
    node.fetch("/?apikey=ann").expecting(200);
    let admin = node.admin();
    let stored = admin.get("/plugins").expecting(200);
    for field in [
        "identity_realms",
        "principals",
        "ws_close",
        "cloud_authentication",
        "condition",
    ] {
        assert!(!stored.text().contains(field), "{field}");
    }
    let again = apply(&node, &origin, DUMP).expecting(0);
    assert!(again.stderr.contains("troop needs no licence"), "{again:?}");
    assert_eq!(admin.get("/plugins").json(), stored.json());
    assert_eq!(admin.status().expect("a status")["feature_level"], 9);

    let plugin = json!({"name": "cors", "route": {"name": "r"}});
    admin.put("/plugins/own", &plugin).expecting(200);
    let change =
        |value: bool| admin.patch("/plugins/own", &json!({"config": {"allow_origin_absent": value}}));
    change(true).expecting(200);
    assert!(change(false).expecting(400).text().contains("post-function"));
}

#[test]
fn other_values_are_all_refused_at_once_with_what_to_use_instead() {
    let (node, origin) = start("");
    let text = DUMP
        .replace("scope: cp", "scope: realm")
        .replace("ws_close: []", "ws_close: [a]")
        .replace("auth_provider: null", "auth_provider: aws")
        .replace("condition: null", "condition: a")
        .replace("rbac_roles: []", "rbac_roles: [{name: a}]")
        + "- {name: mocking}\n";
    let refused = apply(&node, &origin, &text);
    for (name, instead) in [
        ("config.identity_realms", "create the consumers"),
        ("config.ws_close", "runs for the handshake"),
        ("config.redis.cloud_authentication", "use `username`"),
        ("condition", "a route of its own"),
        ("rbac_roles", "troop admin-role set"),
        ("'mocking'", "request-termination"),
    ] {
        let mut lines = refused.stderr.lines();
        assert!(
            lines.any(|line| line.contains(name) && line.contains(instead)),
            "{name}: {refused:?}"
        );
    }
    assert_eq!(node.admin().get("/services").json()["data"], json!([]));
}

#[test]
fn default_lists_of_newer_versions_are_accepted() {
    let (node, _origin) = start(
        r#"
consumers: [{username: ann, hmacauth_credentials: [{username: ann, secret: secret}]}]
services:
- {name: s, url: "http://ORIGIN", routes: [{name: r, paths: [/]}]}
plugins:
- {name: hmac-auth, config: {algorithms: [hmac-sha224, hmac-sha256], clock_skew: 2000000000}}
- name: statsd
  enabled: false
  config: {metrics: [{name: cache_datastore_hits_total, stat_type: counter, sample_rate: 1}]}
- name: openid-connect
  enabled: false
  config:
    issuer: http://ORIGIN
    auth_methods: [bearer]
    id_token_param_type: [body, header, query]
    session_bind: null
    session_strategy: default
- name: ai-proxy-advanced
  enabled: false
  config:
    targets:
    - {route_type: llm/v1/chat, model: {provider: openai, name: m, options: {upstream_url: "http://ORIGIN"}}}
"#,
    );
    let authorization = r#"hmac username="ann", algorithm="hmac-sha224", headers="date", signature="a928wxF7/mrJ9YHEEJc/7PJzRdKC3C1CtIqFYA==""#;
    let request = Request::get("/").header("Date", "Thu, 01 Jan 2026 00:00:00 GMT");
    node.proxy(&request.header("Authorization", authorization))
        .expecting(200);
}
