//! Tests that translate the same chat into each provider format.

use super::*;
use crate::answer::Outcome;
use serde_json::{Value, json};

fn translated_with(format: Format, request: Value, options: &Sampling) -> Result<Value, String> {
    let route_type = if request["prompt"].is_null() {
        RouteType::Chat
    } else {
        RouteType::Completions
    };
    format
        .request(request.into(), route_type, options)
        .map(|body| json!(body))
}

fn translated(format: Format, request: Value) -> Result<Value, String> {
    translated_with(format, request, &Sampling::default())
}

fn chat() -> Value {
    json!({
        "model": "m", "max_tokens": 9, "stop": "x",
        "messages": [
            {"role": "system", "content": "s"}, {"role": "user", "content": "q"},
            {"role": "assistant", "content": "a"}, {"role": "user", "content": [{"type": "text", "text": "r"}]},
        ],
    })
}

#[track_caller]
fn check(format: Format, expected: Value) {
    let options = Sampling {
        temperature: Some(0.5),
        ..Sampling::default()
    };
    let translated = translated_with(format, chat(), &options);
    assert_eq!(translated, Ok(expected), "{format:?}");
}

#[test]
fn a_chat_is_translated_for_each_provider() {
    let mut own = chat();
    own["temperature"] = json!(0.5);
    check(Format::OpenAi, own);
    check(
        Format::Anthropic,
        json!({
            "model": "m", "temperature": 0.5, "max_tokens": 9, "stop_sequences": ["x"], "system": "s",
            "messages": [
                {"role": "user", "content": "q"}, {"role": "assistant", "content": "a"},
                {"role": "user", "content": "r"},
            ],
        }),
    );
    check(
        Format::Cohere,
        json!({
            "model": "m", "temperature": 0.5, "max_tokens": 9, "stop_sequences": ["x"], "message": "r",
            "chat_history": [
                {"role": "SYSTEM", "message": "s"}, {"role": "USER", "message": "q"}, {"role": "CHATBOT", "message": "a"},
            ],
        }),
    );
    check(
        Format::Gemini,
        json!({
            "contents": [
                {"role": "user", "parts": [{"text": "q"}]}, {"role": "model", "parts": [{"text": "a"}]},
                {"role": "user", "parts": [{"text": "r"}]},
            ],
            "systemInstruction": {"parts": [{"text": "s"}]},
            "generationConfig": {"temperature": 0.5, "maxOutputTokens": 9, "stopSequences": ["x"]},
        }),
    );
    check(
        Format::Bedrock,
        json!({
            "messages": [
                {"role": "user", "content": [{"text": "q"}]}, {"role": "assistant", "content": [{"text": "a"}]},
                {"role": "user", "content": [{"text": "r"}]},
            ],
            "system": [{"text": "s"}],
            "inferenceConfig": {"temperature": 0.5, "maxTokens": 9, "stopSequences": ["x"]},
        }),
    );
    let mut messages = chat()["messages"].clone();
    messages[3]["content"] = json!("r");
    check(
        Format::Ollama,
        json!({
            "model": "m", "messages": messages, "stream": false,
            "options": {"temperature": 0.5, "num_predict": 9, "stop": ["x"]},
        }),
    );
    let marked = "<s>[INST] <<SYS>>\ns\n<</SYS>>\n\nq [/INST] a </s><s>[INST] r [/INST]";
    check(
        Format::Llama2,
        json!({"inputs": marked, "parameters": {
            "max_new_tokens": 9, "temperature": 0.5, "stop": ["x"], "return_full_text": false, "details": true,
        }}),
    );
}

#[test]
fn responses_are_read_in_each_format() {
    for (format, response) in [
        (
            Format::OpenAi,
            json!({"choices": [{"message": {"content": "t"}, "finish_reason": "length"}], "usage": {"prompt_tokens": 3, "completion_tokens": 4}}),
        ),
        (
            Format::Anthropic,
            json!({"content": [{"type": "text", "text": "t"}], "stop_reason": "max_tokens", "usage": {"input_tokens": 3, "output_tokens": 4}}),
        ),
        (
            Format::Cohere,
            json!({"text": "t", "finish_reason": "MAX_TOKENS", "meta": {"billed_units": {"input_tokens": 3, "output_tokens": 4}}}),
        ),
        (
            Format::Gemini,
            json!({"candidates": [{"content": {"parts": [{"text": "t"}]}, "finishReason": "MAX_TOKENS"}], "usageMetadata": {"promptTokenCount": 3, "candidatesTokenCount": 4}}),
        ),
        (
            Format::Bedrock,
            json!({"output": {"message": {"content": [{"text": "t"}]}}, "stopReason": "max_tokens", "usage": {"inputTokens": 3, "outputTokens": 4}}),
        ),
        (
            Format::Ollama,
            json!({"message": {"content": "t"}, "done": true, "done_reason": "length", "prompt_eval_count": 3, "eval_count": 4}),
        ),
    ] {
        let answer = format.answer(response.into()).expect("an answer");
        let outcome = answer.finish.map(|finish| finish.outcome);
        assert_eq!(
            (&*answer.text, outcome),
            ("t", Some(Outcome::Length)),
            "{format:?}"
        );
        assert_eq!(format.answer(json!({"error": "x"}).into()), None, "{format:?}");
    }
    let generated = json!([{"generated_text": "[INST] q [/INST] t"}]);
    let answer = Format::Llama2.answer(generated.into());
    assert_eq!(answer.map(|answer| answer.text), Some("t".to_owned()));
}

/// Returns a chat request with two tool calls, their results, and a `tool_choice`.
fn chat_with_tools() -> Value {
    let call =
        |id: &str| json!({"id": id, "type": "function", "function": {"name": "f", "arguments": "{\"a\":1}"}});
    let schema = json!({"$schema": "s", "type": "object", "additionalProperties": false});
    json!({
        "messages": [
            {"role": "user", "content": "q"},
            {"role": "assistant", "content": null, "tool_calls": [call("1"), call("2")]},
            {"role": "tool", "tool_call_id": "1", "content": "{\"b\":2}"},
            {"role": "tool", "tool_call_id": "2", "content": "text"},
        ],
        "tools": [{"type": "function", "function": {"name": "f", "description": "d", "parameters": schema}}],
        "tool_choice": {"type": "function", "function": {"name": "f"}},
    })
}

#[track_caller]
fn check_tools(format: Format, expected: Value) {
    let translated = translated(format, chat_with_tools());
    assert_eq!(translated, Ok(expected), "{format:?}");
}

#[test]
fn calls_of_tools_and_their_results_are_translated_for_each_provider() {
    let schema = json!({"type": "object", "additionalProperties": false});
    let call = json!({"functionCall": {"name": "f", "args": {"a": 1}}});
    let first =
        json!({"functionCall": call["functionCall"], "thoughtSignature": "skip_thought_signature_validator"});
    let result = |response: Value| json!({"functionResponse": {"name": "f", "response": response}});
    check_tools(
        Format::Gemini,
        json!({
            "contents": [
                {"role": "user", "parts": [{"text": "q"}]},
                {"role": "model", "parts": [first, call]},
                {"role": "user", "parts": [result(json!({"b": 2})), result(json!({"output": "text"}))]},
            ],
            "tools": [{"functionDeclarations": [{"name": "f", "description": "d", "parametersJsonSchema": schema}]}],
            "toolConfig": {"functionCallingConfig": {"mode": "ANY", "allowedFunctionNames": ["f"]}},
        }),
    );
    let call = |id: &str| json!({"toolUse": {"toolUseId": id, "name": "f", "input": {"a": 1}}});
    let result = |id: &str, text: &str| json!({"toolResult": {"toolUseId": id, "content": [{"text": text}]}});
    check_tools(
        Format::Bedrock,
        json!({
            "messages": [
                {"role": "user", "content": [{"text": "q"}]},
                {"role": "assistant", "content": [call("1"), call("2")]},
                {"role": "user", "content": [result("1", "{\"b\":2}"), result("2", "text")]},
            ],
            "toolConfig": {
                "tools": [{"toolSpec": {"name": "f", "description": "d", "inputSchema": {"json": schema}}}],
                "toolChoice": {"tool": {"name": "f"}},
            },
        }),
    );
    let call = |id: &str| json!({"type": "tool_use", "id": id, "name": "f", "input": {"a": 1}});
    let result = |id: &str, text: &str| json!({"type": "tool_result", "tool_use_id": id, "content": text});
    check_tools(
        Format::Anthropic,
        json!({
            "max_tokens": 4_096,
            "messages": [
                {"role": "user", "content": "q"},
                {"role": "assistant", "content": [call("1"), call("2")]},
                {"role": "user", "content": [result("1", "{\"b\":2}"), result("2", "text")]},
            ],
            "tools": [{"name": "f", "description": "d", "input_schema": schema}],
            "tool_choice": {"type": "tool", "name": "f"},
        }),
    );
    let call = json!({"function": {"name": "f", "arguments": {"a": 1}}});
    let result = |text: &str| json!({"role": "tool", "tool_name": "f", "content": text});
    let mut request = chat_with_tools();
    request["tool_choice"] = "auto".into();
    assert_eq!(
        translated(Format::Ollama, request),
        Ok(json!({
            "messages": [
                {"role": "user", "content": "q"}, {"role": "assistant", "content": "", "tool_calls": [call, call]},
                result("{\"b\":2}"), result("text"),
            ],
            "tools": chat_with_tools()["tools"], "stream": false,
        })),
    );
}

#[test]
fn calls_of_tools_are_read_in_each_format() {
    for (format, response) in [
        (
            Format::Gemini,
            json!({"candidates": [{"content": {"parts": [{"functionCall": {"name": "f", "args": {"a": 1}}}]}, "finishReason": "STOP"}]}),
        ),
        (
            Format::Bedrock,
            json!({"output": {"message": {"content": [{"toolUse": {"toolUseId": "1", "name": "f", "input": {"a": 1}}}]}}, "stopReason": "tool_use"}),
        ),
        (
            Format::Ollama,
            json!({"message": {"content": "", "tool_calls": [{"function": {"name": "f", "arguments": {"a": 1}}}]}, "done": true}),
        ),
    ] {
        let answer = format.answer(response.into()).expect("an answer");
        let response = json!(openai::Envelope::new(None, "m", RouteType::Chat).response(answer, Json::Null));
        assert_eq!(
            response["choices"][0]["finish_reason"], "tool_calls",
            "{format:?}"
        );
        let call = &response["choices"][0]["message"]["tool_calls"][0];
        assert_eq!(call["function"], json!({"name": "f", "arguments": "{\"a\":1}"}));
        assert!(call["id"].is_string(), "{format:?}");
    }
}

#[test]
fn images_are_translated_or_refused() {
    let message = |url: &str| {
        let image = json!({"type": "image_url", "image_url": {"url": url}});
        json!({"messages": [{"role": "user", "content": [image]}]})
    };
    let translated = |format: Format, url: &str| {
        let request = translated(format, message(url));
        request.map(|request| match format {
            Format::Gemini => request["contents"][0]["parts"][0].clone(),
            Format::Ollama => request["messages"][0]["images"].clone(),
            _ => request["messages"][0]["content"][0].clone(),
        })
    };
    for (format, expected) in [
        (
            Format::Anthropic,
            json!({"type": "image", "source": {"type": "base64", "media_type": "image/png", "data": "QQ=="}}),
        ),
        (
            Format::Gemini,
            json!({"inlineData": {"mimeType": "image/png", "data": "QQ=="}}),
        ),
        (
            Format::Bedrock,
            json!({"image": {"format": "png", "source": {"bytes": "QQ=="}}}),
        ),
        (Format::Ollama, json!(["QQ=="])),
    ] {
        assert_eq!(translated(format, "data:image/png;base64,QQ=="), Ok(expected));
    }
    assert!(translated(Format::Gemini, "https://a.test/b.png").is_err());
    assert!(translated(Format::Cohere, "data:image/png;base64,QQ==").is_err());
}

#[test]
fn the_newer_name_of_the_limit_counts_for_all_providers() {
    let request = json!({"prompt": "p", "max_completion_tokens": 9});
    let body = translated(Format::Anthropic, request.clone());
    assert_eq!(body.expect("a request")["max_tokens"], 9);
    let options = Sampling {
        max_tokens: Some(7),
        ..Sampling::default()
    };
    let expected = json!({"prompt": "p", "max_completion_tokens": 7, "max_tokens": 7});
    assert_eq!(translated_with(Format::OpenAi, request, &options), Ok(expected));
}

#[test]
fn members_of_the_provider_do_not_get_around_the_limit_of_the_configuration() {
    let options = Sampling {
        max_tokens: Some(7),
        ..Sampling::default()
    };
    for (format, name, value) in [
        (
            Format::Gemini,
            "generation_config",
            json!({"max_output_tokens": 9}),
        ),
        (Format::Ollama, "options", json!({"NUM_PREDICT": 9})),
        (Format::Inputs, "parameters", json!({"max_new_tokens": 9})),
    ] {
        let refusal = translated_with(format, json!({"prompt": "p", name: value}), &options).expect_err(name);
        assert!(
            refusal.starts_with(name) && refusal.contains("contradicts"),
            "{refusal}"
        );
    }
}

#[test]
fn an_unknown_member_is_refused_by_name_at_any_depth() {
    let mut request = chat_with_tools();
    request["messages"][0]["content"] = json!([{"type": "text", "text": "q"}]);
    request["tool_choice"] = "auto".into();
    request["stream_options"] = json!({});
    request["response_format"] = json!({"type": "text"});
    for format in [
        Format::Anthropic,
        Format::Bedrock,
        Format::Cohere,
        Format::Gemini,
        Format::Ollama,
    ] {
        assert!(translated(format, request.clone()).is_ok(), "{format:?}");
        for (pointer, path) in [
            ("", "novel"),
            ("/messages/0", "messages[0].novel"),
            ("/messages/0/content/0", "messages[0].content[0].novel"),
            ("/messages/1/tool_calls/1", "messages[1].tool_calls[1].novel"),
            (
                "/messages/1/tool_calls/1/function",
                "messages[1].tool_calls[1].function.novel",
            ),
            ("/messages/2", "messages[2].novel"),
            ("/tools/0", "tools[0].novel"),
            ("/tools/0/function", "tools[0].function.novel"),
            ("/stream_options", "stream_options.novel"),
            ("/response_format", "response_format.novel"),
        ] {
            let mut request = request.clone();
            request.pointer_mut(pointer).expect("an object")["novel"] = 1.into();
            let expected = format!("{path} is not supported for this provider");
            assert_eq!(translated(format, request), Err(expected), "{format:?}");
        }
    }
}

#[test]
fn what_a_provider_cannot_do_is_an_error() {
    let streamed = json!({"prompt": "p", "stream": true});
    assert!(translated(Format::Inputs, streamed).is_err());
    assert!(translated(Format::Ollama, chat_with_tools()).is_err());
}

#[test]
fn no_other_spelling_gets_past_the_configured_limit() {
    let options = Sampling {
        max_tokens: Some(16),
        ..Sampling::default()
    };
    let names = [
        "n_predict",
        "num_predict",
        "max_new_tokens",
        "MAX_TOKENS",
        "max_token\u{17f}",
        "maxOutputTokens",
        "max_gen_len",
    ];
    for (format, holder) in [
        (Format::OpenAi, None),
        (Format::OpenAi, Some("extra_body")),
        (Format::OpenAi, Some("options")),
        (Format::Bedrock, Some("additionalModelRequestFields")),
    ] {
        for name in names {
            let mut request = chat();
            match holder {
                Some(holder) => request[holder][name] = 7777.into(),
                None => request[name] = 7777.into(),
            }
            let sent = translated_with(format, request, &options).unwrap().to_string();
            assert!(sent.contains(":16") && !sent.contains("7777"), "{sent}");
        }
    }
}
