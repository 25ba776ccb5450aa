//! The warnings for servers that users run themselves, and the spans of calls to models.

use serde_json::{Value, json};
use troop_tests::node::Node;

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
