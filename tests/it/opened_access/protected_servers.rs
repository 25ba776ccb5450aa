//! What previews and `troop access` say about servers that routes share, and about plugins that respond by themselves.

use super::{
    examples::{STRICT, check, node_with, run},
    saved,
};
use serde_json::{Value, json};
use troop_tests::{
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
};

/// Checks the answer about access, the verdict and the exit code of `--fail-on-impact`. Returns the preview.
#[track_caller]
fn check_preview(node: &Node, line: &str, access: &str, verdict: &str) -> Value {
    let preview = run(node, &format!("{line} --dry-run --output json")).expecting(0);
    let impact = preview.json()["impact"].clone();
    assert_eq!(
        [&impact["access"], &impact["verdict"]],
        [access, verdict],
        "{line}: {impact:#}"
    );
    let code = if verdict == "harmful" { 8 } else { 0 };
    run(node, &format!("{line} --dry-run --fail-on-impact")).expecting(code);
    impact
}

#[track_caller]
fn check_open(node: &Node, line: &str, protection: &str) {
    let impact = check_preview(node, line, "open", "harmful");
    assert!(
        impact["findings"].to_string().contains(protection),
        "{line}: {impact:#}"
    );
}

/// Sends requests until previews are based on some of them.
fn send_traffic(node: &Node, path: &str) {
    eventually(DEADLINE, "the sample has a request", || {
        node.fetch(path).expecting(200);
        let preview = node.admin().post(
            "/services?dry_run=1&impact=1",
            &json!({"url": "http://echo.troop.internal"}),
        );
        let sample = preview.expecting(200).json()["impact"]["sample"].clone();
        (sample["requests"].as_u64() > Some(0))
            .then_some(())
            .ok_or(sample)
    });
}

/// Returns the route's row in the table of `troop access`.
fn access_of(node: &Node, route: &str) -> Value {
    let table = run(node, "access --output json").expecting(0).json();
    let mut rows = table["data"].as_array().expect("rows").iter();
    rows.find(|row| row["route"]["name"] == route)
        .expect("a row")
        .clone()
}

/// Starts a node whose route `office` responds with 403, except to the address that the test's requests come from.
fn node_with_an_exception() -> Node {
    let node = node_with(&[
        "route add office --path /office",
        "plugin enable request-termination --route office status_code=403 except_addresses=127.0.0.1",
    ]);
    send_traffic(&node, "/office");
    node
}

#[test]
fn a_403_with_excepted_addresses_is_opened_by_removing_it_or_by_excepting_everybody() {
    let node = node_with_an_exception();
    for line in [
        "plugin remove request-termination --route office",
        "plugin disable request-termination --route office",
        "plugin set request-termination --route office except_addresses=0.0.0.0/0",
        "plugin set request-termination --route office except_addresses+=0.0.0.0/0",
    ] {
        check_open(&node, line, "request-termination");
    }
    let one_more = "plugin set request-termination --route office except_addresses+=192.0.2.1";
    check_preview(&node, one_more, "wider", "harmless");
}

#[test]
fn the_audience_of_a_403_with_excepted_addresses_is_restricted() {
    let row = access_of(&node_with_an_exception(), "office");
    assert_eq!(row["audience"], "restricted", "{row:#}");
    assert!(row.to_string().contains("request-termination"), "{row:#}");
}

#[test]
fn a_public_service_that_gets_the_port_of_a_protected_service_is_open() {
    let (public, private) = (Origin::start("public"), Origin::start("private"));
    let node = node_with(&[
        &format!("route add blog --path /blog --url http://{}", public.address()),
        &format!(
            "route add billing --path /billing --url http://{}",
            private.address()
        ),
        "plugin enable key-auth --service billing",
    ]);
    send_traffic(&node, "/blog");
    let port = private.address().port();
    check_open(&node, &format!("service set blog port={port}"), "key-auth");
    check_open(
        &node,
        &format!("service set blog host=localhost port={port}"),
        "key-auth",
    );
}

#[test]
fn a_public_service_that_gets_a_target_of_a_protected_service_is_open() {
    let servers = ["a", "b", "c", "d"].map(Origin::start);
    let [a, b, c, d] = servers.each_ref().map(Origin::address);
    let node = node_with(&[
        &format!("route add blog --path /blog --url http://{a} --url http://{b}"),
        &format!("route add billing --path /billing --url http://{c} --url http://{d}"),
        "plugin enable key-auth --route billing",
    ]);
    send_traffic(&node, "/blog");
    check_open(&node, &format!("target add blog {d}"), "key-auth");
}

/// Returns the path of a file whose service has a login on `/api`, a public `/health`, and further routes.
fn shop_file(node: &Node, further: &[Value]) -> String {
    let mut routes = vec![
        json!({"name": "api", "paths": ["/api"], "plugins": [{"name": "key-auth"}]}),
        json!({"name": "health", "paths": ["/health"], "strip_path": false}),
    ];
    routes.extend_from_slice(further);
    let service = json!({"name": "shop", "url": "http://echo.troop.internal", "routes": routes});
    let file = json!({"_format_version": "3.0", "services": [service]});
    saved(node, "shop.json", &file.to_string())
}

fn node_with_a_shop() -> Node {
    let node = Node::single(&[]);
    run(&node, &format!("config apply {}", shop_file(&node, &[]))).expecting(0);
    send_traffic(&node, "/health");
    node
}

#[test]
fn a_route_without_a_login_is_open_although_a_sibling_is_public() {
    let node = node_with_a_shop();
    let file = shop_file(&node, &[json!({"name": "v2", "paths": ["/v2"]})]);
    for line in [
        "route add v2 --service shop --path /v2".to_owned(),
        format!("config apply {file}"),
    ] {
        check_open(&node, &line, "key-auth");
        // The command says how to declare that the route is public on purpose.
        check(&node, &format!("{line} {STRICT}"), 8, "troop-public");
    }
}

#[test]
fn a_new_route_is_harmless_if_it_is_declared_public_or_has_the_login_of_its_siblings() {
    let node = node_with_a_shop();
    let public = json!({"name": "v2", "paths": ["/v2"], "strip_path": false, "tags": ["troop-public"]});
    let with_login = json!({"name": "v2", "paths": ["/v2"], "plugins": [{"name": "key-auth"}]});
    let preview = node
        .admin()
        .post("/services/shop/routes?dry_run=1&impact=1", &public);
    let impact = &preview.expecting(200).json()["impact"];
    assert_eq!(
        [&impact["access"], &impact["verdict"]],
        ["wider", "harmless"],
        "{impact:#}"
    );
    for route in [public, with_login] {
        let line = format!("config apply {}", shop_file(&node, &[route]));
        check_preview(&node, &line, "wider", "harmless");
    }
}

#[test]
fn the_tag_does_not_excuse_a_route_that_reaches_every_page_of_a_protected_route() {
    let node = node_with_a_shop();
    let line = "route add v2 --service shop --path /v2 tags=troop-public";
    check_open(&node, line, "key-auth");
    check(&node, &format!("{line} {STRICT}"), 8, "strip_path=false");
}

#[test]
fn a_global_exit_transformer_does_not_hide_who_can_reach_a_route() {
    let node = node_with_a_shop();
    let function = "return function(status, body, headers) return status, body, headers end";
    let plugin = json!({"name": "exit-transformer", "config": {"functions": [function]}});
    node.admin().post("/plugins", &plugin).expecting(201);
    let audiences = ["api", "health"].map(|route| access_of(&node, route)["audience"].clone());
    assert_eq!(audiences, ["authenticated", "everybody"]);
}

#[test]
fn the_audience_of_a_route_with_key_self_service_is_authenticated() {
    let node = node_with(&[
        "route add keys --path /keys",
        "plugin enable key-auth --route keys",
        "plugin enable key-self-service --route keys",
    ]);
    let row = access_of(&node, "keys");
    assert_eq!(row["audience"], "authenticated", "{row:#}");
}

#[test]
fn removing_a_route_lists_the_pages_to_which_its_header_then_reroutes_a_request() {
    let node = node_with(&[
        "upstream add blue",
        "target add blue 127.0.0.1:9001",
        "route add first --path / --url http://127.0.0.1:9002",
        "route add second --path /v1 --url http://127.0.0.1:9003",
    ]);
    let admin = node.admin();
    let condition = json!({"headers": {"X-Alt": ["1"]}});
    admin.patch("/routes/first", &condition).expecting(200);
    let rules = json!([{"condition": {"X-Alt": "1"}, "upstream_name": "blue"}]);
    let plugin = json!({"name": "route-by-header", "config": {"rules": rules}});
    admin.post("/routes/second/plugins", &plugin).expecting(201);
    let preview = run(&node, "route remove first --dry-run --output json").expecting(0);
    let impact = &preview.json()["impact"];
    assert_eq!(impact["access"], "wider", "{impact:#}");
    assert!(impact.to_string().contains("127.0.0.1:9001"), "{impact:#}");
}

#[test]
fn any_of_several_plugins_that_set_the_path_may_decide_the_page() {
    let node = node_with(&[
        "route add admin --path /admin --url http://127.0.0.1:9001/admin",
        "plugin enable key-auth --route admin",
        "route add health --path /health --url http://127.0.0.1:9001",
    ]);
    let with_path = |name, path| json!({"name": name, "config": {"replace": {"uri": path}}});
    let admin = node.admin();
    let first = with_path("request-transformer-advanced", "/health");
    let first = admin.post("/routes/health/plugins", &first).expecting(201).json();
    let canary = json!({"percentage": 50, "upstream_port": 9001, "upstream_uri": "/admin"});
    for later in [
        json!({"name": "canary", "config": canary}),
        with_path("request-transformer", "/admin"),
    ] {
        let preview = admin.post("/routes/health/plugins?dry_run=1&impact=1", &later);
        let impact = &preview.expecting(200).json()["impact"];
        assert_eq!(impact["access"], "open", "{impact:#}");
    }
    // The plugin with the protected path runs first, until an ordering makes it the last one.
    let overridden = with_path("request-transformer-advanced", "/admin");
    admin
        .post(
            "/routes/health/plugins",
            &with_path("request-transformer", "/health"),
        )
        .expecting(201);
    let path = format!("/plugins/{}", first["id"].as_str().unwrap());
    admin.patch(&path, &overridden).expecting(200);
    let ordering = json!({"ordering": {"after": {"access": ["request-transformer"]}}});
    let preview = admin.patch(&format!("{path}?dry_run=1&impact=1"), &ordering);
    let impact = &preview.expecting(200).json()["impact"];
    assert_eq!(impact["access"], "open", "{impact:#}");
}

#[test]
fn requests_that_fall_to_another_application_may_reach_its_protected_pages() {
    for (path, access) in [
        (json!({"prefix": "/"}), "open"),
        (json!({"regex": r"/v\d+/.*"}), "unknown"),
    ] {
        let node = node_with(&[
            "route add private --path /private --url http://127.0.0.1:9001/v1",
            "plugin enable key-auth --route private",
            "service add billing host=127.0.0.1 port=9002",
            "service add shop host=127.0.0.1 port=9001",
        ]);
        let admin = node.admin();
        let billing = json!({"name": "billing", "paths": ["/v1"]});
        admin.create("/services/billing/routes", &billing);
        admin.create("/routes/billing/plugins", &json!({"name": "key-auth"}));
        admin.create(
            "/services/shop/routes",
            &json!({"match": {"rules": [{"path": path}]}, "strip_path": false}),
        );
        let preview = admin.delete("/routes/billing?dry_run=1&impact=1");
        let impact = &preview.expecting(200).json()["impact"];
        assert_eq!(impact["access"], access, "{path}: {impact:#}");
    }
}

#[test]
fn a_route_that_gives_up_one_of_two_paths_to_a_page_may_open_it() {
    let node = node_with(&[
        "route add private --path /private --url http://127.0.0.1:9001",
        "plugin enable key-auth --route private",
        "service add shop host=127.0.0.1 port=9001",
        "service add blog host=127.0.0.1 port=9002",
    ]);
    let admin = node.admin();
    for (at, service) in [(1, "blog"), (2, "shop")] {
        let route = json!({"name": service, "paths": ["/api"], "created_at": 1_700_000_000 + at});
        admin.create(&format!("/services/{service}/routes"), &route);
    }
    let preview = admin.patch("/routes/blog?dry_run=1&impact=1", &json!({"paths": ["/api/"]}));
    let impact = &preview.expecting(200).json()["impact"];
    assert_eq!(impact["access"], "open", "{impact:#}");
}
