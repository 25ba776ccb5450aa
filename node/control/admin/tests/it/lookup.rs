//! `GET /troop/lookup`.

use crate::{teams::Teams, test_admin::TestAdmin};
use serde_json::{Value, json};

fn names(page: &Value) -> Vec<&str> {
    let rows = page["data"].as_array().unwrap().iter();
    let mut names = Vec::from_iter(rows.map(|row| row["name"].as_str().unwrap()));
    names.sort_unstable();
    names
}

#[tokio::test]
async fn each_question_finds_the_related_entities_and_no_others() {
    let test_admin = TestAdmin::new();
    let shop = json!({"name": "shop"});
    let rules = |name: &str| json!({"rules": [{"condition": {"a": "b"}, "upstream_name": name}]});
    for (path, body) in [
        ("/services", json!({"name": "shop", "host": "pool"})),
        ("/services", json!({"name": "blog", "host": "blog.test"})),
        (
            "/routes",
            json!({"name": "own", "hosts": ["a.shop.test:80", "*.wild.test"], "service": shop}),
        ),
        (
            "/routes",
            json!({"name": "split", "paths": ["/"], "backends": [{"service": "shop"}]}),
        ),
        ("/routes", json!({"name": "upper", "hosts": ["A.Shop.test"]})),
        ("/routes", json!({"name": "covering", "hosts": ["*.shop.test"]})),
        (
            "/routes",
            json!({"name": "covered", "hosts": ["x.test"], "snis": ["b.wild.test"], "protocols": ["https"]}),
        ),
        ("/routes", json!({"name": "apart", "hosts": ["b.shop.test"]})),
        ("/plugins", json!({"name": "cors"})),
        ("/plugins", json!({"name": "cors", "service": shop})),
        (
            "/plugins",
            json!({"name": "route-by-header", "service": shop, "config": rules("pool")}),
        ),
        (
            "/plugins",
            json!({"name": "route-by-header", "service": {"name": "blog"}, "config": rules("other")}),
        ),
        (
            "/plugins",
            json!({"name": "canary", "service": shop, "enabled": false, "config": {"upstream_host": "pool", "percentage": 5}}),
        ),
    ] {
        let created = test_admin.post(path, body).await;
        assert_eq!(created.status, 201, "{}", created.body);
    }
    for (question, expected) in [
        ("routes_of=shop", &["own", "split"][..]),
        ("routes_of=blog", &[]),
        ("routes_of=nothing", &[]),
        (
            "routes_sharing_hosts=own",
            &["covered", "covering", "own", "upper"],
        ),
        ("routes_without_host=1", &["split"]),
        ("services_of=pool", &["shop"]),
        ("plugins_naming=pool", &["canary", "route-by-header"]),
        ("instances_of=cors", &["cors", "cors"]),
        ("global_plugins=1", &["cors"]),
    ] {
        let page = test_admin.get(&format!("/troop/lookup?{question}")).await.body;
        assert_eq!(names(&page), expected, "{question}");
    }
    let path = "/troop/lookup?routes_sharing_hosts=own&size=3";
    let first = test_admin.get(path).await.body;
    let rest = test_admin
        .get(&format!("{path}&offset={}", first["offset"].as_str().unwrap()))
        .await
        .body;
    assert_eq!((names(&first).len(), names(&rest).len()), (3, 1));
    assert!(rest["offset"].is_null() && !names(&first).contains(&names(&rest)[0]));
    for query in ["", "routes_of=shop&global_plugins=1", "routes_of=shop&offset=x"] {
        assert_eq!(
            test_admin.get(&format!("/troop/lookup?{query}")).await.status,
            400,
            "{query}"
        );
    }
}

#[tokio::test]
async fn a_team_finds_only_its_own_and_learns_nothing_about_others() {
    let teams = Teams::new().await;
    for team in ["a", "b"] {
        let route = json!({"name": team, "hosts": ["shared.test"], "paths": [format!("/{team}")]});
        teams
            .guarded
            .prepare("POST", &format!("/services/{team}/routes"), route)
            .await;
    }
    teams
        .guarded
        .prepare("POST", "/plugins", json!({"name": "cors"}))
        .await;
    for (question, expected) in [
        ("routes_of=a", &["a"][..]),
        ("routes_of=b", &[]),
        ("routes_sharing_hosts=a", &["a"]),
        ("routes_sharing_hosts=b", &[]),
        ("services_of=b.internal", &[]),
        ("instances_of=cors", &[]),
        ("global_plugins=1", &[]),
    ] {
        let request = format!("GET /troop/lookup?{question}");
        let page = teams.check(&teams.a, &request, Value::Null, 200, "").await;
        assert_eq!(names(&page), expected, "{question}");
    }
}
