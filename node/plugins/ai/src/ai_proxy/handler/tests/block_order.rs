//! Tests that an assistant turn from Claude is sent back to Claude unchanged in the next request, whichever API the
//! client uses.

use super::{
    anthropic,
    exchanges::{append, call, content_of, events, output_of, rounds, sent, whole},
};
use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, json};
use troop_plugins_testing::TestResult;

/// Generates a random assistant turn with thinking blocks and a tool call. `has_server_tools` adds tools that Anthropic
/// runs, which only chat clients can request.
fn turn(random: &mut StdRng, has_server_tools: bool) -> Vec<Value> {
    let thought = |at: usize| json!({"type": "thinking", "thinking": format!("hm {at}"), "signature": format!("s{at}")});
    let used = |kind: &str, at: usize| json!({"type": kind, "id": format!("c{at}"), "name": "f", "input": {"at": at}});
    let text = |text: &str| json!({"type": "text", "text": text});
    let mut turn = Vec::new();
    for at in 0..random.random_range(0..7) {
        match random.random_range(0..9) {
            0 | 1 => turn.push(thought(at)),
            2 | 3 => turn.push(used("tool_use", at)),
            4 => turn.push(json!({"type": "redacted_thinking", "data": format!("d{at}")})),
            5 => turn.extend([text("\n\n"), thought(at)]),
            6 if has_server_tools => {
                let found =
                    json!({"type": "web_search_tool_result", "tool_use_id": format!("c{at}"), "content": []});
                turn.extend([thought(at), used("server_tool_use", at), found]);
            }
            _ => turn.push(text(
                ["plain", "Zürich ", " 東京🌧"].choose(random).expect("a text"),
            )),
        }
    }
    for block in [thought(10), used("tool_use", 11)] {
        turn.insert(random.random_range(0..=turn.len()), block);
    }
    turn
}

fn answers(turn: &[Value], streams: bool) -> Vec<Value> {
    if !streams {
        return vec![json!({"content": turn, "stop_reason": "tool_use"})];
    }
    let mut events = Vec::new();
    for (index, block) in turn.iter().enumerate() {
        let (mut start, mut deltas) = (block.clone(), Vec::new());
        for name in ["text", "thinking", "signature", "input"] {
            let (kind, member, text) = match block.get(name) {
                None => continue,
                Some(Value::String(text)) => (format!("{name}_delta"), name, text.clone()),
                Some(input) => ("input_json_delta".to_owned(), "partial_json", input.to_string()),
            };
            start[name] = if name == "input" { json!({}) } else { json!("") };
            deltas.extend(text.chars().map(|letter| json!({"type": kind, member: letter})));
        }
        events.push(json!({"type": "content_block_start", "index": index, "content_block": start}));
        events.extend(
            deltas
                .iter()
                .map(|delta| json!({"type": "content_block_delta", "index": index, "delta": delta})),
        );
        events.push(json!({"type": "content_block_stop", "index": index}));
    }
    events.push(json!({"type": "message_delta", "delta": {"stop_reason": "tool_use"}}));
    events.push(json!({"type": "message_stop"}));
    events
}

/// Builds the assistant message that a careful client would send back. Like OpenAI's JavaScript SDK, it concatenates
/// only text and tool call deltas.
fn message_of(result: &TestResult) -> Value {
    if result.replaced.is_some() {
        let received = whole(result)["choices"][0]["message"].take();
        return json!({"role": "assistant", "content": received["content"], "tool_calls": received["tool_calls"], "thinking_blocks": received["thinking_blocks"]});
    }
    let (mut message, mut calls) = (json!({"role": "assistant"}), Vec::<Value>::new());
    for event in events(result) {
        let (delta, call) = (
            &event["choices"][0]["delta"],
            &event["choices"][0]["delta"]["tool_calls"][0],
        );
        append(&mut message["content"], &delta["content"]);
        if let Some(thoughts) = delta.get("thinking_blocks") {
            message["thinking_blocks"] = thoughts.clone();
        }
        match calls.last_mut() {
            _ if call["id"].is_string() => calls.push(call.clone()),
            Some(last) => append(&mut last["function"]["arguments"], &call["function"]["arguments"]),
            None => {}
        }
    }
    message["tool_calls"] = calls.into();
    message
}

/// Returns the configuration for Claude on Vertex AI. For this provider, a request with `context_management` is
/// translated instead of passed through.
fn vertex() -> Value {
    let options = json!({"gemini": {"api_endpoint": "h", "project_id": "p", "location_id": "l"}});
    json!({"route_type": "llm/v1/chat", "llm_format": "anthropic", "model": {"provider": "gemini", "name": "claude", "options": options}})
}

/// Returns the assistant turn as Claude receives it in the client's next request.
fn sent_back(api: &str, turn: &[Value], streams: bool) -> Value {
    let (config, target, list, mut request) = match api {
        "chat" => (anthropic(json!({})), "/", "messages", json!({})),
        "responses" => (anthropic(json!({})), "/v1/responses", "input", json!({})),
        _ => (vertex(), "/", "messages", json!({"context_management": {}})),
    };
    let mut history = vec![json!({"role": "user", "content": "q"})];
    (request[list], request["stream"]) = (history.clone().into(), streams.into());
    let first = call(config.clone(), target, &request, &answers(turn, streams));
    let ids = turn
        .iter()
        .filter(|block| block["type"] == "tool_use")
        .map(|block| &block["id"]);
    match api {
        "chat" => {
            history.push(message_of(&first));
            history.extend(ids.map(|id| json!({"role": "tool", "tool_call_id": id, "content": "r"})));
        }
        "responses" => {
            history.extend(output_of(&first));
            history
                .extend(ids.map(|id| json!({"type": "function_call_output", "call_id": id, "output": "r"})));
        }
        _ => {
            let results: Vec<Value> = ids
                .map(|id| json!({"type": "tool_result", "tool_use_id": id}))
                .collect();
            history.push(json!({"role": "assistant", "content": content_of(&first)}));
            history.push(json!({"role": "user", "content": results}));
        }
    }
    request[list] = history.into();
    sent(&call(config, target, &request, &[]))["messages"][1]["content"].take()
}

#[test]
fn a_generated_turn_of_claude_comes_back_unchanged() {
    let mut interleaved = 0;
    for (seed, mut random) in rounds(60) {
        for api in ["chat", "responses", "messages"] {
            let turn = turn(&mut random, api == "chat");
            let mut after_call = turn.iter().skip_while(|block| block["type"] != "tool_use");
            interleaved += usize::from(after_call.any(|block| block["type"] == "thinking"));
            for streams in [false, true] {
                let replay = format!("{api}, streams: {streams}, TROOP_PROPERTY_SEED={seed}");
                assert_eq!(sent_back(api, &turn, streams), json!(turn), "{replay}");
            }
        }
    }
    assert!(interleaved > 60, "{interleaved}");
}

fn interleaved() -> Vec<Value> {
    let thought = |at: u8| json!({"type": "thinking", "thinking": "hm", "signature": format!("s{at}")});
    let used = |id: &str| json!({"type": "tool_use", "id": id, "name": "f", "input": {}});
    let text = |text: &str| json!({"type": "text", "text": text});
    vec![
        thought(0),
        text("one"),
        used("a"),
        thought(1),
        text("two"),
        used("b"),
    ]
}

/// Builds a chat request that ends with Claude's turn from `interleaved()` and the results of its tool calls.
fn chat_with_turn(edit: impl Fn(&mut Value)) -> Value {
    let question = json!({"role": "user", "content": "q"});
    let first = call(
        anthropic(json!({})),
        "/",
        &json!({"messages": [question]}),
        &answers(&interleaved(), false),
    );
    let mut message = message_of(&first);
    edit(&mut message);
    let result = |id: &str| json!({"role": "tool", "tool_call_id": id, "content": "r"});
    json!({"messages": [question, message, result("a"), result("b")]})
}

#[test]
fn an_edited_turn_loses_no_block() {
    for (content, texts) in [
        ("o東京", vec!["o", "東京"]),
        ("x", vec!["x"]),
        ("one two three", vec!["one", " two three"]),
    ] {
        let request = chat_with_turn(|message| message["content"] = content.into());
        let body = sent(&call(anthropic(json!({})), "/", &request, &[]));
        let blocks = body["messages"][1]["content"].as_array().expect("a list");
        let own: Vec<&str> = blocks.iter().filter_map(|block| block["text"].as_str()).collect();
        assert_eq!((own.clone(), blocks.len() - own.len()), (texts, 4));
    }
}

#[test]
fn another_provider_takes_over_a_chat_with_claudes_thoughts() {
    for (provider, options) in [
        ("gemini", json!({})),
        ("cohere", json!({})),
        ("ollama", json!({"upstream_url": "http://h.test"})),
        ("mistral", json!({"mistral_format": "openai"})),
    ] {
        let config = json!({"route_type": "llm/v1/chat", "model": {"provider": provider, "name": "m", "options": options}});
        let body = sent(&call(config, "/", &chat_with_turn(|_| ()), &[])).to_string();
        assert!(
            body.contains("two") && !body.contains("hm") && !body.contains("block_order"),
            "{body}"
        );
    }
}

#[tokio::test]
async fn a_client_that_takes_one_call_gets_no_thoughts_after_it() {
    let model = json!({"provider": "bedrock", "name": "claude", "options": {"bedrock": {"aws_region": "r"}}});
    let auth = json!({"aws_access_key_id": "AKID", "aws_secret_access_key": "secret"});
    let config = json!({"route_type": "llm/v1/responses", "model": model, "auth": auth});
    let thought = json!({"reasoningContent": {"reasoningText": {"text": "hm", "signature": "s"}}});
    let used = |id: &str| json!({"toolUse": {"toolUseId": id, "name": "f", "input": {}}});
    let content = json!([thought, used("a"), thought, used("b")]);
    let answer = json!({"output": {"message": {"content": content}}, "stopReason": "tool_use"});
    let request =
        json!({"input": "q", "parallel_tool_calls": false, "tools": [{"type": "function", "name": "f"}]});
    let output = output_of(&call(config, "/", &request, &[answer]));
    let kinds: Vec<&Value> = output.iter().map(|item| &item["type"]).collect();
    assert_eq!(kinds, ["reasoning", "function_call"]);
}
