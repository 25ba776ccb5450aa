//! Which responses `exit-transformer` changes, and what its functions can do with them.

use crate::one_route::{add_consumer, add_plugin, add_route_with, assert_refused, node_with, wait_logged};
use serde_json::{Value, json};
use troop_tests::{curl::curl, node::Node, origin::Origin, ports, wire::Request};

const PLUGIN: &str = "exit-transformer";

const WRAP: &str = "return status, { code = status, text = body and body.message }, headers";

/// A configuration with functions that have these bodies.
fn functions(bodies: &[&str]) -> Value {
    let script = |body: &&str| format!("return function(status, body, headers) {body} end");
    json!({ "functions": bodies.iter().map(script).collect::<Vec<_>>() })
}

/// Adds the route `name`, on which `key-auth` refuses requests without a key.
fn add_guarded(node: &Node, origin: &Origin, name: &str, config: Value) {
    add_route_with(node, name, origin.address(), PLUGIN, config);
    node.admin()
        .post(&format!("/routes/{name}/plugins"), &json!({"name": "key-auth"}))
        .expecting(201);
}

#[test]
fn functions_change_status_body_and_headers_in_turn() {
    let (origin, node) = (Origin::start("origin"), Node::single(&[]));
    let second = "body.path, body.challenge = kong.request.get_path(), headers['WWW-Authenticate']
        body.route, body.list = kong.router.get_route().paths[1], { 1, 2 }
        headers['WWW-Authenticate'], headers['X-Many'], headers['Content-Length'] = nil, { 'a', 2 }, 1
        return 418, body, headers";
    add_guarded(&node, &origin, "both", functions(&[WRAP, second]));
    let response = node.fetch("/both/x").expecting(418);
    assert_eq!(
        response.json(),
        json!({"code": 401, "text": "No API key found in request", "path": "/both/x", "route": "/both",
            "challenge": "Key", "list": [1, 2]})
    );
    assert_eq!(response.header("WWW-Authenticate"), None);
    let many = response
        .headers
        .iter()
        .filter(|(name, _)| name.eq_ignore_ascii_case("x-many"));
    assert_eq!(
        many.map(|(_, value)| value.as_str()).collect::<Vec<_>>(),
        ["a", "2"]
    );

    for (name, function, status, content_type, body) in [
        ("text", "return status, 'no', headers", 401, None, "no"),
        (
            "typed",
            "return 403, '<p>no', { ['Content-Type'] = 'text/x-a' }",
            403,
            Some("text/x-a"),
            "<p>no",
        ),
        ("empty", "return 403", 403, None, ""),
        (
            "bodiless",
            "return 204, body, headers",
            204,
            Some("application/json; charset=utf-8"),
            "",
        ),
        (
            "exit",
            "return kong.response.exit(409, { a = 1 })",
            409,
            Some("application/json; charset=utf-8"),
            r#"{"a":1}"#,
        ),
    ] {
        add_guarded(&node, &origin, name, functions(&[function]));
        let response = node.fetch(&format!("/{name}")).expecting(status);
        assert_eq!(
            (response.header("Content-Type"), &*response.text()),
            (content_type, body),
            "{name}"
        );
    }

    add_guarded(&node, &origin, "same", functions(&["return 403, body, headers"]));
    let page = node
        .proxy(&Request::get("/same").header("Accept", "text/html"))
        .expecting(403);
    assert!(page.text().contains("<p>No API key found in request"), "{page:?}");
    assert_eq!(page.header("WWW-Authenticate"), Some("Key"));
    assert_eq!(origin.hits(), 0);
}

#[test]
fn responses_of_services_stay_and_those_without_a_route_need_their_fields() {
    let origin = Origin::start("origin");
    let node = Node::single(&[]);
    let admin = node.admin();
    let global = admin.post("/plugins", &json!({"name": PLUGIN, "config": functions(&[WRAP])}));
    let global = format!(
        "/plugins/{}",
        global.expecting(201).json()["id"].as_str().expect("an id")
    );
    let cache = json!({"strategy": "memory", "response_code": [404], "content_type": ["application/json"]});
    add_route_with(&node, "cached", origin.address(), "proxy-cache", cache);
    add_route_with(
        &node,
        "ended",
        origin.address(),
        "request-termination",
        json!({"status_code": 400, "message": "no"}),
    );
    add_route_with(
        &node,
        "broken",
        origin.address(),
        "pre-function",
        json!({"access": ["error('secret')"]}),
    );
    admin.publish("down", ports::free(), "/down");

    for cache_status in ["Miss", "Hit"] {
        let response = node.proxy(&Request::get("/cached").header("X-Response-Status", "404"));
        assert_eq!(response.header("X-Cache-Status"), Some(cache_status));
        assert_eq!(response.expecting(404).json()["origin"], "origin");
    }
    assert_eq!(node.fetch("/ended").json(), json!({"code": 400, "text": "no"}));
    assert_eq!(
        node.fetch("/broken").json(),
        json!({"code": 500, "text": "An unexpected error occurred"})
    );
    assert_eq!(node.fetch("/down").expecting(502).json()["code"], 502);

    for (unknown, unexpected) in [(false, false), (false, true), (true, false), (true, true)] {
        let config = json!({"handle_unknown": unknown, "handle_unexpected": unexpected});
        admin.patch(&global, &json!({ "config": config })).expecting(200);
        let is_changed =
            |target: &str, status| node.fetch(target).expecting(status).text().contains("\"code\"");
        assert_eq!(is_changed("/nowhere", 404), unknown);
        assert_eq!(is_changed("/../x", 400), unknown && unexpected);
    }
}

#[test]
fn the_instance_of_a_consumer_comes_before_that_of_the_route() {
    let origin = Origin::start("origin");
    let node = node_with(&[], origin.address());
    add_consumer(&node, "key-auth", json!({"key": "k"}));
    add_plugin(&node, "key-auth", json!({}));
    add_plugin(&node, "request-termination", json!({}));
    add_plugin(&node, PLUGIN, functions(&["return status, 'route'"]));
    let own = functions(&["return status, kong.client.get_consumer().username"]);
    node.admin()
        .post("/consumers/ann/plugins", &json!({"name": PLUGIN, "config": own}))
        .expecting(201);
    assert_eq!(node.fetch("/").expecting(401).text(), "route");
    assert_eq!(node.fetch("/?apikey=k").expecting(503).text(), "ann");
}

#[test]
fn a_function_that_fails_or_leaves_the_sandbox_gives_a_500() {
    let (origin, node) = (Origin::start("origin"), Node::single(&[]));
    assert_refused(
        &node,
        PLUGIN,
        json!({"functions": ["return function("]}),
        "Error parsing function",
    );
    assert_refused(&node, PLUGIN, json!({}), "required field missing");
    for (name, config, logged) in [
        (
            "value",
            json!({"functions": ["return 1"]}),
            "script 1 must return a function",
        ),
        (
            "nothing",
            functions(&[WRAP, ""]),
            "function 2 must return a status",
        ),
        (
            "number",
            functions(&["return 200, 1"]),
            "must return nil, a string or a table",
        ),
        (
            "name",
            functions(&["return 200, 'a', { ['a b'] = 1 }"]),
            "invalid header name",
        ),
        ("files", functions(&["return 200, type(io.open)"]), "global 'io'"),
        (
            "modules",
            functions(&["return 200, type(require 'os')"]),
            "not allowed within sandbox",
        ),
    ] {
        add_guarded(&node, &origin, name, config);
        let response = node.fetch(&format!("/{name}")).expecting(500);
        assert_eq!(response.json()["message"], "An unexpected error occurred");
        wait_logged(&node, logged);
    }
}

#[test]
fn the_functions_obey_untrusted_lua() {
    let origin = Origin::start("origin");
    for (setting, status) in [("on", 202), ("off", 500)] {
        let node = Node::single(&[("untrusted_lua", setting)]);
        add_consumer(&node, "key-auth", json!({"key": "k"}));
        add_guarded(&node, &origin, "r", functions(&["return 202, type(io.open)"]));
        node.fetch("/r").expecting(status);
        node.fetch("/r?apikey=k").expecting(200);
    }
}

#[test]
fn a_grpc_client_gets_the_new_status_and_message() {
    let (origin, address) = (Origin::start("origin"), ports::free());
    let node = Node::single(&[("proxy_listen", &format!("{address} http2"))]);
    for (name, function, message) in [
        (
            "status",
            "return 403, body, { ['Content-Type'] = 'text/plain' }",
            "No API key found in request",
        ),
        ("message", "return 403, { message = 'no' }", "no"),
    ] {
        add_guarded(&node, &origin, name, functions(&[function]));
        let url = format!("http://{address}/{name}");
        let kind = "content-type: application/grpc";
        let head = curl(&[
            "--http2-prior-knowledge",
            "--include",
            "--request",
            "POST",
            "--header",
            kind,
            &url,
        ]);
        let head = head.expect("a response");
        for line in [kind, "grpc-status: 7", &format!("grpc-message: {message}")] {
            assert!(head.lines().any(|own| own == line), "{line}: {head}");
        }
    }
}
