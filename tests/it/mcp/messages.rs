//! Requests of an MCP client.

use serde_json::{Value, json};
use troop_tests::{node::Node, wire::Request};

pub const PLUGIN: &str = "ai-mcp-proxy";

pub fn rpc(path: &str, method: &str, params: Value) -> Request {
    Request::new("POST", path)
        .header("Accept", "application/json, text/event-stream")
        .json(&json!({"jsonrpc": "2.0", "id": 7, "method": method, "params": params}))
}

pub fn list(path: &str) -> Request {
    rpc(path, "tools/list", json!({}))
}

pub fn call(path: &str, tool: &str, arguments: Value) -> Request {
    rpc(path, "tools/call", json!({"name": tool, "arguments": arguments}))
}

#[track_caller]
pub fn result(node: &Node, request: &Request) -> Value {
    let response = node.proxy(request).expecting(200).json();
    assert!(
        response["id"] == 7 && response["result"].is_object(),
        "{response}"
    );
    response["result"].clone()
}

#[track_caller]
pub fn names(node: &Node, request: &Request) -> Vec<String> {
    let result = result(node, request);
    let tools = result["tools"].as_array().expect("tools").iter();
    tools
        .map(|tool| tool["name"].as_str().expect("a name").to_owned())
        .collect()
}

/// The request that the origin got for a call.
#[track_caller]
pub fn echo(node: &Node, request: &Request) -> Value {
    let result = result(node, request);
    assert_eq!(result["isError"], false, "{result}");
    serde_json::from_str(result["content"][0]["text"].as_str().expect("a text")).expect("JSON")
}

#[track_caller]
pub fn assert_fails(node: &Node, request: &Request, reason: &str) {
    let result = result(node, request);
    let text = result["content"][0]["text"].as_str().expect("a text");
    assert!(
        result["isError"] == true && text.contains(reason),
        "{reason}: {result}"
    );
}

#[track_caller]
pub fn create(node: &Node, path: &str, entity: Value) -> Value {
    node.admin().post(path, &entity).expecting(201).json()
}
