//! Who sees and may call which tool, in each mode, and what is logged about it.

use super::messages::{PLUGIN, call, create, echo, list, names};
use crate::one_route::{add_plugin, add_route_with};
use serde_json::{Value, json};
use std::fs;
use tempfile::TempDir;
use troop_tests::{
    deadline::{DEADLINE, eventually},
    http_server::HttpServer,
    identity_provider::IdentityProvider,
    node::Node,
    origin::{Origin, echoed},
    wire::Request,
};

/// `ann` and `bob` are in the group `staff`, and `eve` is not. Their keys are their names.
fn node_with_consumers() -> Node {
    let node = Node::single(&[]);
    create(&node, "/consumer_groups", json!({"name": "staff"}));
    for name in ["ann", "bob", "eve"] {
        create(&node, "/consumers", json!({"username": name}));
        create(
            &node,
            &format!("/consumers/{name}/key-auth"),
            json!({"key": name}),
        );
    }
    for name in ["ann", "bob"] {
        create(
            &node,
            "/consumer_groups/staff/consumers",
            json!({"consumer": name}),
        );
    }
    node
}

fn with_lists(mode: &str) -> Value {
    json!({
        "mode": mode,
        "include_consumer_groups": true,
        "default_acl": [{"allow": ["staff"]}],
        "tools": [
            {"name": "read", "description": "d"},
            {"name": "write", "description": "d", "acl": {"allow": ["staff", "eve"], "deny": ["bob"]}},
        ],
        "logging": {"log_audits": true, "log_statistics": true},
    })
}

#[track_caller]
fn assert_lists_hold(node: &Node) {
    for (key, allowed) in [
        ("ann", vec!["read", "write"]),
        ("bob", vec!["read"]),
        ("eve", vec!["write"]),
    ] {
        assert_eq!(names(node, &list("/r").header("apikey", key)), allowed);
        for tool in ["read", "write"] {
            let status = if allowed.contains(&tool) { 200 } else { 403 };
            node.proxy(&call("/r", tool, json!({})).header("apikey", key))
                .expecting(status);
        }
    }
}

#[test]
fn the_lists_of_converted_tools_cannot_be_avoided_by_leaving_out_the_protocol() {
    let (origin, node) = (Origin::start("origin"), node_with_consumers());
    add_route_with(
        &node,
        "r",
        origin.address(),
        PLUGIN,
        with_lists("conversion-listener"),
    );
    add_plugin(&node, "key-auth", json!({}));
    assert_lists_hold(&node);
    node.proxy(&Request::get("/r").header("apikey", "eve"))
        .expecting(403);
    assert_eq!(origin.hits(), 4);
}

#[test]
fn a_listener_applies_the_lists_of_the_instances_that_offer_the_tools() {
    let (origin, node) = (Origin::start("origin"), node_with_consumers());
    let offering = add_route_with(
        &node,
        "api",
        origin.address(),
        PLUGIN,
        with_lists("conversion-only"),
    );
    node.admin()
        .patch(&offering, &json!({"tags": ["t"]}))
        .expecting(200);
    let config = json!({"mode": "listener", "server": {"tag": "t"}, "include_consumer_groups": true});
    add_route_with(&node, "r", origin.address(), PLUGIN, config);
    add_plugin(&node, "key-auth", json!({"hide_credentials": true}));
    assert_lists_hold(&node);
    let seen = echo(&node, &call("/r", "read", json!({})).header("apikey", "ann"));
    assert_eq!(echoed(&seen, "x-consumer-username"), ["ann"]);
    assert!(echoed(&seen, "apikey").is_empty());
}

#[test]
fn a_server_gets_only_allowed_calls_and_its_lists_are_filtered() {
    let server = HttpServer::start(|request| {
        let tools = json!([{"name": "read"}, {"name": "write"}]);
        let message = json!({"jsonrpc": "2.0", "id": 7, "result": {"tools": tools}});
        let typed = |name: &str| ("content-type", name.to_owned());
        match (request.method.as_str(), request.path()) {
            ("GET", _) => (
                200_u16,
                vec![typed("text/event-stream")],
                format!("data: {message}\r\n\r\n"),
            ),
            (_, "/packed") => (
                200,
                vec![("content-encoding", "br".to_owned())],
                message.to_string(),
            ),
            _ => (200, vec![typed("application/json")], message.to_string()),
        }
    });
    let (node, directory) = (node_with_consumers(), TempDir::new().expect("a directory"));
    let file = directory.path().join("requests.log");
    add_route_with(
        &node,
        "r",
        server.address(),
        PLUGIN,
        with_lists("passthrough-listener"),
    );
    add_plugin(&node, "key-auth", json!({}));
    add_plugin(&node, "file-log", json!({"path": file}));
    assert_lists_hold(&node);

    let as_bob = |request: Request| node.proxy(&request.header("apikey", "bob"));
    let write = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "write"}});
    as_bob(Request::new("POST", "/r").json(&json!([write]))).expecting(400);
    as_bob(Request::new("POST", "/r").body(write.to_string())).expecting(415);
    as_bob(Request::new("PUT", "/r").json(&write)).expecting(405);
    as_bob(Request::get("/r").json(&write)).expecting(405);
    assert_eq!(server.requests().len(), 3 + 4);
    let stream = as_bob(Request::get("/r")).expecting(200).text();
    assert!(stream.contains("read") && !stream.contains("write"), "{stream}");
    as_bob(list("/r/packed")).expecting(500);

    let logged = |status: u16, method: &str| {
        eventually(DEADLINE, "the request is logged", || {
            let log = fs::read_to_string(&file).unwrap_or_default();
            let mut records = log
                .lines()
                .filter_map(|line| serde_json::from_str::<Value>(line).ok());
            let found = records.find(|record| {
                record["response"]["status"] == status
                    && record["consumer"]["username"] == "bob"
                    && record["ai"]["mcp"]["rpc"][0]["method"] == method
            });
            found
                .map(|record| record["ai"]["mcp"].clone())
                .ok_or_else(|| log.clone())
        })
    };
    let denied = logged(403, "tools/call");
    assert_eq!(denied["rpc"][0]["tool_name"], "write");
    assert_eq!(denied["rpc"][0]["error"], "Access to this tool is denied");
    assert_eq!(denied["audit"][0]["action"], "deny");
    let listed = logged(200, "tools/list");
    assert_eq!(listed["audit"][0]["consumer"]["name"], "staff");
    assert!(
        listed["rpc"][0]["response_body_size"].as_u64() > Some(0),
        "{listed}"
    );
}

#[test]
fn the_groups_in_a_token_count_for_both_lists() {
    let (origin, provider, node) = (
        Origin::start("origin"),
        IdentityProvider::start(3600),
        Node::single(&[]),
    );
    for group in ["staff", "guests"] {
        create(&node, "/consumer_groups", json!({"name": group}));
    }
    let tools = json!([
        {"name": "inner", "description": "d", "acl": {"allow": ["staff"]}},
        {"name": "outer", "description": "d", "acl": {"deny": ["staff"]}},
    ]);
    for field in ["authenticated_groups_claim", "consumer_groups_claim"] {
        let config = json!({"mode": "conversion-listener", "include_consumer_groups": true, "tools": tools});
        add_route_with(&node, field, origin.address(), PLUGIN, config);
        let config = json!({
            "issuer": provider.issuer(), "auth_methods": ["bearer"], "verify_audience": false, field: ["groups"],
        });
        let login = json!({"name": "openid-connect", "config": config});
        create(&node, &format!("/routes/{field}/plugins"), login);
        let path = format!("/{field}");
        for (group, allowed, denied) in [("staff", "inner", "outer"), ("guests", "outer", "inner")] {
            let token = provider.token(json!({"sub": "ann", "groups": [group]}));
            let with_token = |request: Request| request.header("Authorization", &format!("Bearer {token}"));
            assert_eq!(names(&node, &with_token(list(&path))), [allowed], "{field}");
            for (tool, status) in [(allowed, 200), (denied, 403)] {
                node.proxy(&with_token(call(&path, tool, json!({}))))
                    .expecting(status);
            }
        }
    }
    assert_eq!(origin.hits(), 4);
}

#[test]
fn the_token_of_a_client_does_not_reach_the_api() {
    let (origin, provider, node) = (
        Origin::start("origin"),
        IdentityProvider::start(3600),
        Node::single(&[]),
    );
    let tools = json!([{"description": "d"}, {"description": "d", "path": "/other"}]);
    let config = json!({"mode": "conversion-listener", "tools": tools});
    node.admin().publish("other", origin.address(), "/other");
    let instance = add_route_with(&node, "r", origin.address(), PLUGIN, config);
    let config =
        json!({"issuer": provider.issuer(), "auth_methods": ["bearer"], "audience_required": ["shop"]});
    add_plugin(&node, "openid-connect", config);
    let metadata = node
        .fetch("/r?well-known=oauth-protected-resource")
        .expecting(200)
        .json();
    assert_eq!(metadata["authorization_servers"], json!([provider.issuer()]));
    let foreign = format!("Bearer {}", provider.token(json!({"sub": "ann", "aud": "other"})));
    node.proxy(&list("/r").header("Authorization", &foreign))
        .expecting(401);
    let bearer = format!("Bearer {}", provider.token(json!({"sub": "ann", "aud": "shop"})));
    let tokens = |tool: &str| {
        let seen = echo(
            &node,
            &call("/r", tool, json!({})).header("Authorization", &bearer),
        );
        echoed(&seen, "authorization").len()
    };
    assert_eq!((tokens("r-1"), tokens("r-2")), (0, 0));
    // The plugin joins these two with a dot.
    let address = origin.address().to_string();
    let (app, domain) = address.split_once('.').expect("an IPv4 address");
    let function = json!({"appname": app, "hostdomain": domain, "functionname": "a", "https": false});
    create(
        &node,
        "/routes/other/plugins",
        json!({"name": "azure-functions", "config": function}),
    );
    assert_eq!(tokens("r-2"), 0);
    node.admin()
        .patch(&instance, &json!({"config": {"forward_client_token": true}}))
        .expecting(200);
    assert_eq!(tokens("r-1"), 1);
}
