//! Plugins in TCP sessions.

use super::{EMPTY_SCHEMA, wait_logged, write_files};
use serde_json::json;
use tempfile::TempDir;
use troop_tests::{
    node::Node,
    origin::Origin,
    ports,
    wire::{Request, send},
};

/// The name of the route says what it does.
const GUARD: &str = r"return { PRIORITY = 1, VERSION = '1.0.0',
  preread = function()
    local name = kong.router.get_route().name
    kong.ctx.plugin.seen = name .. ' ' .. ngx.config.subsystem .. ' ' .. kong.client.get_ip()
    if name == 'answer' then kong.response.exit(200, 'HTTP/1.1 201 Created\r\nContent-Length: 0\r\n\r\n') end
    if name == 'deny' then pcall(ngx.exit, 403) end
    if name == 'wait' then pcall(ngx.sleep, 3600) end
    if name == 'ask' then return ngx.var.ssl_client_s_dn end
  end,
  log = function() kong.log.warn(kong.ctx.plugin.seen, ' ', kong.log.serialize().session.status) end }";

const HIDDEN: &str = "return { PRIORITY = 2, VERSION = '1.0.0',
  preread = ngx.config.subsystem == 'stream' and function() ngx.exit(403) end or nil }";

const HARMLESS: &str = "return { PRIORITY = 3, VERSION = '1.0.0',
  log = ngx.config.subsystem == 'http' and function() end or nil }";

#[test]
fn a_session_passes_only_if_preread_has_run_to_its_end() {
    let (root, origin, address) = (TempDir::new().unwrap(), Origin::start("origin"), ports::free());
    for (name, handler) in [("guard", GUARD), ("hidden", HIDDEN), ("harmless", HARMLESS)] {
        write_files(
            &root.path().join("kong/plugins").join(name),
            &[("handler.lua", handler), ("schema.lua", EMPTY_SCHEMA)],
        );
    }
    let node = Node::single(&[
        ("plugins", "guard,hidden,harmless"),
        ("lua_package_path", &root.path().to_string_lossy()),
        ("stream_listen", &address.to_string()),
    ]);
    let admin = node.admin();
    let service = json!({"name": "a", "url": format!("tcp://{}", origin.address())});
    admin.post("/services", &service).expecting(201);
    let route = json!({"protocols": ["tcp"], "destinations": [{"port": address.port()}]});
    let route = admin.post("/services/a/routes", &route).expecting(201).json();
    let path = format!("/routes/{}", route["id"].as_str().unwrap());
    let enable = |name: &str| {
        admin
            .post("/plugins", &json!({"name": name, "protocols": ["tcp"]}))
            .expecting(201);
    };
    let status = || {
        send(address, &Request::get("/"))
            .map(|response| response.status)
            .ok()
    };
    enable("guard");
    enable("harmless");
    for (name, expected, logged) in [
        ("answer", Some(201), 200),
        ("deny", None, 403),
        ("wait", None, 500),
        ("ask", None, 500),
        ("pass", Some(200), 200),
    ] {
        admin.patch(&path, &json!({"name": name})).expecting(200);
        assert_eq!(status(), expected, "{name}");
        wait_logged(&node, &format!("{name} stream 127.0.0.1 {logged}"));
    }
    enable("hidden");
    assert_eq!(status(), None);
    wait_logged(&node, "plugin hidden cannot run its phase preread");
    assert_eq!(origin.hits(), 1);
}
