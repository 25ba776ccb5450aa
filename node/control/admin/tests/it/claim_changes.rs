//! How a role gets hosts, paths and upstreams: what others have there already, and other owners.

use crate::{
    claims::{OF_B, claimed},
    follower::Follower,
    teams::Teams,
};
use serde_json::{Value, json};
use std::sync::atomic::Ordering;
use troop_schema::Flavor;

#[tokio::test]
async fn a_change_set_from_before_the_claim_is_not_applied() {
    let teams = Teams::new().await;
    let route = json!({ "name": "r", "hosts": ["a.test"] });
    let mut route = teams
        .check(&teams.a, "POST /services/a/routes", route, 201, "")
        .await;
    route["hosts"] = json!(["b.test"]);
    let commit = teams
        .stage(&teams.a, "routes", &route["id"], route.clone())
        .await
        .unwrap();
    teams.set_role("b", json!({ "hosts": ["b.test"] })).await;
    teams
        .check(&teams.a, &format!("POST {commit}"), json!({}), 409, "")
        .await;
    teams
        .check(&teams.a, "GET /routes/r", Value::Null, 200, "a.test")
        .await;
}

#[tokio::test]
async fn a_route_from_before_the_claim_is_named_and_cannot_get_more() {
    let teams = Teams::new().await;
    let route = json!({ "name": "early", "hosts": ["b.test"], "methods": ["GET"] });
    teams
        .check(&teams.a, "POST /services/a/routes", route, 201, "")
        .await;
    let own = json!({ "name": "own", "hosts": ["b.test"], "methods": ["PUT"] });
    teams
        .check(&teams.b, "POST /services/b/routes", own, 201, "")
        .await;
    let set = teams.set_role("b", json!({ "hosts": ["b.test"] })).await.json();
    assert_eq!(set["conflicts"], json!(["routes/early"]), "{set}");
    teams
        .check(
            &teams.a,
            "PATCH /routes/early",
            json!({ "strip_path": false }),
            200,
            "",
        )
        .await;
    teams
        .check(
            &teams.a,
            "PATCH /routes/early",
            json!({ "methods": null }),
            403,
            OF_B,
        )
        .await;
    teams
        .check(&teams.a, "DELETE /routes/early", Value::Null, 204, "")
        .await;
}

#[tokio::test]
async fn two_roles_cannot_own_the_same() {
    let claims = json!({ "hosts": ["*.b.test"], "paths": ["/shop", "api.test/b"], "upstreams": ["b-*"] });
    let teams = claimed(Flavor::default(), claims.clone()).await;
    for (member, text, status) in [
        ("hosts", "X.b.test.", 409),
        ("hosts", "*.test", 409),
        ("hosts", "www.*", 409),
        ("hosts", "api.test", 409),
        ("paths", "/shop/cart", 409),
        ("paths", "/", 409),
        ("paths", "api.test/b/c", 409),
        ("paths", "x.b.test/a", 409),
        ("upstreams", "b-pool", 409),
        ("hosts", "b.test", 200),
        ("paths", "api.test/a", 200),
        ("upstreams", "a-pool", 200),
        ("hosts", "a.test:80", 400),
        ("hosts", "a.*.test", 400),
        ("hosts", "http://a.test", 400),
        ("paths", "~/a", 400),
        ("paths", "a", 400),
        ("paths", "/a*", 400),
        ("paths", "/a%", 400),
    ] {
        let set = teams.set_role("a", json!({ member: [text] })).await;
        assert_eq!(set.status, status, "{member} {text}: {set:?}");
        assert!(status != 409 || set.text.contains(OF_B), "{set:?}");
    }
    assert_eq!(teams.set_role("b", claims).await.status, 200);
}

#[tokio::test]
async fn a_node_that_lags_does_not_miss_a_claim() {
    let store = Follower::new();
    let teams = Teams::on(Flavor::default(), store.clone()).await;
    let elsewhere = async |hosts: Value| {
        store.slow.store(true, Ordering::SeqCst);
        let role = json!({ "write": true, "tags": ["b"], "hosts": hosts });
        let request = "PUT /troop/admin-roles/b?wait=local&timeout=0";
        teams.check(&teams.guarded.local, request, role, 200, "").await;
        store.slow.store(false, Ordering::SeqCst);
    };
    elsewhere(json!(["b.test"])).await;
    let route = json!({ "hosts": ["b.test"] });
    teams
        .check(&teams.a, "POST /services/a/routes", route, 403, OF_B)
        .await;
    elsewhere(json!(["c.test"])).await;
    assert_eq!(
        teams.set_role("a", json!({ "hosts": ["c.test"] })).await.status,
        409
    );
}
