//! Filters of response bodies lose no bytes, and one that fails leaves no response that looks complete.

use super::{add_plugin, wait_logged};
use serde_json::json;
use troop_tests::{curl::curl, http_server::HttpServer, node::Node};

/// The usual way to read a whole body in nginx.
const HOLD: &str = "
    if ngx.arg[2] then
      ngx.arg[1] = (ngx.ctx.held or ''):upper()
    else
      ngx.ctx.held = (ngx.ctx.held or '') .. ngx.arg[1]
      ngx.arg[1] = nil
    end";

const VERSIONS: [&str; 3] = ["--http1.0", "--http1.1", "--http2-prior-knowledge"];

/// A node with a route for each name, to a service that responds with this body.
fn node_with(routes: &[&str], content_type: &'static str, body: String) -> Node {
    let service =
        HttpServer::start(move |_| (200, vec![("Content-Type", content_type.to_owned())], body.clone()));
    let mut node = Node::new("alone", &[]);
    node.set("proxy_listen", &format!("{} http2", node.addresses().proxy));
    node.start();
    node.wait_healthy();
    for route in routes {
        node.admin()
            .publish(route, service.address(), &format!("/{route}"));
    }
    node
}

fn fetch(node: &Node, version: &str, route: &str) -> Result<String, String> {
    curl(&[version, &format!("http://{}/{route}", node.addresses().proxy)])
}

#[test]
fn a_filter_that_holds_chunks_sends_all_of_them() {
    let routes = [
        "plain",
        "buffered",
        "cached",
        "terminated",
        "exited",
        "replaced",
        "chained",
    ];
    let node = node_with(&routes, "text/plain", "hello".to_owned());
    let exit = "kong.response.exit(200, 'hello')";
    for route in routes {
        let mut config = json!({"body_filter": [HOLD]});
        match route {
            "buffered" => config["access"] = json!(["kong.service.request.enable_buffering()"]),
            "exited" => config["access"] = json!([exit]),
            "replaced" => config["header_filter"] = json!([exit]),
            "cached" => add_plugin(&node, route, "proxy-cache", json!({"strategy": "memory"})),
            "terminated" => add_plugin(&node, route, "request-termination", json!({"body": "hello"})),
            "chained" => {
                let whole = "local body = kong.response.get_raw_body() \
                    if body then kong.response.set_raw_body(body:lower()) end";
                add_plugin(&node, route, "pre-function", config);
                config = json!({"body_filter": [whole]});
            }
            _ => {}
        }
        add_plugin(&node, route, "post-function", config);
        let expected = if route == "chained" { "hello" } else { "HELLO" };
        for version in VERSIONS {
            assert_eq!(
                fetch(&node, version, route).as_deref(),
                Ok(expected),
                "{route} {version}"
            );
        }
    }
    assert_eq!(node.fetch("/cached").required_header("X-Cache-Status"), "Hit");
}

#[track_caller]
fn check_aborted(node: &Node, route: &str, reason: &str) {
    for version in VERSIONS {
        let length = fetch(node, version, route).map(|body| body.len());
        assert!(length.is_err(), "{route} {version}: complete, {length:?}");
    }
    wait_logged(node, reason);
}

#[test]
fn a_filter_that_fails_aborts_the_response() {
    let node = node_with(&["first", "last", "cached"], "text/plain", "hello".to_owned());
    let at_the_end = "if ngx.arg[2] then error('at the end') end";
    add_plugin(&node, "cached", "proxy-cache", json!({"strategy": "memory"}));
    for (route, script, reason) in [
        ("first", "error('at once')", "at once"),
        ("last", at_the_end, "at the end"),
        ("cached", at_the_end, "at the end"),
    ] {
        add_plugin(&node, route, "pre-function", json!({"body_filter": [script]}));
        check_aborted(&node, route, reason);
    }
}

#[test]
fn a_body_too_large_to_be_masked_is_not_sent() {
    let body = format!(r#"{{"secret":1,"text":"{}"}}"#, "x".repeat(33 << 20));
    let node = node_with(&["script", "transformer"], "application/json", body);
    let mask = "if kong.response.get_raw_body() then kong.response.set_raw_body('{}') end";
    add_plugin(&node, "script", "post-function", json!({"body_filter": [mask]}));
    check_aborted(&node, "script", "the response body is larger than");
    add_plugin(
        &node,
        "transformer",
        "response-transformer",
        json!({"remove": {"json": ["secret"]}}),
    );
    check_aborted(&node, "transformer", "members cannot be removed");
}
