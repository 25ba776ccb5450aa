//! The warnings for servers that users run themselves, and the spans of calls to them.

use super::{chat, route};
use crate::client_spans::with_each_exporter_of;
use serde_json::{Value, json};
use troop_tests::{collector::attribute, http_server::HttpServer, node::Node};

fn target(url: &str) -> Value {
    json!({"route_type": "llm/v1/chat", "model": {"provider": "vllm", "name": "small", "options": {"upstream_url": url}}})
}

#[test]
fn a_base_url_and_a_spare_that_would_idle_get_warnings() {
    let node = Node::single(&[]);
    let (base, whole) = (
        target("http://a.test/v1"),
        target("http://a.test/v1/chat/completions"),
    );
    for (name, config, expected) in [
        ("ai-proxy", base.clone(), Some("ends in /v1")),
        ("ai-proxy", whole.clone(), None),
        (
            "ai-proxy-advanced",
            json!({"targets": [base]}),
            Some("ends in /v1"),
        ),
        ("ai-proxy-advanced", json!({"targets": [whole]}), None),
        (
            "ai-proxy-advanced",
            json!({"targets": [whole, whole]}),
            Some("restarting server"),
        ),
        (
            "ai-proxy-advanced",
            json!({"targets": [whole, whole], "balancer": {"failover_criteria": ["http_503"]}}),
            None,
        ),
    ] {
        let written = node
            .admin()
            .post("/plugins?dry_run=1", &json!({"name": name, "config": config}))
            .expecting(201);
        let warning = written.header("x-troop-warning").unwrap_or_default();
        assert!(
            expected.map_or(warning.is_empty(), |part| warning.contains(part)),
            "{config}: {written:?}"
        );
    }
}

#[test]
fn the_span_of_a_call_has_the_model_and_its_tokens() {
    let answer = json!({"model": "small-1", "choices": [{"message": {"content": "Hello"}}], "usage": {"prompt_tokens": 7, "completion_tokens": 3}});
    let server = HttpServer::start(move |_| {
        (
            200,
            vec![("content-type", "application/json".to_owned())],
            answer.to_string(),
        )
    });
    with_each_exporter_of("all", |traced| {
        route(
            &traced.node,
            "chat",
            &[("ai-proxy", target(&format!("http://{}", server.address())))],
        );
        traced.node.proxy(&chat("chat", json!({}))).expecting(200);
        let span = &traced.requests(1)[0];
        let names = [
            "operation.name",
            "provider.name",
            "request.model",
            "response.model",
            "usage.input_tokens",
            "usage.output_tokens",
        ];
        assert_eq!(
            names.map(|name| attribute(span, &format!("gen_ai.{name}")).unwrap_or_default()),
            ["chat", "vllm", "small", "small-1", "7", "3"]
        );
    });
}

#[test]
fn the_span_of_a_refused_call_names_the_model() {
    let server = HttpServer::start(|_| (429, Vec::new(), String::new()));
    with_each_exporter_of("all", |traced| {
        let config = target(&format!("http://{}", server.address()));
        route(&traced.node, "chat", &[("ai-proxy", config)]);
        traced.node.proxy(&chat("chat", json!({}))).expecting(429);
        let model = attribute(&traced.requests(1)[0], "gen_ai.request.model");
        assert_eq!(model.as_deref(), Some("small"));
    });
}
