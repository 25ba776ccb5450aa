//! The router sees a request as plugins left it in `rewrite`.

use super::{Gateway, in_access};
use serde_json::{Value, json};
use troop_tests::{admin::merged, origin::echoed};

/// Runs the script in the client's header `Rewrite`. Responses name their route, as a late phase finds it.
fn gateway(flavor: &str, routes: &[Value]) -> Gateway {
    let gateway = Gateway::with(&[("router_flavor", flavor), ("untrusted_lua", "on")]);
    let service = gateway.create(
        "/services",
        &json!({"url": format!("http://{}", gateway.origin.address())}),
    );
    for route in routes {
        gateway.create(
            "/routes",
            &merged(json!({"service": {"id": service}}), route.clone()),
        );
    }
    let rewrite = "assert(loadstring(kong.request.get_header('rewrite') or ''))()";
    let name = "kong.response.set_header('Route', (kong.router.get_route() or {}).name or 'none')";
    let plugins = json!({"pre-function": {"rewrite": [rewrite]}, "post-function": {"header_filter": [name]}});
    gateway.plugins("/plugins", &plugins);
    gateway
}

#[track_caller]
fn check(gateway: &Gateway, target: &str, headers: &[(&str, &str)], script: &str, route: &str) {
    let response = gateway
        .get(target, &[headers, &[("Rewrite", script)]].concat())
        .expecting(200);
    assert_eq!(response.header("Route"), Some(route), "{script}");
}

#[track_caller]
fn check_headers_method_and_host(gateway: &Gateway) {
    let gold = [("X-Tier", "gold")];
    check(gateway, "/", &gold, "", "gold");
    check(
        gateway,
        "/",
        &gold,
        "kong.service.request.clear_header('X-Tier')",
        "other",
    );
    check(
        gateway,
        "/",
        &[("X_Tier", "gold")],
        "kong.service.request.clear_header('X-Tier')",
        "other",
    );
    check(
        gateway,
        "/",
        &gold,
        "ngx.req.set_header('X-Tier', 'tin')",
        "other",
    );
    check(
        gateway,
        "/",
        &[],
        "kong.service.request.set_header('X-Tier', 'gold')",
        "gold",
    );
    check(gateway, "/", &[], "kong.service.request.set_method('PUT')", "put");
    check(
        gateway,
        "/",
        &[],
        "kong.service.request.set_header('Host', 'B.test')",
        "host",
    );
    check(gateway, "/", &[], "ngx.req.set_header('Host', 'b.test')", "host");
    check(gateway, "/", &[], "ngx.var.upstream_host = 'b.test'", "other");
    check(
        gateway,
        "/",
        &[],
        "kong.service.request.set_path('/path')",
        "other",
    );
}

fn traditional() -> Vec<Value> {
    vec![
        json!({"name": "other", "paths": ["/"]}),
        json!({"name": "path", "paths": ["/path"]}),
        json!({"name": "gold", "paths": ["/"], "headers": {"x-tier": ["gold"]}}),
        json!({"name": "put", "paths": ["/"], "methods": ["PUT"]}),
        json!({"name": "host", "paths": ["/"], "hosts": ["b.test"]}),
    ]
}

#[test]
fn traditional_routes_match_changed_headers_method_and_host() {
    check_headers_method_and_host(&gateway("traditional_compatible", &traditional()));
}

#[test]
fn expressions_match_the_changed_query_too() {
    let route = |(name, priority, expression): (&str, u8, &str)| json!({"name": name, "priority": priority, "expression": expression});
    let routes = [
        ("other", 0, r#"http.path ^= "/""#),
        ("path", 1, r#"http.path ^= "/path""#),
        ("gold", 1, r#"http.headers.x_tier == "gold""#),
        ("put", 1, r#"http.method == "PUT""#),
        ("host", 1, r#"http.host == "b.test""#),
        ("query", 1, r#"http.queries.tier == "gold""#),
    ];
    let gateway = gateway("expressions", &routes.map(route));
    check_headers_method_and_host(&gateway);
    check(
        &gateway,
        "/",
        &[],
        "kong.service.request.set_query({tier = 'gold'})",
        "query",
    );
    check(
        &gateway,
        "/?tier=gold",
        &[],
        "kong.service.request.clear_query_arg('tier')",
        "other",
    );
}

#[test]
fn a_removed_identity_header_matches_in_no_spelling() {
    let gold = json!({"name": "gold", "paths": ["/"], "headers": {"x-consumer-groups": ["gold"]}});
    let gateway = gateway(
        "traditional_compatible",
        &[json!({"name": "other", "paths": ["/"]}), gold],
    );
    for name in ["X-Consumer-Groups", "X_Consumer_Groups"] {
        check(
            &gateway,
            "/",
            &[(name, "gold")],
            "kong.service.request.clear_header('X-Consumer-Groups')",
            "other",
        );
    }
}

#[test]
fn a_changed_host_is_the_requested_one() {
    let gateway = gateway("traditional_compatible", &traditional());
    let set = |host: &str| {
        gateway.get(
            "/",
            &[("Rewrite", &format!("ngx.req.set_header('Host', '{host}')"))],
        )
    };
    let document = set("b.test:81").expecting(200).json();
    assert_eq!(echoed(&document, "X-Forwarded-Host"), ["b.test"]);
    assert_eq!(echoed(&document, "Host"), [gateway.origin.address().to_string()]);
    set("b.test/x").expecting(400);
}

#[test]
fn changes_in_access_choose_no_other_route() {
    let gateway = gateway("traditional_compatible", &traditional());
    gateway.plugins("/routes/gold/plugins", &json!({
        "pre-function": in_access("kong.service.request.clear_header('X-Tier')"),
        "post-function": {"header_filter": ["kong.response.set_header('Route', kong.request.get_forwarded_prefix() or 'none')"]},
    }));
    gateway
        .node
        .admin()
        .patch("/routes/gold?wait=all", &json!({"paths": ["/gold"]}))
        .expecting(200);
    check(
        &gateway,
        "/gold",
        &[],
        "ngx.req.set_header('X-Tier', 'gold')",
        "/gold",
    );
}

#[test]
fn a_scheme_that_a_script_reports_for_a_trusted_proxy_counts() {
    let gateway = Gateway::with(&[("trusted_ips", "127.0.0.1")]);
    gateway.route("a", &json!({}));
    gateway
        .node
        .admin()
        .patch("/routes/a?wait=all", &json!({"protocols": ["https"]}))
        .expecting(200);
    gateway.get("/a", &[]).expecting(426);
    let script = "ngx.req.set_header('X-Forwarded-Proto', 'https')";
    gateway.plugins("/plugins", &json!({"pre-function": {"rewrite": [script]}}));
    gateway.get("/a", &[]).expecting(200);
}
