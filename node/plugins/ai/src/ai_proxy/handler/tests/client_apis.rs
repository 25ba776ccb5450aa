//! Tests of clients that use Anthropic's Messages API or OpenAI's Responses API with models of other providers.

use super::{
    anthropic,
    exchanges::{call, events, sent},
};
use serde_json::{Value, json};
use troop_plugin_api::ReplyBody;

fn for_messages(provider: &str, name: &str, options: Value) -> Value {
    json!({
        "route_type": "llm/v1/chat", "llm_format": "anthropic",
        "auth": {"aws_access_key_id": "AKID", "aws_secret_access_key": "secret"},
        "model": {"provider": provider, "name": name, "options": options},
    })
}

fn openai() -> Value {
    for_messages("openai", "m", json!({}))
}

/// Returns the request that a coding agent sends in the second turn of a conversation.
fn turn() -> Value {
    json!({
        "max_tokens": 32_000, "thinking": {"type": "enabled", "budget_tokens": 31_999}, "metadata": {"user_id": "{}"},
        "system": [{"type": "text", "text": "s", "cache_control": {"type": "ephemeral"}}],
        "tools": [{"name": "f", "input_schema": {"type": "object"}}],
        "messages": [
            {"role": "user", "content": "q"},
            {"role": "assistant", "content": [
                {"type": "thinking", "thinking": "t", "signature": "sig"},
                {"type": "tool_use", "id": "a", "name": "f", "input": {}},
            ]},
            {"role": "user", "content": [{"type": "tool_result", "tool_use_id": "a", "content": "r", "is_error": true}]},
        ],
    })
}

#[tokio::test]
async fn messages_reach_each_provider_in_its_format() {
    let bedrock = for_messages(
        "bedrock",
        "anthropic.claude",
        json!({"max_tokens": 8_192, "bedrock": {"aws_region": "r"}}),
    );
    let vertex = json!({"gemini": {"api_endpoint": "h", "project_id": "p", "location_id": "l"}});
    let gemini = for_messages("gemini", "gemini-2", vertex.clone());
    let claude = for_messages("gemini", "claude@1", vertex);
    let native = anthropic(json!({"llm_format": "anthropic"}));
    for (config, pointer, expected) in [
        (&openai(), "/messages/0/content", json!("s")),
        (&openai(), "/messages/3/content", json!("Error:\nr")),
        (&openai(), "/tools/0/function/parameters/type", json!("object")),
        (&bedrock, "/system/1/cachePoint/type", json!("default")),
        (
            &bedrock,
            "/additionalModelRequestFields/thinking/budget_tokens",
            json!(4_096),
        ),
        (&gemini, "/contents/2/parts/0/functionResponse/name", json!("f")),
        (&claude, "/anthropic_version", json!("vertex-2023-10-16")),
        (&claude, "/messages/1", turn()["messages"][1].clone()),
        (&native, "/messages", turn()["messages"].clone()),
    ] {
        let body = sent(&call(config.clone(), "/v1/messages", &turn(), &[]));
        assert_eq!(body.pointer(pointer), Some(&expected), "{pointer} in {body}");
    }
    let path = call(claude, "/v1/messages", &turn(), &[]).path.expect("a path");
    assert!(path.ends_with("/anthropic/models/claude@1:rawPredict"), "{path}");
}

#[test]
fn a_whole_chat_becomes_a_message() {
    let calls = json!([{"id": "b", "function": {"name": "f", "arguments": "{\"x\":1}"}}]);
    let answer = json!({
        "choices": [{"message": {"content": "a", "tool_calls": calls}, "finish_reason": "tool_calls"}],
        "usage": {"prompt_tokens": 10, "completion_tokens": 2, "prompt_tokens_details": {"cached_tokens": 7}},
    });
    let reply = call(openai(), "/", &turn(), &[answer])
        .replaced
        .expect("a response");
    let ReplyBody::Exact { bytes, .. } = reply.body else {
        panic!("no exact body");
    };
    let message: Value = serde_json::from_slice(&bytes).expect("JSON");
    assert_eq!(message["content"][1]["input"], json!({"x": 1}));
    assert_eq!(message["stop_reason"], "tool_use");
    assert_eq!(message["usage"]["input_tokens"], 3);
}

#[test]
fn mixed_calls_are_streamed_one_by_one_and_only_a_whole_stream_stops() {
    let piece = |index: u8, name: Option<&str>, arguments: &str| {
        let call = json!({"index": index, "id": name, "function": {"name": name, "arguments": arguments}});
        json!({"choices": [{"delta": {"tool_calls": [call]}}]})
    };
    let end = json!({"choices": [{"delta": {}, "finish_reason": "tool_calls"}]});
    let all = [
        piece(0, Some("f"), "{"),
        piece(1, Some("g"), ""),
        piece(0, None, "}"),
        end.clone(),
    ];
    let request = json!({"stream": true, "messages": [{"role": "user", "content": "q"}]});
    let told = |answers: &[Value]| {
        let events = events(&call(openai(), "/", &request, answers));
        let words = events
            .iter()
            .filter_map(|event| event["delta"]["partial_json"].as_str().or(event["type"].as_str()));
        words.collect::<Vec<_>>().join(" ").replace("content_block_", "")
    };
    assert_eq!(
        told(&all),
        "message_start start { } stop start {} stop message_delta message_stop"
    );
    assert_eq!(told(&all[..1]), "message_start start { error");
    assert_eq!(told(&[all[0].clone(), end]), "message_start start { error");
}

#[test]
fn a_streamed_response_of_anthropic_is_the_input_of_the_next() {
    let thinking = json!({"type": "thinking", "thinking": "t", "signature": "sig"});
    let used = json!({"type": "tool_use", "id": "a", "name": "f", "input": {"x": 1}});
    let answers = [
        json!({"type": "content_block_start", "index": 0, "content_block": thinking}),
        json!({"type": "content_block_start", "index": 1, "content_block": used}),
        json!({"type": "message_stop"}),
    ];
    let request = json!({"input": "q", "stream": true, "tools": [{"type": "function", "name": "f"}]});
    let first = call(anthropic(json!({})), "/v1/responses", &request, &answers);
    assert_eq!(sent(&first)["tools"][0]["name"], "f");
    let last = events(&first).pop().expect("an event");
    assert_eq!(last["type"], "response.completed");
    let output = &last["response"]["output"];
    let result = json!({"type": "function_call_output", "call_id": "a", "output": "r"});
    let request = json!({"input": [{"role": "user", "content": "q"}, output[0], output[1], result]});
    let second = sent(&call(
        anthropic(json!({"route_type": "llm/v1/responses"})),
        "/",
        &request,
        &[],
    ));
    assert_eq!(second["messages"][1]["content"], json!([thinking, used]));
    assert_eq!(second["messages"][2]["content"][0]["tool_use_id"], "a");
}

#[test]
fn counts_and_what_cannot_be_translated_reach_no_model() {
    let stored = json!({"input": "q", "previous_response_id": "r"});
    for (config, path, request, status, word) in [
        (openai(), "/v1/messages/count_tokens", turn(), 200, "input_tokens"),
        (
            openai(),
            "/",
            json!({"tools": [{"type": "bash_1"}]}),
            400,
            "bash_1",
        ),
        (
            anthropic(json!({})),
            "/v1/responses",
            stored,
            400,
            "previous_response_id",
        ),
    ] {
        let (own, text) = call(config, path, &request, &[]).refused().expect("a reply");
        assert!(own == status && text.contains(word), "{own} {text}");
    }
}

#[test]
fn claude_code_changes_tools_and_effort_within_a_chat() {
    let mut request = turn();
    request["thinking"] = json!({"type": "adaptive", "display": "omitted"});
    request["context_management"] = json!({"edits": [{"type": "clear_thinking_20251015", "keep": "all"}]});
    request["system"] = json!([{"type": "text", "text": "x-anthropic-billing-header: cc_version=2;"}]);
    request["messages"][2]["content"][0]["content"] = json!([{"type": "tool_reference", "tool_name": "g"}]);
    let late = json!({"role": "system", "output_config": {"effort": "low"}, "content": [
        {"type": "text", "text": "late"},
        {"type": "tool_addition", "tool": {"type": "tool_definition", "definition": {"name": "g"}}},
        {"type": "tool_removal", "tool": {"type": "tool_reference", "name": "f"}},
    ]});
    request["messages"].as_array_mut().expect("a list").push(late);
    let vertex = json!({"gemini": {"api_endpoint": "h", "project_id": "p", "location_id": "l"}});
    let newer = for_messages("gemini", "claude-opus-4-6", vertex.clone());
    let older = for_messages("gemini", "claude-haiku-4-5", vertex);
    let other = for_messages("deepseek", "m", json!({}));
    for (config, pointer, expected) in [
        (&openai(), "/messages/3/content", Some("late")),
        (&other, "/messages/0/content", Some("late")),
        (&other, "/messages/3/content", Some("Error:\ng is available.")),
        (&other, "/tools/0/function/name", Some("g")),
        (&newer, "/output_config/effort", Some("low")),
        (&newer, "/context_management/edits/0/keep", None),
        (&older, "/thinking/type", None),
    ] {
        let body = sent(&call(config.clone(), "/v1/messages", &request, &[]));
        assert_eq!(body.pointer(pointer).and_then(Value::as_str), expected, "{body}");
    }
}

#[test]
fn each_kind_of_codexs_tools_is_called_once_and_comes_back_in_the_next_turn() {
    let config =
        json!({"route_type": "llm/v1/responses", "model": {"provider": "gemini", "name": "gemini-2"}});
    let group = |name: &str, tool: Value| json!({"type": "namespace", "name": name, "tools": [tool]});
    let custom = group("functions", json!({"type": "custom", "name": "exec"}));
    let clock = group("clock", json!({"type": "function", "name": "sleep"}));
    let long = group(&"n".repeat(64), json!({"type": "function", "name": "f"}));
    let first = json!({
        "stream": true, "parallel_tool_calls": false, "reasoning": {"effort": "low", "context": "all_turns"},
        "tools": [{"type": "tool_search", "execution": "client"}, {"type": "web_search"}],
        "input": [
            {"type": "additional_tools", "role": "developer", "tools": [custom, clock, long]},
            {"type": "agent_message", "content": [{"type": "encrypted_content", "encrypted_content": "q"}]},
        ],
    });
    let ask = |request: &Value, answers: &[Value]| call(anthropic(config.clone()), "/", request, answers);
    let functions = sent(&ask(&first, &[]))["tools"][0]["functionDeclarations"].take();
    for (at, pointer, expected, result) in [
        (0_usize, "/arguments/input", "x", "tool_search_output"),
        (1, "/input", "x", "custom_tool_call_output"),
        (2, "/namespace", "clock", "function_call_output"),
        (3, "/name", "f", "function_call_output"),
    ] {
        let name = functions[at]["name"].as_str().expect("a name");
        assert!(name.len() <= 64, "{name}");
        let part = json!({"functionCall": {"name": name, "args": {"input": "x"}}});
        let answer = json!({"candidates": [{"content": {"parts": [part, part]}, "finishReason": "STOP"}]});
        let last = events(&ask(&first, &[answer])).pop().expect("an event");
        let output = &last["response"]["output"];
        assert_eq!(output[0].pointer(pointer), Some(&json!(expected)), "{last}");
        assert!(output[1].is_null(), "{last}");
        let mut second = first.clone();
        let items = [
            output[0].clone(),
            json!({"type": result, "call_id": output[0]["call_id"]}),
        ];
        second["input"].as_array_mut().expect("a list").extend(items);
        assert_eq!(sent(&ask(&second, &[]))["contents"][1]["parts"][0], part);
    }
    let only_search = json!({"input": "q", "tools": [{"type": "web_search"}]});
    assert!(ask(&only_search, &[]).refused().is_some());
}
