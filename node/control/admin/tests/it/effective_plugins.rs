//! `GET /troop/effective-plugins`.

use crate::{teams::Teams, test_admin::TestAdmin};
use serde_json::{Value, json};

/// Each as `NAME SCOPE STATE`.
fn lines(plugins: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let line = |plugin: &Value| {
        let scope = plugin["scope"].as_array().unwrap().iter();
        let scope: Vec<String> = scope.map(|record| text(&record["name"])).collect();
        format!(
            "{} [{}] {}",
            text(&plugin["name"]),
            scope.join(" "),
            text(&plugin["state"])
        )
    };
    plugins["data"].as_array().unwrap().iter().map(line).collect()
}

async fn with_routes() -> TestAdmin {
    let test_admin = TestAdmin::new();
    let service = json!({"name": "shop", "host": "a.test"});
    test_admin.post("/services", service).await;
    for name in ["cart", "other"] {
        let route = json!({"name": name, "paths": [format!("/{name}")]});
        test_admin.post("/services/shop/routes", route).await;
    }
    test_admin
}

#[tokio::test]
async fn a_route_has_its_own_and_inherited_plugins_in_the_order_in_which_they_run() {
    let test_admin = with_routes().await;
    test_admin.post("/consumers", json!({"username": "ann"})).await;
    let limit = json!({"name": "rate-limiting", "config": {"minute": 5}});
    let for_streams =
        json!({"name": "ip-restriction", "protocols": ["tcp"], "config": {"deny": ["10.0.0.1"]}});
    for (path, plugin) in [
        ("", limit.clone()),
        ("/routes/cart", limit.clone()),
        ("/consumers/ann", limit.clone()),
        ("/routes/other", limit),
        ("/routes/cart", json!({"name": "key-auth", "enabled": false})),
        ("/services/shop", json!({"name": "key-auth"})),
        ("", json!({"name": "cors"})),
        ("", for_streams),
    ] {
        let made = test_admin.post(&format!("{path}/plugins"), plugin).await;
        assert_eq!(made.status, 201, "{}", made.body);
    }
    let of = async |query: &str| {
        lines(
            &test_admin
                .get(&format!("/troop/effective-plugins?{query}"))
                .await
                .body,
        )
    };
    assert_eq!(
        of("route=cart").await,
        [
            "cors [] runs",
            "key-auth [cart] disabled",
            "key-auth [shop] runs",
            "ip-restriction [] other_protocols",
            "rate-limiting [ann] conditional",
            "rate-limiting [cart] runs",
            "rate-limiting [] overridden",
        ]
    );
    assert_eq!(
        of("service=shop").await[3..],
        ["rate-limiting [ann] conditional", "rate-limiting [] runs"]
    );
}

#[tokio::test]
async fn a_plugin_that_moves_is_found_in_its_new_scope_only() {
    let test_admin = with_routes().await;
    let of_cart = async || lines(&test_admin.get("/troop/effective-plugins?route=cart").await.body);
    assert!(of_cart().await.is_empty());
    test_admin
        .post("/plugins", json!({"name": "cors", "instance_name": "c"}))
        .await;
    assert_eq!(of_cart().await, ["cors [] runs"]);
    let moved = json!({"route": {"name": "other"}});
    assert_eq!(
        test_admin.send("PATCH", "/plugins/c", Some(moved)).await.status,
        200
    );
    assert!(of_cart().await.is_empty());
    for (query, status) in [("route=none", 404), ("", 400), ("route=cart&service=shop", 400)] {
        let refused = test_admin.get(&format!("/troop/effective-plugins?{query}")).await;
        assert_eq!(refused.status, status, "{query}");
    }
}

#[tokio::test]
async fn instances_for_many_consumers_are_cut_and_the_others_are_not() {
    let test_admin = with_routes().await;
    for number in 0..25 {
        test_admin
            .post("/consumers", json!({"username": format!("c{number}")}))
            .await;
        let path = format!("/consumers/c{number}/plugins");
        test_admin.post(&path, json!({"name": "correlation-id"})).await;
    }
    test_admin
        .post("/plugins", json!({"name": "correlation-id"}))
        .await;
    let plugins = test_admin.get("/troop/effective-plugins?route=cart").await.body;
    assert_eq!(plugins["more"], true);
    assert_eq!(lines(&plugins)[20..], ["correlation-id [] runs"]);
}

#[tokio::test]
async fn a_team_is_told_that_it_does_not_see_global_plugins() {
    let teams = Teams::new().await;
    for path in ["/plugins", "/services/a/plugins"] {
        teams.guarded.prepare("POST", path, json!({"name": "cors"})).await;
    }
    let request = "GET /troop/effective-plugins?service=a";
    let plugins = teams.check(&teams.a, request, Value::Null, 200, "").await;
    assert_eq!(lines(&plugins), ["cors [a] runs"]);
    assert_eq!(plugins["sees_all"], false);
    teams.check(&teams.b, request, Value::Null, 404, "").await;
}

#[tokio::test]
async fn the_plugins_of_backends_are_listed_and_those_for_websockets_do_not_run() {
    let test_admin = with_routes().await;
    test_admin
        .post("/services", json!({"name": "new", "host": "b.test"}))
        .await;
    let route =
        json!({"name": "split", "paths": ["/"], "backends": [{"service": "shop"}, {"service": "new"}]});
    test_admin.post("/routes", route).await;
    test_admin
        .post("/services/new/plugins", json!({"name": "key-auth"}))
        .await;
    test_admin
        .post("/plugins", json!({"name": "cors", "protocols": ["ws"]}))
        .await;
    let plugins = test_admin.get("/troop/effective-plugins?route=split").await.body;
    assert_eq!(
        lines(&plugins),
        ["cors [] other_protocols", "key-auth [new] conditional"]
    );
}
