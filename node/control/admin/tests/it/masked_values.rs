//! Secrets in headers, URLs, scripts and other values that Kong's schemas do not call encrypted.

use crate::teams::{Teams, batch, document};
use serde_json::{Value, json};

/// In each secret.
const SECRET: &str = "s3cret";

/// Plugins with a secret in every place that can have one.
fn plugins() -> Vec<(&'static str, Value)> {
    let pairs = json!({ "headers": ["Authorization:Bearer s3cret"], "querystring": ["k:s3cret"], "body": ["k:s3cret"] });
    let mut replaced = pairs.clone();
    replaced["uri"] = json!("/v1?key=s3cret");
    let in_response = json!({ "headers": ["X-A:s3cret"], "json": ["k:s3cret"] });
    let headers = json!({ "Authorization": "Bearer s3cret", "X-Tenant": "s3cret" });
    let model = json!({ "provider": "openai", "name": "m", "options": { "upstream_url": "http://ai.test/v1?key=s3cret" } });
    let auth = json!({ "header_name": "x", "header_value": "s3cret", "gcp_service_account_json": "{\"k\":\"s3cret\"}" });
    vec![
        (
            "http-log",
            json!({ "http_endpoint": "http://log.test", "headers": headers }),
        ),
        (
            "request-transformer",
            json!({ "add": pairs, "append": pairs, "replace": replaced }),
        ),
        (
            "response-transformer",
            json!({ "add": in_response, "append": in_response, "replace": in_response }),
        ),
        (
            "opentelemetry",
            json!({
                "traces_endpoint": "http://otel.test/s3cret", "logs_endpoint": "http://u:s3cret@otel.test",
                "headers": headers, "resource_attributes": { "api.key": "s3cret" },
            }),
        ),
        (
            "zipkin",
            json!({ "http_endpoint": "http://s3cret:p@s3cret@zipkin.test/spans?a=s3cret&b=s3cret" }),
        ),
        (
            "aws-lambda",
            json!({ "function_name": "f", "aws_region": "r", "proxy_url": "http://u:s3cret@proxy.test" }),
        ),
        (
            "ai-proxy",
            json!({ "route_type": "llm/v1/chat", "model": model, "auth": auth }),
        ),
        (
            "rate-limiting",
            json!({ "minute": 1, "redis": { "host": "redis.test", "password": "s3cret" } }),
        ),
        (
            "redirect",
            json!({ "location": "http://other.test/?token=s3cret" }),
        ),
        (
            "openid-connect",
            json!({
                "issuer": "http://id.test", "client_id": ["shown"], "cache_tokens_salt": "s3cret",
                "http_proxy": "http://u:s3cret@proxy.test", "redis": { "password": "s3cret" },
                "token_post_args_names": ["a"], "token_post_args_values": ["s3cret"],
            }),
        ),
    ]
}

/// Returns the paths of the entities, which are those of the team `a`.
async fn with_secrets(teams: &Teams) -> Vec<String> {
    let mut paths = Vec::new();
    for (name, config) in plugins() {
        let plugin = json!({ "name": name, "instance_name": name, "config": config });
        teams.guarded.prepare("POST", "/services/a/plugins", plugin).await;
        paths.push(format!("/plugins/{name}"));
    }
    let active = json!({ "headers": { "X-A": ["s3cret"] } });
    let route = json!({ "headers": { "X-Origin-Secret": ["s3cret"], "version": ["v1"] }, "tags": ["a"] });
    for (path, body) in [
        (
            "/upstreams/pool",
            json!({ "healthchecks": { "active": active }, "tags": ["a"] }),
        ),
        ("/routes/r", route),
    ] {
        teams.guarded.prepare("PUT", path, body).await;
        paths.push(path.to_owned());
    }
    paths
}

#[tokio::test]
async fn no_way_to_read_shows_a_secret_value_to_a_role_without_secrets() {
    let teams = Teams::new().await;
    let mut paths = with_secrets(&teams).await;
    let changed = json!({ "config": { "add": { "headers": ["Authorization:s3cret-2", "B:s3cret"] } } });
    teams
        .guarded
        .prepare("PATCH", "/plugins/request-transformer", changed)
        .await;
    paths.extend(
        [
            "/plugins",
            "/services/a/plugins",
            "/troop/records",
            "/troop/history/1/diff",
            "/events?since=0",
        ]
        .map(str::to_owned),
    );
    let history = teams
        .send(&teams.guarded.local, "GET", "/troop/history?size=1", &Value::Null)
        .await;
    paths.push(format!(
        "/troop/history/{}",
        history.json()["data"][0]["revision"]
    ));
    let token = teams.guarded.token("read-only").await;
    for path in &paths {
        let seen = teams.send(&token, "GET", path, &Value::Null).await;
        assert!(
            seen.status == 200 && seen.text.contains("******"),
            "{path}: {seen:?}"
        );
        assert!(!seen.text.contains(SECRET), "{path}: {seen:?}");
    }
    let found = teams
        .check(&token, "GET /troop/search?q=s3c", Value::Null, 200, "")
        .await;
    assert_eq!(found["data"], json!([]));
    for path in paths.iter().take(plugins().len()) {
        teams
            .check(
                &teams.guarded.local,
                &format!("GET {path}"),
                Value::Null,
                200,
                SECRET,
            )
            .await;
    }
}

#[tokio::test]
async fn names_and_what_is_no_secret_are_shown() {
    let teams = Teams::new().await;
    with_secrets(&teams).await;
    for (path, part) in [
        ("/plugins/http-log", r#""Authorization":"******""#),
        ("/plugins/request-transformer", r#"["Authorization:******"]"#),
        ("/plugins/zipkin", "******@zipkin.test"),
        ("/plugins/rate-limiting", "redis.test"),
        ("/plugins/openid-connect", r#"["shown"]"#),
        ("/plugins/openid-connect", r#"["openid"]"#),
        ("/plugins/ai-proxy", r#""header_name":"x""#),
        ("/routes/r", r#""version":["v1"]"#),
    ] {
        teams
            .check(&teams.a, &format!("GET {path}"), Value::Null, 200, part)
            .await;
    }
    let reference = json!({ "config": { "headers": { "A": "{vault://env/a}" } } });
    teams
        .guarded
        .prepare("PATCH", "/plugins/http-log", reference)
        .await;
    teams
        .check(
            &teams.a,
            "GET /plugins/http-log",
            Value::Null,
            200,
            "{vault://env/a}",
        )
        .await;
}

#[tokio::test]
async fn the_response_to_a_change_shows_no_secret_value_under_any_name() {
    let teams = Teams::new().await;
    let names: Vec<&str> = plugins().iter().map(|(name, _)| *name).collect();
    teams.set_role("a", json!({ "plugins": names })).await;
    for path in with_secrets(&teams).await {
        let change = json!({ "tags": ["a", "x"] });
        for (request, body) in [
            (format!("PATCH {path}?dry_run=1"), change.clone()),
            (
                "POST /troop/batch".to_owned(),
                batch("PATCH", &path, change.clone()),
            ),
            (format!("PATCH {path}"), change),
        ] {
            let shown = teams.check(&teams.a, &request, body, 200, "******").await;
            assert!(!shown.to_string().contains(SECRET), "{request}: {shown}");
        }
    }
}

#[tokio::test]
async fn a_masked_value_that_is_sent_back_never_replaces_the_real_one() {
    let teams = Teams::new().await;
    let names: Vec<&str> = plugins().iter().map(|(name, _)| *name).collect();
    teams.set_role("a", json!({ "plugins": names })).await;
    let admin = &teams.guarded.local;
    for path in with_secrets(&teams).await {
        let get = format!("GET {path}");
        let stored = teams.check(admin, &get, Value::Null, 200, SECRET).await;
        let shown = teams.check(&teams.a, &get, Value::Null, 200, "******").await;
        for token in [&teams.a, admin] {
            for method in ["PUT", "PATCH"] {
                teams
                    .check(token, &format!("{method} {path}"), shown.clone(), 400, "")
                    .await;
            }
        }
        assert_eq!(teams.check(admin, &get, Value::Null, 200, "").await, stored);
    }
    let copy = json!({ "name": "request-transformer", "config": { "add": { "headers": ["A:******"] } } });
    teams
        .check(admin, "POST /plugins", copy.clone(), 400, "config.add.headers")
        .await;
    teams
        .check(
            &teams.a,
            "POST /config",
            document(json!({ "plugins": [copy] })),
            400,
            "stands for a secret",
        )
        .await;
}

#[tokio::test]
async fn a_transformer_can_put_asterisks_into_a_body() {
    let teams = Teams::new().await;
    let config = json!({ "replace": { "json": ["password:******"] }, "add": { "json": ["k:s3cret"] } });
    let plugin = json!({ "name": "response-transformer", "instance_name": "hide", "config": config });
    teams
        .check(&teams.a, "POST /services/a/plugins", plugin, 201, "")
        .await;
    teams
        .check(
            &teams.a,
            "PATCH /plugins/hide",
            json!({ "enabled": false }),
            200,
            "",
        )
        .await;
    let sent_back = json!({ "config": { "add": { "json": ["k:******"] } } });
    teams
        .check(&teams.a, "PATCH /plugins/hide", sent_back, 400, "config.add.json")
        .await;
}

#[tokio::test]
async fn a_role_without_secrets_edits_the_entries_beside_a_secret() {
    let teams = Teams::new().await;
    let names = ["request-transformer", "http-log"];
    with_secrets(&teams).await;
    let edits = |lines: &[(&str, &str)]| {
        let set = lines
            .iter()
            .map(|(name, value)| json!({"name": name, "value": value}));
        json!({"request_headers": {"set": set.collect::<Vec<_>>()}})
    };
    let backends = |lines: &[(&str, &str)]| json!([{"service": "a", "filters": edits(lines)}]);
    let route = json!({"backends": backends(&[("k", SECRET)]), "filters": edits(&[("k", SECRET)])});
    teams.guarded.prepare("PATCH", "/routes/r", route).await;
    let (sent, kept) = ([("b", "c"), ("k", "******")], [("b", "c"), ("k", SECRET)]);
    let (transformer, added) = ("/plugins/request-transformer", "/config/add/headers");
    let add = |list: Value| json!({"config": {"add": {"headers": list}}});
    for (path, change, place, expected) in [
        (
            transformer,
            add(json!(["B:1", "Authorization:******", "B:2"])),
            added,
            Some(json!(["B:1", "Authorization:Bearer s3cret", "B:2"])),
        ),
        // It is unclear which of the two headers `B` is meant.
        (
            transformer,
            add(json!(["B:******", "Authorization:******"])),
            added,
            None,
        ),
        (transformer, add(json!(["Other:******"])), added, None),
        (
            transformer,
            add(json!(["B:******", "B:******"])),
            added,
            Some(json!(["B:1", "B:2"])),
        ),
        (
            "/plugins/http-log",
            json!({"config": {"headers": {"X-Tenant": "******", "B": "c"}}}),
            "/config/headers",
            Some(json!({"X-Tenant": SECRET, "B": "c"})),
        ),
        (
            "/routes/r",
            json!({"filters": edits(&sent)}),
            "/filters/request_headers/set",
            Some(edits(&kept)["request_headers"]["set"].take()),
        ),
        (
            "/routes/r",
            json!({"backends": backends(&sent)}),
            "/backends/0/filters/request_headers/set",
            Some(edits(&kept)["request_headers"]["set"].take()),
        ),
    ] {
        // A role with a list of plugins may not change filters.
        let rights = if path == "/routes/r" {
            json!({})
        } else {
            json!({ "plugins": names })
        };
        teams.set_role("a", rights).await;
        let get = format!("GET {path}");
        let stored = async || {
            teams
                .check(&teams.guarded.local, &get, Value::Null, 200, "")
                .await
        };
        let (before, status) = (stored().await, if expected.is_some() { 200 } else { 400 });
        let shown = teams
            .check(&teams.a, &format!("PATCH {path}"), change, status, "")
            .await;
        assert!(!shown.to_string().contains(SECRET), "{shown}");
        assert_eq!(
            stored().await.pointer(place),
            expected.as_ref().or(before.pointer(place))
        );
    }
}
