//! Warnings that follow from several entities, in responses to writes and at `GET /troop/lint`.

use crate::{teams::Teams, test_admin::TestAdmin};
use serde_json::{Value, json};

const WARNING: &str = "x-troop-warning";

#[tokio::test]
async fn a_write_is_told_which_protection_it_hides() {
    let admin = TestAdmin::new();
    let route = json!({"name": "admin", "match": {"rules": [{"path": {"prefix": "/admin"}}]}});
    let created = admin.post("/routes", route).await;
    assert_eq!((created.status, created.header(WARNING)), (201, ""));
    admin
        .post("/routes/admin/plugins", json!({"name": "key-auth"}))
        .await;

    let created = admin
        .post("/routes", json!({"name": "all", "paths": ["/"]}))
        .await;
    let warning = created.header(WARNING);
    assert!(
        warning.starts_with("routes admin: gets no request: the route all "),
        "{warning}"
    );
    assert!(
        warning.contains("key-auth") && warning.ends_with("[hidden-protection]"),
        "{warning}"
    );
    assert!(created.body.get("warnings").is_none());
    assert_eq!(
        admin.get("/troop/lint").await.body["warnings"][0]["code"],
        "hidden-protection"
    );

    admin
        .send("PATCH", "/routes/all", Some(json!({"paths": ["/shop"]})))
        .await;
    assert_eq!(admin.get("/troop/lint").await.body["total"], 0);
}

#[tokio::test]
async fn deleting_the_service_of_a_backend_is_a_warning() {
    let admin = TestAdmin::new();
    admin
        .post("/services", json!({"name": "s", "host": "s.test"}))
        .await;
    let created = admin
        .post("/routes", json!({"paths": ["/"], "backends": [{"service": "s"}]}))
        .await;
    assert_eq!((created.status, created.header(WARNING)), (201, ""));
    let deleted = admin.send("DELETE", "/services/s", None).await;
    assert!(deleted.header(WARNING).ends_with("[missing-entity]"));
}

#[tokio::test]
async fn a_role_gets_no_warning_that_names_a_route_of_others() {
    let teams = Teams::new().await;
    for (service, path) in [("a", "/same"), ("b", "/same"), ("a", "/a/*")] {
        let routes = format!("/services/{service}/routes");
        teams
            .guarded
            .prepare("POST", &routes, json!({"paths": [path]}))
            .await;
    }
    for (token, total) in [(&*teams.guarded.local, 2), (&*teams.a, 1), (&*teams.b, 0)] {
        let found = teams.check(token, "GET /troop/lint", Value::Null, 200, "").await;
        assert_eq!(found["total"], total, "{found}");
    }
}

/// The codes of all warnings about these global plugins, beside a route for `/app`.
async fn codes(plugins: &Value) -> Vec<String> {
    let admin = TestAdmin::new();
    admin.post("/routes", json!({"paths": ["/app"]})).await;
    for (name, config) in plugins.as_object().unwrap() {
        let created = admin
            .post("/plugins", json!({"name": name, "config": config}))
            .await;
        assert_eq!(created.status, 201, "{}", created.body);
    }
    let warnings = admin.get("/troop/lint").await.body["warnings"].take();
    let codes = warnings.as_array().unwrap().iter();
    codes
        .map(|one| one["code"].as_str().unwrap().to_owned())
        .collect()
}

#[tokio::test]
async fn the_rules_of_bundled_plugins_name_a_mistake_and_not_its_correction() {
    let login = json!({"issuer": "http://a.test/", "auth_methods": ["bearer"]});
    let scoped = json!({"issuer": "http://a.test/", "auth_methods": ["bearer"], "scopes_required": ["a"]});
    let tools =
        json!({"mode": "conversion-listener", "tools": [{"name": "a", "description": "a", "method": "GET"}]});
    let budget =
        json!({"budgets": [{"name": "a", "limit": 1, "period": "day", "tokens_count_strategy": "cost"}]});
    let model = json!({"provider": "openai", "name": "m", "options": {"input_cost": 1}});
    let proxy = json!({"route_type": "llm/v1/chat", "auth": {"header_name": "a", "header_value": "b"}, "model": model});
    let browsers = json!({"issuer": "http://a.test/", "client_id": "a", "client_secret": "b", "consumer_name": "a", "redirect_uri": "http://a.test/cb"});
    let ldap = json!({"ldap_host": "a.test", "base_dn": "a", "attribute": "a"});
    let forwarded = json!({"add": {"headers": ["X-Forwarded-Proto:https"]}});
    let signed = json!({"client_id": "a", "client_secret": "b", "bearer_only": "yes", "use_jwks": "yes"});
    for (plugins, code, wrong, right) in [
        (
            json!({"oidc": signed}),
            "any-audience",
            "use_jwks",
            "bearer_jwt_auth_enable",
        ),
        (
            json!({"openid-connect": login}),
            "any-audience",
            "bearer",
            "userinfo",
        ),
        (
            json!({"openid-connect": scoped, "ai-mcp-proxy": tools}),
            "any-audience",
            "scopes_",
            "audience_",
        ),
        (
            json!({"ai-budget": budget, "ai-proxy": proxy}),
            "always-fails",
            ":{\"input",
            ":{\"output_cost\":1,\"input",
        ),
        (json!({"oidcify": browsers}), "missing-entity", "/cb", "/app/cb"),
        (
            json!({"cors": {"credentials": true, "origins": ["*"]}}),
            "any-origin",
            "*",
            "https://a.test",
        ),
        (
            json!({"route-transformer-advanced": {"host": "$(headers.to)"}}),
            "any-host",
            ")",
            ").a.test",
        ),
        (
            json!({"request-transformer": forwarded}),
            "no-effect",
            "Proto",
            "User",
        ),
        (
            json!({"ldap-auth": ldap}),
            "clear-password",
            "a.test",
            "localhost",
        ),
    ] {
        assert!(codes(&plugins).await.iter().any(|one| one == code), "{plugins}");
        let corrected = serde_json::from_str(&plugins.to_string().replace(wrong, right)).unwrap();
        assert_eq!(codes(&corrected).await, [""; 0], "{corrected}");
    }
    let gone = json!({"mtls-auth": {"ca_certificates": ["00000000-0000-4000-8000-000000000001"]}});
    assert_eq!(codes(&gone).await, ["missing-entity"]);
}

#[tokio::test]
async fn a_plugin_for_other_protocols_does_not_replace_a_lost_protection() {
    let admin = TestAdmin::new();
    let mut plugin = json!({"name": "ip-restriction", "config": {"allow": ["10.0.0.1"]}});
    admin
        .post("/routes", json!({"name": "admin", "paths": ["/admin"]}))
        .await;
    admin.post("/routes/admin/plugins", plugin.clone()).await;
    admin
        .post("/routes", json!({"paths": ["/"], "methods": ["GET"]}))
        .await;
    plugin["instance_name"] = json!("global");
    for (protocol, total) in [("tcp", 1), ("ws", 1), ("https", 0)] {
        plugin["protocols"] = json!([protocol]);
        assert_eq!(
            admin
                .send("PUT", "/plugins/global", Some(plugin.clone()))
                .await
                .status,
            200
        );
        assert_eq!(admin.get("/troop/lint").await.body["total"], total, "{protocol}");
    }
}

#[tokio::test]
async fn the_list_follows_the_consumers_that_plugins_name() {
    let admin = TestAdmin::new();
    admin
        .post(
            "/plugins",
            json!({"name": "key-auth", "config": {"anonymous": "guest"}}),
        )
        .await;
    assert_eq!(admin.get("/troop/lint").await.body["total"], 1);
    admin.post("/consumers", json!({"username": "guest"})).await;
    assert_eq!(admin.get("/troop/lint").await.body["total"], 0);
    let deleted = admin.send("DELETE", "/consumers/guest", None).await;
    assert!(deleted.header(WARNING).ends_with("[missing-entity]"));
}
