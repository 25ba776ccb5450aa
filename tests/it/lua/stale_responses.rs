//! The phase `response` beside `proxy-cache`.

use super::{EMPTY_SCHEMA, add_plugin, write_files};
use serde_json::json;
use tempfile::TempDir;
use troop_tests::{
    http_server::HttpServer,
    node::Node,
    wire::{Request, send},
};

const STAMP: &str = "return { PRIORITY = 1, VERSION = '1.0.0', response = function()
  kong.response.set_header('X-Stamp', (kong.response.get_header('X-Stamp') or '') .. '!')
end }";

#[test]
fn a_response_that_stands_in_for_a_failure_is_changed_once() {
    let root = TempDir::new().unwrap();
    let files = [("handler.lua", STAMP), ("schema.lua", EMPTY_SCHEMA)];
    write_files(&root.path().join("kong/plugins/stamp"), &files);
    let node = Node::single(&[
        ("plugins", "bundled,stamp"),
        ("lua_package_path", &root.path().to_string_lossy()),
    ]);
    let service = HttpServer::start(|request| {
        let status: u16 = request.header("X-Fail").map_or(200, |_| 503);
        let headers = vec![
            ("Content-Type", "text/plain".to_owned()),
            ("Cache-Control", "max-age=0, stale-if-error=3600".to_owned()),
            ("ETag", "\"a\"".to_owned()),
        ];
        (status, headers, "page".to_owned())
    });
    let (admin, url) = (node.admin(), format!("http://{}", service.address()));
    admin
        .post("/services", &json!({"name": "a", "url": url}))
        .expecting(201);
    admin
        .post("/services/a/routes", &json!({"name": "a", "paths": ["/"]}))
        .expecting(201);
    add_plugin(&node, "a", "stamp", json!({}));
    add_plugin(
        &node,
        "a",
        "proxy-cache",
        json!({"strategy": "memory", "cache_control": true}),
    );
    for request in [Request::get("/"), Request::get("/").header("X-Fail", "1")] {
        let response = send(node.addresses().proxy, &request).unwrap().expecting(200);
        assert_eq!(response.header("X-Stamp"), Some("!"));
    }
    assert_eq!(service.requests().len(), 2);
}
