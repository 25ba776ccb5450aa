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

/// The plugins get the warning, and get none once `wrong` is replaced by `right` in their JSON.
async fn check_correction(plugins: &Value, code: &str, wrong: &str, right: &str) {
    assert!(codes(plugins).await.iter().any(|one| one == code), "{plugins}");
    let corrected = serde_json::from_str(&plugins.to_string().replace(wrong, right)).unwrap();
    assert_eq!(codes(&corrected).await, [""; 0], "{corrected}");
}

#[tokio::test]
async fn a_value_that_does_not_do_what_it_seems_to_is_named_and_not_its_correction() {
    let asking = json!({"client_id": "a", "client_secret": "b", "bearer_only": "yes", "bearer_jwt_auth_enable": "yes", "verify_audience": "no", "introspection_endpoint": "http://a.test/i"});
    let listed = "https://a.test, https://b.test";
    for (plugins, code, wrong, right) in [
        (
            json!({"oidc": asking}),
            "any-audience",
            "introspection_endpoint",
            "discovery",
        ),
        (
            json!({"openid-connect": {"issuer": "http://a.test/", "client_id": ["a"], "client_secret": ["b"], "auth_methods": ["introspection"], "verify_audience": false}}),
            "any-audience",
            "\"auth_methods",
            "\"audience_required\":[\"a\"],\"auth_methods",
        ),
        (
            json!({"cors": {"origins": [listed]}}),
            "cors-origin",
            ", ",
            "\",\"",
        ),
        (
            json!({"cors": {"credentials": true, "origins": ["https://a.test", "*"]}}),
            "any-origin",
            "*",
            "https://b.test",
        ),
        (
            json!({"grpc-web": {"allow_origin_header": listed}}),
            "cors-origin",
            ", https://b.test",
            "",
        ),
        (
            json!({"ai-mcp-proxy": {"mode": "passthrough-listener", "allowed_origins": [listed]}}),
            "cors-origin",
            ", ",
            "\",\"",
        ),
        (
            json!({"rate-limiting": {"minute": 1, "path": "/app"}}),
            "no-effect",
            "\"minute",
            "\"limit_by\":\"path\",\"minute",
        ),
    ] {
        check_correction(&plugins, code, wrong, right).await;
    }
}

#[tokio::test]
async fn the_rules_of_bundled_plugins_name_a_mistake_and_not_its_correction() {
    let login = json!({"issuer": "http://a.test/", "auth_methods": ["bearer"]});
    let scoped = json!({"issuer": "http://a.test/", "auth_methods": ["bearer"], "scopes_required": ["a"], "verify_audience": false});
    let tools =
        json!({"mode": "conversion-listener", "tools": [{"name": "a", "description": "a", "method": "GET"}]});
    let budget =
        json!({"budgets": [{"name": "a", "limit": 1, "period": "day", "tokens_count_strategy": "cost"}]});
    let model = json!({"provider": "openai", "name": "m", "options": {"input_cost": 1}});
    let proxy = json!({"route_type": "llm/v1/chat", "auth": {"header_name": "a", "header_value": "b"}, "model": model});
    let browsers = json!({"issuer": "http://a.test/", "client_id": "a", "client_secret": "b", "consumer_name": "a", "redirect_uri": "http://a.test/cb"});
    let ldap = json!({"ldap_host": "a.test", "base_dn": "a", "attribute": "a"});
    let forwarded = json!({"add": {"headers": ["X-Forwarded-Proto:https"]}});
    let signed = json!({"client_id": "a", "client_secret": "b", "bearer_only": "yes", "use_jwks": "yes", "verify_audience": "no"});
    for (plugins, code, wrong, right) in [
        (
            json!({"oidc": signed}),
            "any-audience",
            "use_jwks",
            "bearer_jwt_auth_enable",
        ),
        (
            json!({"openid-connect": login}),
            "always-fails",
            "\"auth_methods",
            "\"audience_required\":[\"a\"],\"auth_methods",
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
        check_correction(&plugins, code, wrong, right).await;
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

#[tokio::test]
async fn a_limit_by_path_is_named_when_a_route_gives_it_other_paths() {
    let providers = json!([{"name": "openai", "limit": [1], "window_size": [60]}]);
    for (name, mut config) in [
        ("rate-limiting", json!({"minute": 1, "limit_by": "path"})),
        (
            "rate-limiting-advanced",
            json!({"limit": [1], "window_size": [60], "identifier": "path"}),
        ),
        (
            "rate-limiting-advanced",
            json!({"limit": [1], "window_size": [60], "compound_identifier": ["ip", "path"]}),
        ),
        (
            "ai-rate-limiting-advanced",
            json!({"llm_providers": providers, "identifier": "path"}),
        ),
    ] {
        config["path"] = json!("/login");
        for scope in ["/routes/r", "/services/s", ""] {
            let admin = TestAdmin::new();
            admin
                .post("/services", json!({"name": "s", "host": "a.test"}))
                .await;
            admin
                .post("/services/s/routes", json!({"name": "r", "paths": ["/login"]}))
                .await;
            let created = admin
                .post(
                    &format!("{scope}/plugins"),
                    json!({"name": name, "config": config}),
                )
                .await;
            assert_eq!(
                (created.status, created.header(WARNING)),
                (201, ""),
                "{config} {scope}"
            );
            for (paths, is_named) in [
                (json!(["/login", "/shop"]), true),
                (json!(["/"]), true),
                (json!(["~/login$"]), false),
            ] {
                let changed = admin
                    .send("PATCH", "/routes/r", Some(json!({"paths": paths})))
                    .await;
                assert_eq!(
                    changed.header(WARNING).ends_with("[other-paths]"),
                    is_named,
                    "{config} {scope} {paths}"
                );
                assert_eq!(admin.get("/troop/lint").await.body["total"], u8::from(is_named));
            }
        }
    }
}

#[tokio::test]
async fn a_backend_that_loses_its_service_is_refused_or_named() {
    let admin = TestAdmin::new();
    let route = json!({"name": "r", "paths": ["/"], "backends": [{"status": 503}]});
    assert_eq!(admin.post("/routes", route).await.header(WARNING), "");
    let change = |backend: Value| admin.send("PATCH", "/routes/r", Some(json!({"backends": [backend]})));
    let refused = change(json!({"weight": 5})).await;
    assert_eq!(refused.status, 400);
    assert!(
        refused.body["fields"]["backends"][0]["service"].is_string(),
        "{}",
        refused.body
    );
    let stored = change(json!({"service": null, "weight": 5, "status": 500})).await;
    assert!(stored.header(WARNING).ends_with("[always-fails]"));
    let other = admin
        .send("PATCH", "/routes/r", Some(json!({"paths": ["/a"]})))
        .await;
    assert_eq!(
        (other.status, &other.body["backends"]),
        (200, &stored.body["backends"])
    );
}

#[tokio::test]
async fn a_mistake_in_a_change_of_any_size_is_named_or_the_check_is_called_incomplete() {
    for (routes, consumers, is_complete) in [
        (1, 0, true),
        (100, 0, true),
        (100, 300, true),
        (101, 0, false),
        (400, 0, false),
        (1, 2_000, false),
    ] {
        let path = |n| {
            if n == 0 {
                "/api/*".to_owned()
            } else {
                format!("/r{n}/")
            }
        };
        let route = |n| json!({"name": format!("r{n}"), "paths": [path(n)]});
        let consumer = |n| json!({"username": format!("c{n}")});
        let document = json!({
            "_format_version": "3.0",
            "routes": Vec::from_iter((0..routes).map(route)),
            "consumers": Vec::from_iter((0..consumers).map(consumer)),
        });
        let admin = TestAdmin::new();
        for target in ["/config?dry_run=1", "/config"] {
            let response = admin.post(target, document.clone()).await;
            let warnings = Vec::from_iter(response.headers.get_all(WARNING));
            let has = |text| warnings.iter().any(|one| one.to_str().unwrap().contains(text));
            let case = format!("{target} with {routes} routes and {consumers} consumers: {warnings:?}");
            assert!(response.status < 300, "{case}: {}", response.body);
            assert_eq!(has("too large to be checked"), !is_complete, "{case}");
            assert!(has("[literal-path]") || !is_complete, "{case}");
        }
    }
}
