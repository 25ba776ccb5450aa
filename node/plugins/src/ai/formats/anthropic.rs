//! Anthropic's messages, and its older completions.

use crate::ai::{
    message::{Answer, call_input, data_url, renamed, split_system, stop_list, text, text_of, tool_call},
    options::RouteType,
};
use serde_json::{Value, json};

/// Anthropic needs a limit. This is what most of its models allow.
const MAX_TOKENS: u32 = 4_096;

pub(super) fn request(request: &Value, route_type: RouteType) -> Value {
    let names = [
        ("model", "model"),
        ("temperature", "temperature"),
        ("top_p", "top_p"),
        ("top_k", "top_k"),
        ("stream", "stream"),
    ];
    let mut own = renamed(request, &names);
    if let Some(stop) = stop_list(request) {
        own.insert("stop_sequences".to_owned(), stop);
    }
    let max_tokens = request.get("max_tokens").filter(|value| !value.is_null());
    let max_tokens = max_tokens.cloned().unwrap_or_else(|| MAX_TOKENS.into());
    if route_type == RouteType::Completions {
        let prompt = request["prompt"].as_str().unwrap_or_default();
        own.insert(
            "prompt".to_owned(),
            format!("\n\nHuman: {prompt}\n\nAssistant:").into(),
        );
        own.insert("max_tokens_to_sample".to_owned(), max_tokens);
        return own.into();
    }
    own.insert("max_tokens".to_owned(), max_tokens);
    let (system, messages) = split_system(request);
    if !system.is_empty() {
        own.insert("system".to_owned(), system.join("\n").into());
    }
    let mut translated = Vec::new();
    for one in messages {
        add(&mut translated, message(one));
    }
    own.insert("messages".to_owned(), translated.into());
    if let Some(tools) = request["tools"].as_array() {
        own.insert("tools".to_owned(), tools.iter().map(tool).collect());
        own.extend(choice(&request["tool_choice"]).map(|choice| ("tool_choice".to_owned(), choice)));
    }
    own.into()
}

fn message(message: &Value) -> Value {
    let content = &message["content"];
    if message["role"] == "tool" {
        let result = json!({"type": "tool_result", "tool_use_id": message["tool_call_id"], "content": text_of(content)});
        return json!({"role": "user", "content": [result]});
    }
    let Some(calls) = message["tool_calls"].as_array() else {
        let content = match content.as_array() {
            Some(parts) => parts.iter().map(part).collect(),
            None => content.clone(),
        };
        return json!({"role": message["role"], "content": content});
    };
    let mut parts = Vec::new();
    if !text_of(content).is_empty() {
        parts.push(json!({"type": "text", "text": text_of(content)}));
    }
    parts.extend(calls.iter().map(|call| {
        json!({"type": "tool_use", "id": call["id"], "name": call["function"]["name"], "input": call_input(call)})
    }));
    json!({"role": "assistant", "content": parts})
}

/// Adds a message. Anthropic refuses the results of tools that were called together unless they are in one message.
fn add(messages: &mut Vec<Value>, mut message: Value) {
    if has_result(&message)
        && let Some(last) = messages.last_mut().filter(|last| has_result(last))
        && let Some(results) = last["content"].as_array_mut()
        && let Some(more) = message["content"].as_array_mut()
    {
        results.append(more);
    } else {
        messages.push(message);
    }
}

fn has_result(message: &Value) -> bool {
    message["content"][0]["type"] == "tool_result"
}

/// Only images look different.
fn part(part: &Value) -> Value {
    let Some(url) = part["image_url"]["url"].as_str() else {
        return part.clone();
    };
    let source = match data_url(url) {
        Some((media_type, data)) => json!({"type": "base64", "media_type": media_type, "data": data}),
        None => json!({"type": "url", "url": url}),
    };
    json!({"type": "image", "source": source})
}

/// Which tools the model has to call; `None` leaves it to the model.
fn choice(choice: &Value) -> Option<Value> {
    match choice.as_str() {
        Some("required") => Some(json!({"type": "any"})),
        Some("none") => Some(json!({"type": "none"})),
        Some(_) => None,
        None => Some(json!({"type": "tool", "name": choice["function"]["name"].as_str()?})),
    }
}

fn tool(tool: &Value) -> Value {
    let function = &tool["function"];
    let mut own = renamed(function, &[("name", "name"), ("description", "description")]);
    let schema = function.get("parameters").cloned();
    own.insert(
        "input_schema".to_owned(),
        schema.unwrap_or_else(|| json!({"type": "object"})),
    );
    own.into()
}

pub(super) fn answer(response: &Value) -> Option<Answer> {
    if let Some(completion) = response["completion"].as_str() {
        return Some(Answer {
            text: completion.trim_start().to_owned(),
            finish_reason: finish_reason(&response["stop_reason"]),
            ..common(response)
        });
    }
    let parts = response["content"].as_array()?;
    let calls = parts.iter().filter(|part| part["type"] == "tool_use");
    Some(Answer {
        text: text_of(&response["content"]),
        finish_reason: finish_reason(&response["stop_reason"]),
        tool_calls: calls
            .map(|part| tool_call(&part["id"], &part["name"], &part["input"]))
            .collect(),
        ..common(response)
    })
}

fn common(message: &Value) -> Answer {
    Answer {
        id: text(&message["id"]),
        model: text(&message["model"]),
        prompt_tokens: message["usage"]["input_tokens"].as_u64(),
        completion_tokens: message["usage"]["output_tokens"].as_u64(),
        ..Answer::default()
    }
}

pub(super) fn event(event: &Value) -> Option<Answer> {
    match event["type"].as_str()? {
        "message_start" => Some(common(&event["message"])),
        "content_block_start" if event["content_block"]["type"] == "tool_use" => {
            let block = &event["content_block"];
            let function = json!({"name": block["name"], "arguments": ""});
            let call = json!({"index": call_index(event), "id": block["id"], "type": "function", "function": function});
            Some(Answer {
                tool_calls: vec![call],
                ..Answer::default()
            })
        }
        "content_block_delta" => match event["delta"]["partial_json"].as_str() {
            Some(arguments) => Some(Answer {
                tool_calls: vec![json!({"index": call_index(event), "function": {"arguments": arguments}})],
                ..Answer::default()
            }),
            None => Some(Answer {
                text: text(&event["delta"]["text"]).unwrap_or_default(),
                ..Answer::default()
            }),
        },
        "message_delta" => Some(Answer {
            finish_reason: finish_reason(&event["delta"]["stop_reason"]),
            completion_tokens: event["usage"]["output_tokens"].as_u64(),
            ..Answer::default()
        }),
        "completion" => Some(Answer {
            // Each event begins with the space before its word.
            text: text(&event["completion"]).unwrap_or_default(),
            ..answer(event)?
        }),
        _ => None,
    }
}

fn call_index(event: &Value) -> u64 {
    event["index"].as_u64().unwrap_or_default()
}

fn finish_reason(reason: &Value) -> Option<&'static str> {
    match reason.as_str()? {
        "max_tokens" => Some("length"),
        "tool_use" => Some("tool_calls"),
        "refusal" => Some("content_filter"),
        _ => Some("stop"),
    }
}
