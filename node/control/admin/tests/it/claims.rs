//! Hosts, path prefixes and upstream names that a role owns.

use crate::teams::{Teams, batch, certificate, document};
use serde_json::{Value, json};
use std::sync::Arc;
use troop_schema::Flavor;
use troop_store::MemoryStore;

pub const OF_B: &str = "belongs to the role 'b'";

/// The role `b` owns something.
pub async fn claimed(flavor: Flavor, claims: Value) -> Teams {
    let teams = Teams::on(flavor, Arc::new(MemoryStore::new())).await;
    let set = teams.set_role("b", claims).await;
    assert_eq!(set.status, 200, "{set:?}");
    teams
}

/// Routes that the team `a` may not write, and routes that it may write.
async fn check_routes(teams: &Teams, refused: &[Value], allowed: &[Value]) {
    const REQUEST: &str = "POST /services/a/routes?dry_run=1";
    for route in refused {
        teams.check(&teams.a, REQUEST, route.clone(), 403, OF_B).await;
        teams
            .check(&teams.guarded.local, REQUEST, route.clone(), 201, "")
            .await;
    }
    for route in allowed {
        teams.check(&teams.a, REQUEST, route.clone(), 201, "").await;
    }
}

#[tokio::test]
async fn no_route_of_another_role_can_match_an_owned_host() {
    let hosts = |host: &str| json!({ "hosts": ["a.test", host] });
    let refused = [
        json!({ "hosts": ["b.test"], "paths": ["/api/longer"] }),
        hosts("B.Test"),
        hosts("b.test."),
        hosts("b.test:8000"),
        hosts("*.test"),
        hosts("b.*"),
        hosts("b.test.*"),
        hosts("*.test:8000"),
        hosts("x.y.shop.example"),
        hosts("*.x.shop.example"),
        hosts("www.*"),
        json!({ "paths": ["/a"] }),
        json!({ "paths": ["~/a"], "regex_priority": 4096 }),
        json!({ "methods": ["GET"] }),
        json!({ "headers": { "x": ["1"] } }),
        json!({ "protocols": ["https"], "snis": ["*"] }),
        json!({ "protocols": ["https"], "snis": ["a.test"] }),
        json!({ "protocols": ["https"], "hosts": ["a.test"], "snis": ["b.test"] }),
        json!({ "protocols": ["grpc"], "paths": ["/a.Service"] }),
    ];
    let allowed = [
        hosts("ab.test"),
        hosts("*.b.test"),
        hosts("shop.example"),
        hosts("b.test.org"),
    ];
    for flavor in Flavor::ALL {
        let teams = claimed(flavor, json!({ "hosts": ["B.test.", "*.shop.example"] })).await;
        check_routes(&teams, &refused, &allowed).await;
        teams
            .check(&teams.b, "POST /services/b/routes", hosts("b.test"), 201, "")
            .await;
        let any_host = json!({ "paths": ["/a"] });
        teams
            .check(
                &teams.a,
                "POST /services/a/routes",
                any_host,
                403,
                "name its own hosts",
            )
            .await;
    }
}

#[tokio::test]
async fn no_route_of_another_role_can_match_an_owned_path() {
    let teams = claimed(Flavor::default(), json!({ "paths": ["/%73hop", "api.test/b/"] })).await;
    let paths = |path: &str| json!({ "paths": ["/a", path] });
    let on = |host: &str, path: &str| json!({ "hosts": [host], "paths": [path] });
    let refused = [
        paths("/shop"),
        paths("/shop/cart"),
        paths("/sh"),
        paths("/"),
        paths("/b/x"),
        paths("~/shop/\\d+"),
        paths("~/%73hop"),
        paths("~/[s]hop"),
        paths("~/(?i)SHOP"),
        paths("~/a|/shop"),
        paths("~/.*/cart"),
        json!({ "hosts": ["a.test"] }),
        on("a.test", "/shop"),
        on("api.test", "/b"),
        on("*.test", "/b/x"),
    ];
    let allowed = [
        paths("/ship"),
        paths("~/a/\\d+"),
        on("a.test", "/b/x"),
        on("api.test", "/bb"),
    ];
    check_routes(&teams, &refused, &allowed).await;
    // All paths of a host are its owner's.
    assert_eq!(
        teams.set_role("a", json!({ "hosts": ["a.test"] })).await.status,
        200
    );
    check_routes(&teams, &[paths("/shop")], &[json!({ "hosts": ["a.test"] })]).await;
    teams
        .check(
            &teams.b,
            "POST /services/b/routes",
            on("a.test", "/shop"),
            403,
            "the role 'a'",
        )
        .await;
}

#[tokio::test]
async fn an_expression_must_exclude_what_others_own() {
    let claims = json!({ "hosts": ["b.test"], "paths": ["api.test/b"] });
    let teams = claimed(Flavor::Expressions, claims).await;
    let route = |text: &str| json!({ "expression": text });
    let refused = [
        r#"http.host == "B.test""#,
        r#"lower(http.host) == "b.test.""#,
        r#"http.host =^ "test""#,
        r#"http.host contains "b""#,
        r#"http.host ~ "b""#,
        r#"http.host != "a.test""#,
        r#"!(http.host == "a.test")"#,
        r#"http.host == "a.test" || http.method == "GET""#,
        r#"tls.sni == "a.test""#,
        r#"http.path ^= "/a""#,
        r#"http.host == "api.test" && lower(http.path) ^= "/a""#,
        r#"http.host == "api.test" && http.path ~ "/a""#,
        r#"http.host == "api.test" && http.path == "/b/x""#,
    ];
    let allowed = [
        r#"http.host == "a.test" && !(http.method == "GET")"#,
        r#"http.host =^ ".test" && http.host == "a.test""#,
        r#"http.host == "api.test" && http.path == "/""#,
        r#"http.host == "api.test" && http.path ~ "^/a""#,
        r#"http.host == "api.test" && http.path.segments.0 == "a""#,
        r#"(http.host == "a.test" && http.path ^= "/b") || (http.host == "api.test" && http.path ^= "/a")"#,
    ];
    check_routes(&teams, &refused.map(route), &allowed.map(route)).await;
    let stream = |text: &str| json!({ "protocols": ["tcp", "tls"], "expression": text });
    let refused = [stream(r#"tls.sni == "b.test""#), stream("net.dst.port == 9000")];
    check_routes(&teams, &refused, &[stream(r#"tls.sni == "a.test""#)]).await;
}

#[tokio::test]
async fn no_stream_route_or_certificate_of_another_role_gets_an_owned_host() {
    let teams = claimed(
        Flavor::default(),
        json!({ "hosts": ["b.test"], "paths": ["/shop"] }),
    )
    .await;
    let named = |protocol: &str, sni: &str| json!({ "protocols": [protocol], "snis": [sni] });
    let port = |protocol: &str| json!({ "protocols": [protocol], "destinations": [{ "port": 9000 }] });
    let mut both_ends = port("tcp");
    both_ends["sources"] = json!([{ "ip": "0.0.0.0/0" }]);
    let refused = [
        named("tls", "b.test"),
        named("tls_passthrough", "*"),
        port("tls"),
        both_ends,
    ];
    check_routes(
        &teams,
        &refused,
        &[named("tls", "a.test"), port("tcp"), port("udp")],
    )
    .await;

    let own = teams
        .check(
            &teams.a,
            "POST /certificates",
            certificate("a", &["a.test"]),
            201,
            "",
        )
        .await;
    let path = format!("/certificates/{}", own["id"].as_str().unwrap());
    for name in ["b.test", "B.TEST", "b.test.", "*.test", "b.*", "*"] {
        for (request, body) in [
            ("POST /certificates".to_owned(), certificate("a", &[name])),
            (format!("PATCH {path}"), json!({ "snis": ["a.test", name] })),
            (format!("POST {path}/snis"), json!({ "name": name })),
            ("PATCH /snis/a.test".to_owned(), json!({ "name": name })),
        ] {
            teams.check(&teams.a, &request, body, 403, OF_B).await;
        }
    }
    teams
        .check(
            &teams.b,
            "POST /certificates",
            certificate("b", &["b.test"]),
            201,
            "",
        )
        .await;
}

#[tokio::test]
async fn an_owned_upstream_is_written_and_used_by_its_role_only() {
    let claims = json!({ "upstreams": ["b-pool", "*.b.internal"], "hosts": ["b.test"] });
    let teams = claimed(Flavor::default(), claims).await;
    // Both teams see it.
    let shared = json!({ "name": "b-pool", "tags": ["a", "b"] });
    teams.check(&teams.b, "POST /upstreams", shared, 201, "").await;
    let target = json!({ "target": "127.0.0.1:1" });
    teams
        .check(&teams.b, "POST /upstreams/b-pool/targets", target, 201, "")
        .await;
    let upstream = |name: &str| json!({ "name": name, "tags": ["a"] });
    teams
        .check(&teams.a, "POST /upstreams", upstream("a-pool"), 201, "")
        .await;
    for (request, body) in [
        ("POST /upstreams", upstream("db.b.internal")),
        ("POST /upstreams", upstream("B-POOL")),
        ("POST /upstreams", upstream("b.test")),
        ("PATCH /upstreams/a-pool", json!({ "name": "db.b.internal" })),
        ("PATCH /upstreams/b-pool", json!({ "name": "free" })),
        ("DELETE /upstreams/b-pool", Value::Null),
        (
            "POST /upstreams/b-pool/targets",
            json!({ "target": "127.0.0.1:2" }),
        ),
        (
            "PATCH /upstreams/b-pool/targets/127.0.0.1:1",
            json!({ "weight": 0 }),
        ),
        ("DELETE /upstreams/b-pool/targets/127.0.0.1:1", Value::Null),
        ("PATCH /services/a", json!({ "url": "http://b-pool/x" })),
        (
            "POST /services",
            json!({ "host": "db.b.internal", "tags": ["a"] }),
        ),
    ] {
        teams.check(&teams.a, request, body, 403, OF_B).await;
    }
    // Everybody may call a public host.
    teams
        .check(
            &teams.a,
            "PATCH /services/a",
            json!({ "host": "b.test" }),
            200,
            "",
        )
        .await;
    teams
        .check(
            &teams.b,
            "PATCH /services/b",
            json!({ "host": "b-pool" }),
            200,
            "",
        )
        .await;
}

#[tokio::test]
async fn every_way_to_write_respects_what_roles_own() {
    let teams = claimed(Flavor::default(), json!({ "hosts": ["b.test"] })).await;
    let own = json!({ "name": "r", "hosts": ["a.test"] });
    let mut stored = teams
        .check(&teams.a, "POST /services/a/routes", own, 201, "")
        .await;
    let route = json!({ "hosts": ["b.test"], "tags": ["a", "b"] });
    for (request, body) in [
        ("POST /routes", route.clone()),
        ("PUT /routes/new", route.clone()),
        ("PUT /services/a/routes/r", route.clone()),
        ("PATCH /routes/r", route.clone()),
        ("PATCH /routes/r", json!({ "hosts": null, "paths": ["/"] })),
        ("POST /troop/batch", batch("POST", "/routes", route.clone())),
        ("POST /config", document(json!({ "routes": [route] }))),
        ("POST /config?dry_run=1", document(json!({ "routes": [route] }))),
    ] {
        teams.check(&teams.a, request, body, 403, OF_B).await;
    }
    stored["hosts"] = json!(["b.test"]);
    let applied = teams
        .apply(&teams.a, "routes", &stored["id"], stored.clone())
        .await;
    assert!(
        applied.status == 403 && applied.text.contains(OF_B),
        "{applied:?}"
    );
}

#[tokio::test]
async fn a_role_for_all_entities_uses_an_owned_host_in_the_part_of_its_owner_only() {
    let teams = claimed(Flavor::default(), json!({ "hosts": ["b.test"] })).await;
    let token = teams
        .guarded
        .token_of(json!({ "write": true, "all": true }))
        .await;
    let route = json!({ "hosts": ["b.test"] });
    teams
        .check(&token, "POST /services/a/routes", route.clone(), 403, OF_B)
        .await;
    teams
        .check(&token, "POST /services/b/routes", route.clone(), 201, "")
        .await;
    for (tag, status) in [("a", 403), ("b", 201)] {
        let service = json!({ "name": "new", "host": "h", "tags": [tag], "routes": [route] });
        let whole = json!({ "_format_version": "3.0", "services": [service] });
        teams.check(&token, "POST /config", whole, status, "").await;
    }
}

#[tokio::test]
async fn a_second_role_of_a_team_acts_for_the_owner() {
    let teams = claimed(Flavor::default(), json!({ "hosts": ["b.test"] })).await;
    let token = teams
        .guarded
        .token_of(json!({ "write": true, "tags": ["a", "b"] }))
        .await;
    let route = json!({ "name": "r", "hosts": ["b.test"] });
    teams
        .check(&token, "POST /services/a/routes", route.clone(), 403, OF_B)
        .await;
    teams
        .check(&token, "POST /services/b/routes", route, 201, "")
        .await;
    let moved = json!({ "service": { "name": "a" } });
    teams.check(&token, "PATCH /routes/r", moved, 403, OF_B).await;
}

#[tokio::test]
async fn a_role_cannot_name_the_budget_or_the_counters_of_another() {
    let teams = Teams::new().await;
    let budget =
        |name: &str| json!({"name": "ai-budget", "config": {"budgets": [{"name": name, "limit": 9}]}});
    let limit = |name: &str| {
        let config = json!({"limit": [9], "window_size": [60], "namespace": name});
        json!({"name": "rate-limiting-advanced", "config": config})
    };
    let (on_a, on_b) = ("POST /services/a/plugins", "POST /services/b/plugins");
    let route = json!({"name": "r", "paths": ["/r"]});
    teams
        .check(&teams.a, "POST /services/a/routes", route, 201, "")
        .await;
    // That of a global instance without a namespace.
    teams
        .check(&teams.b, on_b, limit("///"), 403, "outside the role")
        .await;
    for (daily, other) in [(budget("daily"), budget("b")), (limit("daily"), limit("b"))] {
        teams.check(&teams.a, on_a, daily.clone(), 201, "").await;
        teams
            .check(&teams.b, on_b, daily.clone(), 403, "share 'daily'")
            .await;
        teams
            .check(&teams.a, "POST /routes/r/plugins", daily, 201, "")
            .await;
        teams.check(&teams.b, on_b, other, 201, "").await;
    }
}
