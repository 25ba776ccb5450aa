//! A header filter that fails does not let the response pass.

use super::{add_plugin, wait_logged};
use serde_json::json;
use troop_tests::{http_server::HttpServer, node::Node, wire::Request};

#[test]
fn a_filter_that_fails_gives_an_error_that_is_not_cached() {
    let headers = || {
        vec![
            ("Content-Type", "text/plain".to_owned()),
            ("X-Internal", "s3cret".to_owned()),
        ]
    };
    let service = HttpServer::start(move |_| (200, headers(), "s3cret".to_owned()));
    let node = Node::single(&[]);
    node.admin().publish("x", service.address(), "/x");
    add_plugin(&node, "x", "proxy-cache", json!({"strategy": "memory"}));
    let script = "if kong.request.get_header('x-fail') then error('by intent') end";
    add_plugin(&node, "x", "post-function", json!({"header_filter": [script]}));
    let failed = node
        .proxy(&Request::get("/x").header("X-Fail", "1"))
        .expecting(500);
    assert_eq!(failed.header("X-Internal"), None);
    assert!(!failed.text().contains("s3cret"), "{failed:?}");
    wait_logged(&node, "by intent");
    assert_eq!(node.fetch("/x").expecting(200).text(), "s3cret");
}
