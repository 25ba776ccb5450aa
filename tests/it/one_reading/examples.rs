//! Requests with two readings of their host, path, address, identity or origin.

use crate::one_route::{add_consumer, add_plugin, node_with};
use serde_json::{Value, json};
use std::net::SocketAddr;
use troop_tests::{
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::{Origin, echoed},
    ports,
    wire::{Request, send},
};

/// Adds a route that has `key-auth`, with a service of its own.
fn protect(node: &Node, name: &str, address: SocketAddr, matching: Value) {
    let admin = node.admin();
    admin.publish(name, address, "/");
    admin.patch(&format!("/routes/{name}"), &matching).expecting(200);
    admin
        .post(&format!("/routes/{name}/plugins"), &json!({"name": "key-auth"}))
        .expecting(201);
}

/// Adds a stream route from the node's listener `from` to the server `to`.
fn relay(node: &Node, from: SocketAddr, to: SocketAddr) {
    let admin = node.admin();
    admin
        .put("/services/tcp", &json!({"url": format!("tcp://{to}")}))
        .expecting(200);
    let route = json!({"protocols": ["tcp"], "destinations": [{"port": from.port()}]});
    admin.put("/services/tcp/routes/tcp", &route).expecting(200);
}

#[track_caller]
fn wait_for_error(node: &Node, text: &str) {
    eventually(DEADLINE, text, || {
        let report = node.admin().get("/troop/traffic/routes").text().to_string();
        if report.contains(text) {
            Ok(())
        } else {
            Err(report)
        }
    });
}

#[test]
fn every_spelling_of_a_protected_host_needs_its_key() {
    let origin = Origin::start("origin");
    let node = node_with(&[], origin.address());
    protect(
        &node,
        "admin",
        origin.address(),
        json!({"hosts": ["admin.shop.test", "[::1]"]}),
    );
    for (host, status) in [
        ("shop.test.", 200),
        ("admin.shop.test.", 401),
        ("ADMIN.shop.test.:80", 401),
        ("admin.shop.test:", 401),
        ("[::1]:80", 401),
        ("admin.shop.test..", 400),
        ("admin%2eshop.test", 400),
    ] {
        let response = node.proxy(&Request::get("/").header("Host", host));
        assert_eq!(response.status, status, "{host}");
    }
}

#[test]
fn an_ambiguous_path_is_refused_only_where_it_could_get_past_a_protection() {
    let origin = Origin::start("origin");
    let other = Origin::start("other");
    let node = node_with(&[], origin.address());
    protect(
        &node,
        "admin",
        origin.address(),
        json!({"paths": ["/admin/", "~/report$"]}),
    );
    protect(&node, "elsewhere", other.address(), json!({"paths": ["/other/"]}));
    let ambiguous = [
        "/public/..%2Fadmin/users",
        "/public/..%5Cadmin/users",
        "/public/..;/admin/users",
        "/admin%2Fusers",
        "/%2Fadmin/users",
        "/admin;x/users",
        "/ADMIN/users",
        "/report/",
    ];
    for path in ambiguous {
        assert_eq!(node.fetch(path).status, 400, "{path}");
    }
    wait_for_error(&node, "allow_ambiguous_paths");
    for path in [
        "/projects/group%2Fname",
        "/compare/a..b%2Fc",
        "/Docs/",
        "/a;v=1/b",
        "/other%2Fx",
    ] {
        assert_eq!(node.fetch(path).expecting(200).json()["target"], path);
    }
    node.admin()
        .patch("/routes/r", &json!({"allow_ambiguous_paths": true}))
        .expecting(200);
    for path in ambiguous {
        assert_eq!(node.fetch(path).expecting(200).json()["target"], path);
    }
}

#[test]
fn a_path_in_other_letter_case_meets_the_limit_of_the_same_page_and_is_served() {
    let origin = Origin::start("origin");
    let node = node_with(&[], origin.address());
    let admin = node.admin();
    let route = json!({"name": "search", "paths": ["/search"], "strip_path": false});
    admin.post("/services/r/routes", &route).expecting(201);
    let limit = json!({"name": "rate-limiting", "config": {"year": 2}});
    admin.post("/routes/search/plugins", &limit).expecting(201);
    for path in ["/SearchEngines", "/SEARCH"] {
        assert_eq!(node.fetch(path).expecting(200).json()["target"], path);
    }
    node.fetch("/Search").expecting(429);
    node.fetch("/Other").expecting(200);
}

#[test]
fn a_path_cannot_leave_the_path_of_its_service() {
    let origin = Origin::start("origin");
    let node = node_with(&[], origin.address());
    node.admin()
        .patch("/services/r", &json!({"path": "/public"}))
        .expecting(200);
    node.admin()
        .patch("/routes/r", &json!({"paths": ["/files"]}))
        .expecting(200);
    for path in [
        "/files/..%2Fsecret",
        "/files..%2Fsecret",
        "/files..;/secret",
        r"/files/..\secret",
    ] {
        assert_eq!(node.fetch(path).status, 400, "{path}");
    }
    assert_eq!(origin.hits(), 0);
}

#[test]
fn a_client_cannot_choose_its_address_with_the_header_that_the_load_balancer_passes_on() {
    const ALLOWED: &str = "192.0.2.1";
    const STRANGER: &str = "198.51.100.7";
    let origin = Origin::start("origin");
    let node = node_with(&[("trusted_ips", "127.0.0.1")], origin.address());
    add_plugin(&node, "ip-restriction", json!({"allow": [ALLOWED]}));
    for (written, passed) in [("X-Forwarded-For", "X-Real-IP"), ("X-Real-IP", "X-Forwarded-For")] {
        let from = |address: &str| Request::get("/").header(written, address);
        node.proxy(&from(ALLOWED)).expecting(200);
        node.proxy(&from(STRANGER)).expecting(403);
        node.proxy(&from(STRANGER).header(passed, ALLOWED)).expecting(400);
    }
    wait_for_error(&node, "real_ip_header");
}

#[test]
fn only_a_trusted_proxy_can_send_identity_headers() {
    const NAMES: [&str; 6] = [
        "X-Consumer-Username",
        "X-Consumer-Groups",
        "X-Authenticated-Userid",
        "X-Credential-Username",
        "X-Consumer-Tier",
        "X-Userinfo",
    ];
    let origin = Origin::start("origin");
    let forged = NAMES
        .iter()
        .fold(Request::get("/"), |request, name| request.header(name, "forged"));
    let count_forged = |seen: &Value| {
        NAMES
            .iter()
            .filter(|name| echoed(seen, name).contains(&"forged"))
            .count()
    };
    let trusting = node_with(&[("trusted_ips", "127.0.0.1")], origin.address());
    assert_eq!(
        count_forged(&trusting.proxy(&forged).expecting(200).json()),
        NAMES.len()
    );
    drop(trusting);

    let node = node_with(&[], origin.address());
    assert_eq!(count_forged(&node.proxy(&forged).expecting(200).json()), 0);
    add_consumer(&node, "key-auth", json!({"key": "k"}));
    add_plugin(&node, "key-auth", json!({"key_names": ["X-Consumer-Key"]}));
    add_plugin(
        &node,
        "request-transformer",
        json!({"append": {"headers": ["X-Consumer-Tier:gold"]}}),
    );
    let seen = node
        .proxy(&forged.header("X-Consumer-Key", "k"))
        .expecting(200)
        .json();
    assert_eq!(count_forged(&seen), 0, "{seen}");
    assert_eq!(echoed(&seen, "X-Consumer-Username"), ["ann"]);
    assert_eq!(echoed(&seen, "X-Consumer-Tier"), ["gold"]);
}

#[test]
fn no_route_or_script_reaches_the_admin_api_without_a_token() {
    let stream = ports::free();
    let console = ports::free();
    let node = Node::single(&[
        ("stream_listen", &stream.to_string()),
        ("admin_gui_listen", &console.to_string()),
        ("untrusted_lua", "on"),
    ]);
    let admin = node.admin();
    let addresses = node.addresses();
    admin.publish("r", addresses.admin, "/");
    for host in ["127.0.0.1", "localhost", "0.0.0.0"] {
        admin.patch("/services/r", &json!({"host": host})).expecting(200);
        let refused = node.fetch("/key-auths").expecting(401);
        assert!(refused.text().contains("admin_auth"), "{refused:?}");
    }
    let token = std::fs::read_to_string(node.data_dir().join("admin-token")).unwrap();
    node.proxy(&Request::get("/key-auths").header("Kong-Admin-Token", token.trim()))
        .expecting(200);

    admin.publish("console", console, "/console");
    assert_ne!(node.fetch("/console/entities/services").status, 200);
    send(console, &Request::get("/entities/services"))
        .unwrap()
        .expecting(200);
    admin.publish("status", addresses.status, "/status-port");
    let drain = Request::new("POST", "/status-port/status/ready").json(&json!({"status": "draining"}));
    node.proxy(&drain).expecting(401);

    relay(&node, stream, addresses.admin);
    send(stream, &Request::get("/key-auths")).unwrap().expecting(401);

    let script = format!(
        "kong.response.exit(200, tostring(require('resty.http').new():request_uri('http://{}/key-auths').status))",
        addresses.admin
    );
    add_plugin(&node, "pre-function", json!({"access": [script]}));
    assert_eq!(node.fetch("/").text(), "401");
    admin.get("/key-auths").expecting(200);
}

#[test]
fn the_route_of_another_node_on_the_machine_needs_a_token_unless_admin_auth_is_off() {
    for (settings, status) in [(&[][..], 401), (&[("admin_auth", "off")], 200)] {
        let other = Node::single(settings);
        let stream = ports::free();
        let node = node_with(&[("stream_listen", &stream.to_string())], other.addresses().admin);
        node.fetch("/key-auths").expecting(status);
        relay(&node, stream, other.addresses().admin);
        send(stream, &Request::get("/key-auths"))
            .unwrap()
            .expecting(status);
    }
}
