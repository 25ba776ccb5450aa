//! Tests that, on a chat route, a Messages API request reaches Claude unchanged and the response reaches the client
//! unchanged.

use super::{
    anthropic, chat,
    exchanges::{rounds, sent},
    run,
};
use rand::RngExt as _;
use serde_json::{Value, json};
use troop_plugins_testing::{TestExchange, TestResult};

fn call(config: Value, body: &str, pieces: Vec<&'static str>) -> TestResult {
    let exchange = TestExchange {
        target: "/v1/messages",
        headers: vec![("anthropic-version", "2023-06-01")],
        ..chat(body.to_owned().leak(), pieces)
    };
    run(config, &exchange)
}

fn request() -> Value {
    let used = json!({"type": "tool_use", "id": "a", "name": "f", "input": {}});
    let result = json!({"type": "tool_result", "tool_use_id": "a", "is_error": true, "content": [{"type": "text", "text": "r"}]});
    json!({
        "model": "claude", "max_tokens": 9_000, "thinking": {"type": "enabled", "budget_tokens": 8_000},
        "system": [{"type": "text", "text": "s"}], "tool_choice": {"type": "auto"},
        "tools": [{"name": "f", "input_schema": {"type": "object"}}, {"type": "web_search_1", "name": "web_search"}],
        "messages": [
            {"role": "user", "content": "q"},
            {"role": "assistant", "content": [{"type": "thinking", "thinking": "t", "signature": "s"}, used]},
            {"role": "user", "content": [result, {"type": "of_next_year"}]},
        ],
    })
}

#[test]
fn members_that_the_gateway_does_not_know_pass_at_any_place() {
    let template = serde_json::to_string_pretty(&request()).expect("JSON");
    for (seed, mut random) in rounds(20) {
        // Parsing and serializing would change how these numbers are written.
        let unknown = r#"{"zz": [1.10, 123456789012345678901234567890], "#;
        let mut pieces = template.split("{\n");
        let mut body = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            body += if random.random_bool(0.3) { unknown } else { "{\n" };
            body += piece;
        }
        let answer = r#"{"content": [{"type": "of_next_year"}], "stop_reason": "new", "zz": 1.10}"#;
        let result = call(anthropic(json!({})), &body, vec![answer]);
        assert_eq!(result.body, Some(body), "TROOP_PROPERTY_SEED={seed}");
        assert_eq!(
            (result.replaced.is_some(), result.pieces.concat()),
            (false, answer.to_owned())
        );
    }
}

#[test]
fn a_stream_passes_with_events_that_the_gateway_does_not_know() {
    let mut request = request();
    request["stream"] = true.into();
    let events = vec![
        "event: new\ndata: {\"type\":\"new\"}\n\n",
        "event: message_stop\ndata: {}\n\n",
    ];
    let result = call(anthropic(json!({})), &request.to_string(), events.clone());
    assert_eq!(sent(&result), request);
    assert_eq!(result.pieces, events);
}

#[test]
fn the_options_of_the_configuration_hold() {
    let options = json!({"anthropic_version": "v", "max_tokens": 4_000, "temperature": 0.5, "top_p": 1});
    let model = json!({"provider": "anthropic", "name": "claude", "options": options});
    let config = anthropic(json!({"model": model, "response_streaming": "always"}));
    let mut expected = request();
    (expected["max_tokens"], expected["thinking"]["budget_tokens"]) = (4_000.into(), 2_000.into());
    (expected["temperature"], expected["stream"]) = (0.5.into(), true.into());
    assert_eq!(
        sent(&call(config.clone(), &request().to_string(), vec![])),
        expected
    );
    let twice = request()
        .to_string()
        .replacen('{', r#"{"model":"other","max_tokens":99999,"#, 1);
    let body = call(config.clone(), &twice, vec![]).body.expect("a body");
    assert!(!body.contains("other") && !body.contains("99999"), "{body}");
    for (name, value) in [
        ("model", json!("other")),
        ("fallbacks", json!([{"model": "other"}])),
    ] {
        let mut request = request();
        request[name] = value;
        assert_eq!(
            call(config.clone(), &request.to_string(), vec![])
                .refused()
                .map(|(status, _)| status),
            Some(400)
        );
    }
}

#[test]
fn vertex_gets_the_model_in_the_path_and_the_version_in_the_body() {
    let options = json!({"gemini": {"api_endpoint": "h", "project_id": "p", "location_id": "l"}});
    let config = json!({"route_type": "llm/v1/chat", "model": {"provider": "gemini", "name": "claude", "options": options}});
    let result = call(config, &request().to_string(), vec![]);
    let mut expected = request();
    expected.as_object_mut().expect("an object").remove("model");
    expected["anthropic_version"] = "vertex-2023-10-16".into();
    assert_eq!(sent(&result), expected);
    assert!(
        result
            .path
            .is_some_and(|path| path.ends_with("/claude:rawPredict"))
    );
}

#[test]
fn a_turn_of_another_model_is_still_adapted() {
    let used = |id: &str| json!({"type": "tool_use", "id": id, "name": "f", "input": {}});
    let plain = json!({"type": "thinking", "thinking": "t", "signature": "troop-unsigned"});
    for (content, id, expected) in [
        (json!([used("functions.f:0")]), "functions.f:0", "call_0_0"),
        (json!([{"type": "text", "text": "\n"}, used("a")]), "a", "a"),
        (json!([plain, used("a")]), "a", "a"),
    ] {
        let request = json!({"messages": [
            {"role": "user", "content": "q"}, {"role": "assistant", "content": content},
            {"role": "user", "content": [{"type": "tool_result", "tool_use_id": id}]},
        ]});
        let body = sent(&call(anthropic(json!({})), &request.to_string(), vec![]));
        assert_eq!(body["messages"][1]["content"], json!([used(expected)]));
    }
}
