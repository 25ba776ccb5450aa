//! Who may do what at every endpoint. The tests ask the node for its endpoints, so a new one is tested too.

use crate::guarded::Guarded;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use troop_admin::Options;

/// In each name, host or path of the other team.
const OTHERS: &str = "zebra";
/// In each secret.
const SECRET: &str = "s3cret";

/// Entities of another team, one of each kind, by the variable that stands for them in paths.
async fn with_entities(guarded: &Guarded) -> BTreeMap<String, String> {
    let pem = |name: &str| {
        let path = format!(
            "{}/../../config/schema/tests/pem/{name}",
            env!("CARGO_MANIFEST_DIR")
        );
        std::fs::read_to_string(path).unwrap()
    };
    let tags = json!(["team-b"]);
    let consumer = "/consumers/zebra-consumer";
    let entities = [
        (
            "services",
            "/services",
            json!({ "name": "zebra-service", "url": "http://zebra.test" }),
        ),
        (
            "routes",
            "/services/zebra-service/routes",
            json!({ "name": "zebra-route", "paths": ["/zebra"] }),
        ),
        ("consumers", "/consumers", json!({ "username": "zebra-consumer" })),
        ("upstreams", "/upstreams", json!({ "name": "zebra-upstream" })),
        (
            "targets",
            "/upstreams/zebra-upstream/targets",
            json!({ "target": "zebra.test:80" }),
        ),
        (
            "certificates",
            "/certificates",
            json!({ "cert": pem("ec.crt"), "key": pem("ec.key"), "snis": ["zebra.test"] }),
        ),
        (
            "ca_certificates",
            "/ca_certificates",
            json!({ "cert": pem("ca.crt") }),
        ),
        (
            "vaults",
            "/vaults",
            json!({ "prefix": "zebra-vault", "name": "env", "config": { "prefix": "ZEBRA" } }),
        ),
        (
            "listeners",
            "/listeners",
            json!({ "name": "zebra-listener", "protocol": "http", "port": 20000 }),
        ),
        ("key_sets", "/key-sets", json!({ "name": "zebra-set" })),
        (
            "keys",
            "/key-sets/zebra-set/keys",
            json!({
                "name": "zebra-key", "kid": "zebra", "pem": { "private_key": pem("rsa.key"), "public_key": pem("rsa.pub") },
            }),
        ),
        (
            "plugins",
            "/plugins",
            json!({
                "name": "loggly", "instance_name": "zebra-plugin", "config": { "key": "s3cret-plugin", "host": "zebra.test" },
            }),
        ),
        (
            "keyauth_credentials",
            &format!("{consumer}/key-auth"),
            json!({ "key": "s3cret-key" }),
        ),
        (
            "basicauth_credentials",
            &format!("{consumer}/basic-auth"),
            json!({ "username": "zebra", "password": "s3cret" }),
        ),
        (
            "hmacauth_credentials",
            &format!("{consumer}/hmac-auth"),
            json!({ "username": "zebra", "secret": "s3cret-hmac" }),
        ),
        (
            "jwt_secrets",
            &format!("{consumer}/jwt"),
            json!({ "key": "zebra-jwt", "secret": "s3cret-jwt" }),
        ),
        (
            "mtls_auth_credentials",
            &format!("{consumer}/mtls-auth"),
            json!({ "subject_name": "zebra.test" }),
        ),
        (
            "acls",
            &format!("{consumer}/acls"),
            json!({ "group": "zebra-group" }),
        ),
        (
            "oauth2_credentials",
            &format!("{consumer}/oauth2"),
            json!({
                "name": "zebra-app", "client_id": "zebra-id", "client_secret": "s3cret-app", "redirect_uris": ["http://zebra.test"],
            }),
        ),
    ];
    let mut ids = BTreeMap::new();
    for (entity, path, mut body) in entities {
        body["tags"] = tags.clone();
        let created = guarded.prepare("POST", path, body).await;
        ids.insert(entity.to_owned(), created["id"].as_str().unwrap().to_owned());
    }
    let credential = json!({ "id": ids["oauth2_credentials"] });
    for (entity, path, body) in [
        (
            "oauth2_tokens",
            "/oauth2_tokens",
            json!({
                "credential": credential, "access_token": "s3cret-token", "expires_in": 7200, "scope": "zebra",
            }),
        ),
        (
            "sessions",
            "/sessions",
            json!({ "session_id": "s3cret-session", "data": "s3cret-data", "expires": 9 }),
        ),
        (
            "acme_storage",
            "/acme_storage",
            json!({ "key": "zebra-acme", "value": "s3cret-acme" }),
        ),
    ] {
        let created = guarded.prepare("POST", path, body).await;
        ids.insert(entity.to_owned(), created["id"].as_str().unwrap().to_owned());
    }
    ids
}

/// The path with the ids of these entities.
fn filled(pattern: &str, ids: &BTreeMap<String, String>) -> String {
    let segment = |segment: &str| {
        let Some(name) = segment.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) else {
            return segment.to_owned();
        };
        match name {
            "snis" => "zebra.test".to_owned(),
            "tags" => "team-b".to_owned(),
            "log_level" => "debug".to_owned(),
            "revision" | "id" => "5".to_owned(),
            _ => ids.get(name).cloned().unwrap_or_else(|| "key-auth".to_owned()),
        }
    };
    pattern.split('/').map(segment).collect::<Vec<_>>().join("/")
}

async fn records(guarded: &Guarded) -> Vec<String> {
    let seen = guarded
        .send(Some(&guarded.local), "GET", "/troop/records", None)
        .await;
    // The first line has the revision.
    seen.text.lines().skip(1).map(str::to_owned).collect()
}

#[tokio::test]
async fn without_a_token_every_endpoint_is_refused_except_the_health_check() {
    let guarded = Guarded::new(Options::default());
    for (method, pattern) in guarded.endpoints().await {
        let path = filled(&pattern, &BTreeMap::new());
        let seen = guarded.send(None, &method, &path, Some(&json!({}))).await;
        let is_open = pattern == "/troop/health";
        assert_eq!(
            seen.status,
            if is_open { 200 } else { 401 },
            "{method} {path}: {seen:?}"
        );
    }
}

#[tokio::test]
async fn a_read_only_role_sees_no_secrets_and_changes_nothing_at_any_endpoint() {
    let guarded = Guarded::new(Options::default());
    let ids = with_entities(&guarded).await;
    let token = guarded.token("read-only").await;
    let before = records(&guarded).await;
    assert!(before.iter().any(|line| line.contains(SECRET)));
    let mut read = 0;
    for (method, pattern) in guarded.endpoints().await {
        for options in ["", "?secrets=1", "?dry_run=1"] {
            let path = filled(&pattern, &ids) + options;
            let seen = guarded.send(Some(&token), &method, &path, Some(&json!({}))).await;
            let text = &seen.text;
            assert!(
                !text.contains(SECRET) && !text.contains("PRIVATE KEY"),
                "{method} {path}: {text}"
            );
            let reads = ["GET", "HEAD"].contains(&method.as_str());
            read += usize::from(reads && seen.status == 200 && text.contains(OTHERS));
            let is_harmless = pattern.ends_with("/validate")
                || pattern == "/troop/explain"
                || pattern == "/troop/impact"
                || pattern == "/troop/records"
                || pattern.contains("filter-chains")
                || pattern.contains("/filters/");
            assert!(
                reads || is_harmless || seen.status == 403,
                "{method} {path}: {seen:?}"
            );
        }
    }
    assert!(read > 50, "{read}");
    // The id of a session is a secret too.
    for path in ["/events?since=0", "/troop/history?run_time=1"] {
        let text = guarded.send(Some(&token), "GET", path, None).await.text;
        assert!(text.contains("\"sessions\""), "{path}: {text}");
        assert!(
            !text.contains(SECRET) && !text.contains("PRIVATE KEY"),
            "{path}: {text}"
        );
    }
    assert_eq!(records(&guarded).await, before);
}

#[tokio::test]
async fn a_team_sees_and_changes_nothing_of_others_at_any_endpoint() {
    let guarded = Guarded::new(Options::default());
    let ids = with_entities(&guarded).await;
    let token = guarded
        .token_of(json!({ "write": true, "secrets": true, "tags": ["team-a"] }))
        .await;
    let before = records(&guarded).await;
    let body = json!({ "tags": ["team-a"] });
    for (method, pattern) in guarded.endpoints().await {
        for options in ["", "?dry_run=1", "?cluster=1&balancer_health=1"] {
            let path = filled(&pattern, &ids) + options;
            let seen = guarded.send(Some(&token), &method, &path, Some(&body)).await;
            let text = &seen.text;
            assert!(
                !text.contains(OTHERS) && !text.contains(SECRET),
                "{method} {path}: {text}"
            );
        }
    }
    let after = records(&guarded).await;
    for line in &before {
        assert!(after.contains(line), "changed: {line}");
    }
    let is_stopped = guarded
        .test_admin
        .node
        .stopped
        .load(std::sync::atomic::Ordering::SeqCst);
    assert!(!is_stopped);
}

#[tokio::test]
async fn every_endpoint_that_no_rule_names_needs_the_role_admin() {
    let guarded = Guarded::new(Options::default());
    let token = guarded
        .token_of(json!({ "write": true, "secrets": true, "all": true }))
        .await;
    for (method, path) in [
        ("POST", "/troop/stop"),
        ("POST", "/troop/tokens"),
        ("GET", "/troop/tokens"),
        ("POST", "/troop/leader"),
        ("DELETE", "/troop/nodes/1"),
        ("GET", "/troop/admin-tokens"),
        ("POST", "/troop/admin-tokens"),
        ("PUT", "/troop/admin-roles/team"),
        ("GET", "/troop/audit"),
        ("GET", "/troop/snapshot"),
        ("PUT", "/troop/plugins/own"),
        ("POST", "/events/x"),
        ("PUT", "/debug/cluster/log-level/debug"),
        ("DELETE", "/troop/history"),
    ] {
        let seen = guarded.send(Some(&token), method, path, Some(&Value::Null)).await;
        assert_eq!(seen.status, 403, "{method} {path}: {seen:?}");
        assert!(seen.message().contains("needs the role 'admin'"), "{seen:?}");
    }
}
