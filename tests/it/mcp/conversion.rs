//! The gateway as an MCP server: the protocol, and the HTTP requests that calls of tools become.

use super::messages::{PLUGIN, assert_fails, call, create, echo, list, names, result, rpc};
use crate::one_route::{add_consumer, add_plugin, add_route_with, assert_refused};
use serde_json::{Value, json};
use troop_tests::{
    deadline::{DEADLINE, eventually},
    http_server::{HttpServer, response},
    node::Node,
    origin::{Origin, echoed},
    wire::Request,
};

fn serving(tools: Value) -> Value {
    json!({"mode": "conversion-listener", "tools": tools})
}

#[test]
fn the_gateway_speaks_the_protocol_and_the_route_still_serves_its_api() {
    let (origin, node) = (Origin::start("origin"), Node::single(&[]));
    let mut config = serving(json!([
        {"description": "d"},
        {"description": "d", "annotations": {"title": "Titled", "read_only_hint": true}},
    ]));
    config["max_request_body_size"] = 300.into();
    add_route_with(&node, "r", origin.address(), PLUGIN, config);

    for (wanted, agreed) in [("2025-06-18", "2025-06-18"), ("1999-01-01", "2025-11-25")] {
        let request = rpc("/r", "initialize", json!({"protocolVersion": wanted}));
        assert_eq!(result(&node, &request)["protocolVersion"], agreed);
    }
    assert_eq!(names(&node, &list("/r")), ["r-1", "Titled"]);
    let annotations = json!({"title": "Titled", "readOnlyHint": true});
    assert_eq!(result(&node, &list("/r"))["tools"][1]["annotations"], annotations);
    let post = |body: Value| Request::new("POST", "/r").json(&body);
    let notification = json!({"jsonrpc": "2.0", "method": "notifications/initialized"});
    node.proxy(&post(notification.clone())).expecting(202);
    let version = "MCP-Protocol-Version";
    let meta = json!({
        "io.modelcontextprotocol/protocolVersion": "2026-07-28", "io.modelcontextprotocol/clientCapabilities": {},
    });
    let newest = |method: &str| {
        rpc("/r", method, json!({"name": "r-1", "_meta": meta}))
            .header(version, "2026-07-28")
            .header("Mcp-Method", method)
    };
    assert_eq!(
        result(&node, &newest("server/discover"))["supportedVersions"][0],
        "2026-07-28"
    );
    assert_eq!(result(&node, &newest("tools/list"))["cacheScope"], "private");
    for (request, status, code) in [
        (rpc("/r", "prompts/list", json!({})), 200, -32601),
        (call("/r", "absent", json!({})), 200, -32602),
        (list("/r").header(version, "1999-01-01"), 400, -32022),
        (list("/r").header(version, "2026-07-28"), 400, -32602),
        (newest("tools/call").header("Mcp-Name", "Titled"), 400, -32020),
        (newest("prompts/list"), 404, -32601),
        (
            post(json!([notification])).header(version, "2025-06-18"),
            400,
            -32600,
        ),
        (
            Request::get("/r").header("Accept", "text/event-stream"),
            405,
            -32600,
        ),
    ] {
        assert_eq!(
            node.proxy(&request).expecting(status).json()["error"]["code"],
            code
        );
    }
    node.proxy(&call("/r", "r-1", json!({"a": "a".repeat(300)})))
        .expecting(413);
    assert_eq!(origin.hits(), 0);

    assert_eq!(node.fetch("/r/x").expecting(200).json()["target"], "/x");
    for body in [json!({"a": 1}), json!({"a": "a".repeat(300)})] {
        assert_eq!(
            node.proxy(&post(body.clone())).expecting(200).json()["body"],
            body.to_string()
        );
    }
}

#[test]
fn a_body_that_cannot_be_read_as_a_message_is_not_taken_for_a_request_to_the_api() {
    let (origin, node) = (Origin::start("origin"), Node::single(&[]));
    add_route_with(
        &node,
        "r",
        origin.address(),
        PLUGIN,
        serving(json!([{"description": "d"}])),
    );
    let post = |body: &str| {
        Request::new("POST", "/r")
            .header("Content-Type", "application/json")
            .body(body)
    };
    for (body, code) in [
        (r#"{"jsonrpc": "2.0", "id": 1, "method": "ping""#, -32700),
        (r#"[{"jsonrpc": "2.0", "id": 1, "method": "ping"}]"#, -32600),
    ] {
        assert_eq!(
            node.proxy(&post(body)).expecting(400).json()["error"]["code"],
            code
        );
    }
    let mut connection = node.connect();
    let head = "POST /r HTTP/1.1\r\nHost: a\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked";
    connection
        .write(format!("{head}\r\n\r\n1\r\n{{\r\nzz\r\n").as_bytes())
        .unwrap();
    let refused = connection.receive("POST").unwrap().expecting(400).text();
    assert!(refused.contains("The body cannot be read"), "{refused}");
    assert_eq!(origin.hits(), 0);

    // The last is more than a plugin can hold in memory.
    let large = format!("\"{}\"", "a".repeat(8 << 20));
    for body in ["{", r#"[{"a": {"jsonrpc": "2.0"}}]"#, large.as_str()] {
        let seen = node.proxy(&post(body).header("Transfer-Encoding", "chunked"));
        assert_eq!(seen.expecting(200).json()["body_bytes"], body.len());
    }
}

#[test]
fn arguments_become_a_request_that_passes_the_plugins_of_the_route() {
    let (origin, node) = (Origin::start("origin"), Node::single(&[]));
    let object = json!({"type": "object", "required": ["n"]});
    let tools = json!([
        {"name": "put", "description": "d", "method": "PUT", "path": "./items/{id}",
         "query": {"key": ["s3cret"]}, "headers": {"x-fixed": ["f"]},
         "parameters": [
            {"name": "id", "in": "path", "schema": {"type": "string"}},
            {"name": "page", "in": "query", "schema": {"type": "integer", "default": 1}},
            {"name": "filter", "in": "query", "schema": {"type": "object"}},
            {"name": "X-Note", "in": "header", "type": "string"},
            {"name": "session", "in": "cookie", "schema": {"type": "string"}}],
         "request_body": {"content": {"application/json": {"schema": object}}}},
        {"name": "form", "description": "d", "path": "/r/form",
         "request_body": {"content": {"application/x-www-form-urlencoded": {}}}},
    ]);
    add_route_with(&node, "r", origin.address(), PLUGIN, serving(tools));
    add_consumer(&node, "key-auth", json!({"key": "k"}));
    add_plugin(&node, "key-auth", json!({"hide_credentials": true}));
    add_plugin(
        &node,
        "request-transformer",
        json!({"add": {"headers": ["x-added:yes"]}}),
    );
    let ask = |tool, arguments| call("/r", tool, arguments).header("apikey", "k");

    let arguments = json!({
        "path_id": "a/b?", "query_filter": {"key": "mine", "q": "x&y"}, "header_X-Note": "n",
        "cookie_session": "a;b", "body": {"n": 1},
    });
    let seen = echo(
        &node,
        &ask("put", arguments)
            .header("x-fixed", "forged")
            .header("x-own", "o"),
    );
    assert_eq!(seen["target"], "/items/a%2Fb%3F?key=s3cret&page=1&q=x%26y");
    assert_eq!(
        (&seen["method"], &seen["body"]),
        (&json!("PUT"), &json!(r#"{"n":1}"#))
    );
    for (name, value) in [
        ("x-fixed", "f"),
        ("x-note", "n"),
        ("x-own", "o"),
        ("x-added", "yes"),
        ("cookie", "session=a%3Bb"),
        ("x-consumer-username", "ann"),
        ("x-forwarded-for", "127.0.0.1"),
        ("content-type", "application/json"),
    ] {
        assert_eq!(echoed(&seen, name), [value], "{name}");
    }
    assert!(echoed(&seen, "apikey").is_empty());
    let seen = echo(&node, &ask("form", json!({"body": {"a": [1, 2], "b": "x y"}})));
    assert_eq!(
        (&seen["method"], &seen["body"]),
        (&json!("POST"), &json!("a=1&a=2&b=x%20y"))
    );

    for (arguments, reason) in [
        (json!({}), "path_id"),
        (json!({"path_id": ".."}), "no path segment"),
        (json!({"path_id": "../admin"}), "no path segment"),
        (json!({"path_id": "1", "query_page": "x"}), "/query_page"),
        (json!({"path_id": "1", "query_key": "mine"}), "query_key"),
        (json!({"path_id": "1", "body": {}}), "/body"),
        (
            json!({"path_id": "1", "header_X-Note": "a\r\nb: c"}),
            "cannot be a header",
        ),
    ] {
        assert_fails(&node, &ask("put", arguments), reason);
    }
    assert_eq!(origin.hits(), 2);
    let listed = node.proxy(&list("/r").header("apikey", "k")).expecting(200);
    assert!(!listed.text().contains("s3cret"));
    let log = eventually(DEADLINE, "the subrequest is logged", || {
        let log = node.access_log().join("\n");
        if log.contains("/r/items/") {
            Ok(log)
        } else {
            Err(log)
        }
    });
    assert!(!log.contains("s3cret"), "{log}");
}

#[test]
fn a_listener_serves_the_tools_with_its_tag_as_they_change() {
    let (origin, node) = (Origin::start("origin"), Node::single(&[]));
    let offer = |route: &str| {
        let config = json!({"mode": "conversion-only", "tools": [{"description": "d", "path": "x"}]});
        add_route_with(&node, route, origin.address(), PLUGIN, config)
    };
    let change = |path: &str, changes: Value| drop(node.admin().patch(path, &changes).expecting(200));
    let (a, b) = (offer("a"), offer("b"));
    create(&node, "/routes", json!({"name": "mcp", "paths": ["/mcp"]}));
    let config = json!({"mode": "listener", "server": {"tag": "t", "forward_client_headers": false}});
    create(
        &node,
        "/routes/mcp/plugins",
        json!({"name": PLUGIN, "config": config}),
    );
    assert!(names(&node, &list("/mcp")).is_empty());
    change(&b, json!({"tags": ["other", "t"]}));
    change(&a, json!({"tags": ["t"]}));
    assert_eq!(names(&node, &list("/mcp")), ["a-1", "b-1"]);

    change(
        "/routes/a",
        json!({
            "paths": ["/moved"], "strip_path": false, "hosts": ["a.test"], "protocols": ["https"],
            "methods": ["PATCH"], "headers": {"x-version": ["2"]},
        }),
    );
    let seen = echo(&node, &call("/mcp", "a-1", json!({})).header("x-own", "o"));
    assert_eq!(
        (&seen["method"], &seen["target"]),
        (&json!("PATCH"), &json!("/moved/x"))
    );
    assert!(echoed(&seen, "x-own").is_empty());

    let restriction = json!({"name": "ip-restriction", "config": {"deny": ["127.0.0.1"]}});
    create(&node, "/routes/b/plugins", restriction);
    assert_fails(&node, &call("/mcp", "b-1", json!({})), "HTTP 403");
    change(&b, json!({"enabled": false}));
    assert_eq!(names(&node, &list("/mcp")), ["a-1"]);

    let own = json!({"mode": "listener", "tools": [{"description": "d", "path": "x"}]});
    add_route_with(&node, "own", origin.address(), PLUGIN, own);
    assert_eq!(echo(&node, &call("/own", "own-1", json!({})))["target"], "/x");
    node.fetch("/own/x").expecting(405);

    // A tool that calls a tool could go on for ever.
    let again = json!({"name": "again", "description": "d", "host": "localhost", "path": "/mcp", "method": "POST",
        "request_body": {"content": {"application/json": {}}}});
    change(&a, json!({"config": {"tools": [again]}}));
    let inner = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "again"}});
    let nested = echo(&node, &call("/mcp", "again", json!({"body": inner})));
    assert!(nested.to_string().contains("cannot send another one"), "{nested}");
}

#[test]
fn responses_become_results_within_limits() {
    let (origin, node) = (Origin::start("origin"), Node::single(&[]));
    let server = HttpServer::start(|request| match request.path() {
        "/numbers" => response(200, "[1]"),
        "/words" => response(200, r#"["a"]"#),
        "/large" => response(200, vec![b'a'; (8 << 20) + 1]),
        _ => response(404, "no such thing"),
    });
    let numbers = json!({"type": "array", "items": {"type": "integer"}});
    let tools = json!([{"name": "get", "description": "d", "path": "{what}",
        "parameters": [{"name": "what", "in": "path"}],
        "responses": {"200": {"content": {"application/json": {"schema": numbers}}}}}]);
    let mut config = serving(tools);
    config["server"] = json!({"timeout": 60_000});
    add_route_with(&node, "r", server.address(), PLUGIN, config);
    let get = |what: &str| call("/r", "get", json!({"path_what": what}));
    assert_eq!(
        result(&node, &get("numbers"))["structuredContent"],
        json!({"result": [1]})
    );
    assert_eq!(echo(&node, &get("words")), json!(["a"]));
    assert!(result(&node, &get("words"))["structuredContent"]["unstructured_response"].is_string());
    assert_fails(&node, &get("absent"), "HTTP 404 Not Found: no such thing");
    assert_fails(&node, &get("large"), "larger than");

    let mut config = serving(json!([{"description": "d", "path": "held"}]));
    config["server"] = json!({"timeout": 50});
    add_route_with(&node, "slow", origin.address(), PLUGIN, config);
    assert_fails(
        &node,
        &call("/slow", "slow-1", json!({})),
        "No response within 50 ms",
    );
}

#[test]
fn what_is_not_supported_is_refused_by_name() {
    let node = Node::single(&[]);
    for (mut tool, error) in [
        (json!({"path": "/{id}"}), "tools[0].path"),
        (
            json!({"parameters": [{"name": "a", "in": "body"}]}),
            "tools[0].parameters[0]",
        ),
        (
            json!({"parameters": [{"name": "a", "in": "query", "schema": {"$ref": "#/a"}}]}),
            "$ref",
        ),
        (
            json!({"request_body": {"content": {"application/xml": {}}}}),
            "tools[0].request_body",
        ),
        (json!({"request_body": "text"}), "expected a JSON object"),
        (json!({"headers": {"Content-Length": ["1"]}}), "tools[0].headers"),
    ] {
        tool["description"] = "d".into();
        assert_refused(&node, PLUGIN, serving(json!([tool])), error);
    }
    let listener = |server: Value| json!({"mode": "listener", "server": server});
    assert_refused(&node, PLUGIN, listener(json!({})), "needs server.tag");
    let in_redis = listener(json!({"tag": "t", "session": {"strategy": "redis"}}));
    assert_refused(&node, PLUGIN, in_redis, "without sessions");
    let by_claims = json!({"mode": "passthrough-listener", "acl_attribute_type": "oauth_access_token"});
    assert_refused(&node, PLUGIN, by_claims, "acl_attribute_type");

    let session = json!({"managed": true, "strategy": null, "session_ttl": 86_400, "redis": {"port": 6379}});
    let mut dumped = listener(json!({"tag": "t", "session": session}));
    dumped["acl_attribute_type"] = "consumer".into();
    create(&node, "/plugins", json!({"name": PLUGIN, "config": dumped}));
}

#[test]
fn only_listed_origins_send_messages() {
    let (origin, node) = (Origin::start("origin"), Node::single(&[]));
    for mode in ["conversion-listener", "passthrough-listener"] {
        let config = json!({"mode": mode, "allowed_origins": ["https://app.test"]});
        add_route_with(&node, mode, origin.address(), PLUGIN, config);
        for (page, status) in [("https://app.test", 200), ("https://other.test", 403)] {
            node.proxy(&list(&format!("/{mode}")).header("Origin", page))
                .expecting(status);
        }
    }
    node.proxy(&Request::get("/conversion-listener").header("Origin", "https://other.test"))
        .expecting(200);

    for (name, listed, status) in [
        ("one", "https://app.test", 200),
        ("other", "https://other.test", 403),
        ("pattern", "https://(app|b)[.]test", 200),
        ("any", "*", 403),
        ("all", ".*", 403),
    ] {
        add_route_with(
            &node,
            name,
            origin.address(),
            PLUGIN,
            json!({"mode": "conversion-listener"}),
        );
        let cors = json!({"name": "cors", "config": {"origins": [listed]}});
        create(&node, &format!("/routes/{name}/plugins"), cors);
        node.proxy(&list(&format!("/{name}")).header("Origin", "https://app.test"))
            .expecting(status);
    }
    let filter = json!({"filters": {"cors": {"origins": ["https://app.test"]}}});
    node.admin().patch("/routes/any", &filter).expecting(200);
    node.proxy(&list("/any").header("Origin", "https://app.test"))
        .expecting(200);
}

#[test]
fn the_plugins_of_the_api_apply_to_calls_and_not_to_their_envelopes() {
    let (origin, node) = (Origin::start("origin"), Node::single(&[]));
    let tools = json!([{"description": "d", "request_body": {"content": {"application/json": {}}}}]);
    add_route_with(&node, "r", origin.address(), PLUGIN, serving(tools));
    let schema = json!({"type": "object", "required": ["n"]}).to_string();
    add_plugin(
        &node,
        "request-validator",
        json!({"version": "draft4", "body_schema": schema}),
    );
    add_plugin(&node, "response-transformer", json!({"remove": {"json": ["id"]}}));
    add_consumer(&node, "key-auth", json!({"key": "k"}));
    add_plugin(&node, "key-auth", json!({}));
    let limit = json!({"name": "rate-limiting", "config": {"year": 1, "policy": "local"}});
    create(&node, "/consumers/ann/plugins", limit);

    node.proxy(&list("/r")).expecting(401);
    assert_eq!(names(&node, &list("/r").header("apikey", "k")), ["r-1"]);
    let ask = |body: Value| call("/r", "r-1", json!({"body": body})).header("apikey", "k");
    assert_fails(&node, &ask(json!({})), "HTTP 400");
    assert_eq!(echo(&node, &ask(json!({"n": 1})))["method"], "POST");
    assert_fails(&node, &ask(json!({"n": 1})), "HTTP 429");

    let size = json!({"allowed_payload_size": 200, "size_unit": "bytes"});
    add_plugin(&node, "request-size-limiting", size);
    node.proxy(&ask(json!({"n": "1".repeat(200)}))).expecting(413);
    let limit = json!({"limit": [1], "window_size": [86_400], "strategy": "local"});
    create(
        &node,
        "/plugins",
        json!({"name": "rate-limiting-advanced", "config": limit}),
    );
    let ping = rpc("/r", "ping", json!({})).header("apikey", "k");
    assert!((0..3).any(|_| node.proxy(&ping).status == 429));
}

#[test]
fn a_call_and_its_request_are_one_trace() {
    let origin = Origin::start("origin");
    crate::client_spans::with_each_exporter_of("all", |traced| {
        add_route_with(
            &traced.node,
            "r",
            origin.address(),
            PLUGIN,
            serving(json!([{"description": "d"}])),
        );
        result(&traced.node, &call("/r", "r-1", json!({})));
        let mut spans = traced.requests(2);
        spans.sort_by_key(|span| span.parent_span_id.len());
        assert_eq!(
            (&spans[0].trace_id, &spans[0].span_id),
            (&spans[1].trace_id, &spans[1].parent_span_id)
        );
    });
}

#[test]
fn a_call_is_one_trace_if_its_tool_is_on_another_route() {
    let origin = Origin::start("origin");
    for mode in ["conversion-listener", "listener"] {
        crate::client_spans::with_each_exporter_of("all", |traced| {
            traced.node.admin().publish("api", origin.address(), "/api");
            create(&traced.node, "/routes", json!({"name": "r", "paths": ["/r"]}));
            let tool = json!({"description": "d", "path": "/api/x", "annotations": {"title": "tool"}});
            let plugin = json!({"name": PLUGIN, "config": {"mode": mode, "tools": [tool]}});
            let path = if mode == "listener" {
                "/routes/r/plugins"
            } else {
                "/plugins"
            };
            create(&traced.node, path, plugin);
            result(&traced.node, &call("/r", "tool", json!({})));
            let mut spans = traced.requests(2);
            spans.sort_by_key(|span| span.parent_span_id.len());
            assert_eq!(
                (&spans[0].trace_id, &spans[0].span_id),
                (&spans[1].trace_id, &spans[1].parent_span_id)
            );
        });
    }
}
