//! A plugin that a role may not configure stays in force, whatever the role writes.

use crate::teams::{Teams, batch, document};
use serde_json::{Value, json};

const REFUSED: &str = "the plugin 'file-log'";

/// Adds a plugin that only the administrator may configure.
async fn protect(teams: &Teams, parent: &str) -> Value {
    let plugin = json!({ "name": "file-log", "config": { "path": "/dev/null" } });
    let path = format!("{parent}/plugins");
    teams.guarded.prepare("POST", &path, plugin).await
}

#[tokio::test]
async fn a_team_cannot_delete_or_replace_a_plugin_that_it_may_not_configure() {
    let teams = Teams::new().await;
    let plugin = protect(&teams, "/services/a").await;
    let path = format!("/plugins/{}", plugin["id"].as_str().unwrap());
    let other = json!({ "name": "cors", "service": plugin["service"] });
    let replaced = json!({ "name": "cors", "id": plugin["id"] });
    for (request, body) in [
        (format!("DELETE {path}"), Value::Null),
        (format!("DELETE {path}?dry_run=1"), Value::Null),
        (format!("DELETE /services/a{path}"), Value::Null),
        (format!("PATCH {path}"), json!({ "enabled": false })),
        (format!("PATCH {path}"), json!({ "protocols": ["tcp"] })),
        (format!("PATCH {path}"), json!({ "tags": ["b"] })),
        (format!("PUT {path}"), other.clone()),
        (format!("PUT /services/a{path}"), other),
        ("DELETE /services/a".to_owned(), Value::Null),
        (
            "POST /troop/batch".to_owned(),
            batch("DELETE", &path, Value::Null),
        ),
        ("POST /config".to_owned(), document(json!({}))),
        ("POST /config?dry_run=1".to_owned(), document(json!({}))),
        (
            "POST /config".to_owned(),
            document(json!({ "plugins": [replaced] })),
        ),
    ] {
        teams.check(&teams.a, &request, body, 403, REFUSED).await;
    }
    let applied = teams.apply(&teams.a, "plugins", &plugin["id"], Value::Null).await;
    assert!(
        applied.status == 403 && applied.text.contains(REFUSED),
        "{applied:?}"
    );
    let rollback = json!({ "to": 1 });
    teams
        .check(
            &teams.a,
            "POST /troop/history/rollback",
            rollback,
            403,
            "the role 'admin'",
        )
        .await;
    let stored = teams
        .check(&teams.a, &format!("GET {path}"), Value::Null, 200, "")
        .await;
    assert_eq!(stored, plugin);
}

#[tokio::test]
async fn a_plugin_is_not_deleted_with_its_route_or_consumer() {
    let teams = Teams::new().await;
    let route = json!({ "name": "r", "paths": ["/a"] });
    teams
        .check(&teams.a, "POST /services/a/routes", route, 201, "")
        .await;
    let ann = json!({ "username": "ann", "tags": ["a"] });
    teams.check(&teams.a, "POST /consumers", ann, 201, "").await;
    for parent in ["/routes/r", "/consumers/ann"] {
        protect(&teams, parent).await;
        teams
            .check(&teams.a, &format!("DELETE {parent}"), Value::Null, 403, REFUSED)
            .await;
    }
}

#[tokio::test]
async fn a_role_with_a_list_of_plugins_deletes_only_those() {
    let teams = Teams::new().await;
    teams.set_role("a", json!({ "plugins": ["cors"] })).await;
    for (name, status) in [("key-auth", 403), ("cors", 204)] {
        let plugin = json!({ "name": name, "instance_name": name });
        teams.guarded.prepare("POST", "/services/a/plugins", plugin).await;
        teams
            .check(
                &teams.a,
                &format!("DELETE /plugins/{name}"),
                Value::Null,
                status,
                "",
            )
            .await;
    }
}

#[tokio::test]
async fn a_role_for_all_entities_cannot_delete_a_global_plugin_that_it_may_not_configure() {
    let teams = Teams::new().await;
    let plugin = protect(&teams, "").await;
    let token = teams
        .guarded
        .token_of(json!({ "write": true, "all": true }))
        .await;
    let request = format!("DELETE /plugins/{}", plugin["id"].as_str().unwrap());
    teams.check(&token, &request, Value::Null, 403, REFUSED).await;
}

#[tokio::test]
async fn a_route_or_credential_cannot_be_moved_away_from_a_plugin() {
    let teams = Teams::new().await;
    let a = &teams.a;
    let second = json!({ "name": "second", "host": "a.internal", "tags": ["a"] });
    teams.check(a, "POST /services", second, 201, "").await;
    let route = json!({ "name": "r", "paths": ["/a"], "tags": ["a"] });
    teams.check(a, "POST /services/a/routes", route, 201, "").await;
    protect(&teams, "/services/a").await;
    let moved = json!({ "service": { "name": "second" } });
    let stream = json!({ "protocols": ["tcp"], "paths": null, "destinations": [{ "port": 9000 }] });
    for change in [moved.clone(), json!({ "service": null }), stream] {
        teams.check(a, "PATCH /routes/r", change, 403, REFUSED).await;
    }
    let specific = json!({ "name": "file-log", "config": { "path": "/dev/null" } });
    teams
        .check(a, "POST /routes/r/plugins", specific, 403, REFUSED)
        .await;
    teams
        .check(a, "PATCH /routes/r", json!({ "paths": ["/b"] }), 200, "")
        .await;
    // The administrator has the same plugin there.
    protect(&teams, "/services/second").await;
    teams.check(a, "PATCH /routes/r", moved, 200, "").await;

    for name in ["ann", "bob"] {
        teams
            .check(
                a,
                "POST /consumers",
                json!({ "username": name, "tags": ["a"] }),
                201,
                "",
            )
            .await;
    }
    teams
        .check(a, "POST /consumers/ann/key-auth", json!({ "key": "k" }), 201, "")
        .await;
    protect(&teams, "/consumers/ann").await;
    let moved = json!({ "consumer": { "username": "bob" } });
    teams.check(a, "PATCH /key-auths/k", moved, 403, REFUSED).await;
}

#[tokio::test]
async fn a_team_applies_its_configuration_with_the_plugin_unchanged() {
    let teams = Teams::new().await;
    teams.set_role("a", json!({ "plugins": ["cors"] })).await;
    let config = json!({ "http_endpoint": "http://log.test", "headers": { "A": "s3cret" } });
    let plugin = json!({ "name": "http-log", "instance_name": "log", "config": config });
    let plugin = teams.guarded.prepare("POST", "/services/a/plugins", plugin).await;
    let applied = teams
        .apply(&teams.a, "plugins", &plugin["id"], plugin.clone())
        .await;
    assert_eq!(applied.status, 200, "{applied:?}");
    let shown = teams
        .check(&teams.a, "GET /plugins/log", Value::Null, 200, "")
        .await;
    let shown = json!({ "name": "http-log", "instance_name": "log", "config": shown["config"] });
    let whole = document(json!({ "plugins": [shown], "routes": [{ "paths": ["/a"] }] }));
    teams.check(&teams.a, "POST /config", whole, 201, "").await;
    teams
        .check(
            &teams.guarded.local,
            "GET /plugins/log",
            Value::Null,
            200,
            "s3cret",
        )
        .await;
}

/// Adds the service `second` and the route `r` of the service `a`.
async fn with_second_service() -> Teams {
    let teams = Teams::new().await;
    let second = json!({ "name": "second", "host": "a.internal", "tags": ["a"] });
    teams.check(&teams.a, "POST /services", second, 201, "").await;
    let route = json!({ "name": "r", "paths": ["/a"], "tags": ["a"] });
    teams
        .check(&teams.a, "POST /services/a/routes", route, 201, "")
        .await;
    teams
}

#[tokio::test]
async fn a_route_cannot_be_taken_away_from_a_global_plugin() {
    let teams = with_second_service().await;
    protect(&teams, "").await;
    let other = json!({ "name": "file-log", "config": { "path": "/dev/zero" } });
    teams
        .guarded
        .prepare("POST", "/services/second/plugins", other)
        .await;
    let stream = json!({ "protocols": ["tcp"], "paths": null, "destinations": [{ "port": 9000 }] });
    for change in [json!({ "service": { "name": "second" } }), stream] {
        teams
            .check(&teams.a, "PATCH /routes/r", change, 403, REFUSED)
            .await;
    }
}

#[tokio::test]
async fn a_route_may_change_if_the_same_instance_runs_for_it_afterwards() {
    let teams = with_second_service().await;
    protect(&teams, "/services/a").await;
    let own = json!({ "name": "file-log", "config": { "path": "/dev/zero" }, "protocols": ["http"] });
    teams.guarded.prepare("POST", "/routes/r/plugins", own).await;
    // An instance for one of the HTTP protocols runs for all of them.
    for change in [
        json!({ "protocols": ["grpc"], "strip_path": false }),
        json!({ "service": { "name": "second" } }),
    ] {
        teams.check(&teams.a, "PATCH /routes/r", change, 200, "").await;
    }
}

#[tokio::test]
async fn a_backend_keeps_its_plugin_when_its_service_is_renamed_or_disabled() {
    let teams = with_second_service().await;
    let a = &teams.a;
    let split = json!({ "service": null, "backends": [{ "service": "second" }] });
    teams.guarded.prepare("PATCH", "/routes/r", split).await;
    protect(&teams, "/services/second").await;
    let (renamed, disabled) = (json!({ "name": "third" }), json!({ "enabled": false }));
    teams
        .check(a, "PATCH /services/second", renamed, 403, REFUSED)
        .await;
    teams.check(a, "PATCH /services/second", disabled, 200, "").await;
    let moved = json!({ "service": { "name": "a" }, "backends": null });
    teams.check(a, "PATCH /routes/r", moved, 403, REFUSED).await;
}

#[tokio::test]
async fn a_route_cannot_be_moved_away_from_the_plugin_of_one_consumer() {
    let teams = with_second_service().await;
    let ann = json!({ "username": "ann" });
    let ann = teams.guarded.prepare("POST", "/consumers", ann).await;
    let plugin =
        json!({ "name": "file-log", "config": { "path": "/dev/null" }, "consumer": { "id": ann["id"] } });
    teams.guarded.prepare("POST", "/services/a/plugins", plugin).await;
    let moved = json!({ "service": { "name": "second" } });
    teams
        .check(&teams.a, "PATCH /routes/r", moved, 403, REFUSED)
        .await;
}
