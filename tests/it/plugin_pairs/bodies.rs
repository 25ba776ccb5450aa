//! Each plugin that protects by the body, with each form in which a forbidden body is hard to read.

use super::{SECRET, add_plugin, create, plugins_with, signature, with_hmac};
use crate::models::provider::{Behaviour, Provider};
use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use serde_json::{Value, json};
use std::{
    io::{self, Write as _},
    net::SocketAddr,
    time::UNIX_EPOCH,
};
use troop_tests::{
    http_server::{HttpServer, response},
    node::Node,
    wire::{self, Request},
};

/// More than a plugin holds in memory.
const LARGE_BYTES: usize = 9 << 20;

/// Configurations by plugin. Each admits the [`body`] with the word `good`, and refuses that with `forbidden`.
fn protections(authorizer: SocketAddr, provider: &Provider) -> Value {
    // A target that translates, or has a model of its own, has to read the body anyway.
    let mut target = provider.target("openai", "any", json!({"route_type": "preserve"}));
    target["model"]["name"] = Value::Null;
    let schema = json!({"properties": {"model": {"enum": ["good"]}}});
    let operation = json!({"requestBody": {"content": {"application/json": {"schema": schema}}}});
    let spec = json!({"openapi": "3.1.0", "paths": {"/oas-validation": {"post": operation}}});
    json!({
        "ai-mcp-proxy": {
            "mode": "passthrough-listener",
            "tools": [{"name": "forbidden", "description": "d", "acl": {"allow": ["staff"]}}],
        },
        "ai-prompt-guard": {"deny_patterns": ["forbidden"]},
        "ai-prompt-template": {"templates": [{"name": "good", "template": "{}"}], "allow_untemplated_requests": false},
        "ai-proxy-advanced": {
            "targets": [target], "acls": {"deny": [{"match": [{"type": "model", "values": ["forbidden"]}]}]},
        },
        "forward-auth": {"url": format!("http://{authorizer}/"), "method": "POST", "forward_body": true},
        "hmac-auth": {"clock_skew": 2_000_000_000, "validate_request_body": true},
        "oas-validation": {"api_spec": spec.to_string()},
        "opa": {
            "opa_host": authorizer.ip(), "opa_port": authorizer.port(), "opa_path": "/opa",
            "include_parsed_json_body_in_opa_input": true,
        },
        "request-validator": {"version": "draft4", "body_schema": schema.to_string()},
        "standard-webhooks": {"secret_v1": SECRET},
    })
}

#[test]
fn a_forbidden_body_is_refused_also_if_it_is_too_large_compressed_or_malformed() {
    let (node, authorizer) = (Node::single(&[]), authorizer());
    create(&node, "/consumers", json!({"username": "ann"}));
    create(
        &node,
        "/consumers/ann/hmac-auth",
        json!({"username": "ann", "secret": SECRET}),
    );
    // It is also the service of all routes.
    let provider = Provider::start(Behaviour::Answers);
    let configs = protections(authorizer.address(), &provider);
    let mut failures = Vec::new();
    for plugin in plugins_with(&node, "protects_by_body", &configs) {
        node.admin()
            .publish(&plugin, provider.listener.address(), &format!("/{plugin}"));
        add_plugin(&node, &plugin, &plugin, &configs[&plugin]);
        let send = |request: Request| {
            let before = provider.requests().len();
            let status = wire::send(node.addresses().proxy, &request).map(|response| response.status);
            (status, provider.requests().len() - before)
        };
        match send(head(&plugin).body(body(&plugin, "good"))) {
            (Ok(200), 1) => {}
            (status, passed) => failures.push(format!("{plugin}, good: {status:?}, {passed} passed")),
        }
        for (form, request) in forbidden_requests(&plugin) {
            match send(request) {
                (Ok(400..500), 0) => {}
                (status, passed) => failures.push(format!("{plugin}, {form}: {status:?}, {passed} passed")),
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn a_signature_covers_the_compressed_body_also_after_a_plugin_has_unpacked_it() {
    use aws_lc_rs::hmac::{HMAC_SHA256, Key, sign};
    let node = Node::single(&[]);
    let service = HttpServer::start(|request| response(200, request.text()));
    node.admin().publish("hook", service.address(), "/hook");
    let validator = json!({"version": "draft4", "body_schema": r#"{"type":"object"}"#});
    add_plugin(&node, "hook", "request-validator", &validator);
    add_plugin(&node, "hook", "standard-webhooks", &json!({"secret_v1": SECRET}));
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(b"{}").expect("memory");
    let compressed = encoder.finish().expect("memory");
    for (signed, status) in [(&compressed[..], 200), (&b"{}"[..], 400)] {
        let now = UNIX_EPOCH.elapsed().expect("a time after 1970").as_secs();
        let text = [format!("id.{now}.").as_bytes(), signed].concat();
        let tag = sign(&Key::new(HMAC_SHA256, SECRET.as_bytes()), &text);
        let request = Request::new("POST", "/hook")
            .header("Content-Type", "application/json")
            .header("Content-Encoding", "gzip")
            .header("Webhook-Id", "id")
            .header("Webhook-Timestamp", &now.to_string())
            .header("Webhook-Signature", &format!("v1,{}", STANDARD.encode(tag)))
            .body(compressed.clone());
        let answer = wire::send(node.addresses().proxy, &request).expect("a response");
        assert_eq!(answer.status, status);
    }
}

fn forbidden_requests(plugin: &str) -> [(&'static str, Request); 7] {
    let text = body(plugin, "forbidden");
    let large = " ".repeat(LARGE_BYTES) + &text;
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    // Without something to save, the encoder would store the text as it is.
    encoder
        .write_all(format!("{text:>1000}").as_bytes())
        .expect("memory");
    let compressed = encoder.finish().expect("memory");
    [
        ("plain", head(plugin).body(text.as_str())),
        ("too large", head(plugin).body(large.as_str())),
        (
            "too large and chunked",
            head(plugin).header("Transfer-Encoding", "chunked").body(large),
        ),
        (
            "compressed",
            head(plugin).header("Content-Encoding", "gzip").body(compressed),
        ),
        ("cut off", head(plugin).body(&text[..text.len() - 1])),
        ("with text after it", head(plugin).body(format!("{text}x"))),
        (
            "with a byte order mark",
            head(plugin).body(format!("\u{feff}{text}")),
        ),
    ]
}

fn body(plugin: &str, word: &str) -> String {
    let document = match plugin {
        "ai-mcp-proxy" => {
            json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": word}})
        }
        "ai-prompt-template" => json!({"messages": format!("{{template://{word}}}")}),
        _ => json!({"model": word, "messages": [{"role": "user", "content": word}]}),
    };
    document.to_string()
}

/// A request without its body. Digests and signatures are those of the good one.
fn head(plugin: &str) -> Request {
    let request = Request::new("POST", &format!("/{plugin}")).header("Content-Type", "application/json");
    let good = body(plugin, "good");
    match plugin {
        "hmac-auth" => {
            let sum = STANDARD.encode(digest(&SHA256, good.as_bytes()));
            with_hmac(request, "ann").header("Digest", &format!("SHA-256={sum}"))
        }
        "standard-webhooks" => {
            let now = UNIX_EPOCH.elapsed().expect("a time after 1970").as_secs();
            let signed = STANDARD.encode(signature(&format!("id.{now}.{good}")));
            request
                .header("Webhook-Id", "id")
                .header("Webhook-Timestamp", &now.to_string())
                .header("Webhook-Signature", &format!("v1,{signed}"))
        }
        _ => request,
    }
}

/// Refuses only if it sees the forbidden word, so a body that a plugin does not show it passes.
fn authorizer() -> HttpServer {
    HttpServer::start(|request| {
        let text = match request.header("Content-Encoding") {
            Some("gzip") => io::read_to_string(GzDecoder::new(&request.body[..])).expect("gzip"),
            _ => request.text(),
        };
        let allows = !text.contains("forbidden");
        let status = if allows || request.path() == "/opa" {
            200
        } else {
            403
        };
        response(status, json!({"result": allows}).to_string())
    })
}
