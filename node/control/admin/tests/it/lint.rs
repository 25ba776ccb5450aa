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
