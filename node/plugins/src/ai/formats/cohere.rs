//! Cohere's chat and generation.

use crate::ai::{
    message::{Answer, renamed, stop_list, text, text_of},
    options::RouteType,
};
use serde_json::{Value, json};

pub(super) fn request(request: &Value, route_type: RouteType) -> Value {
    let names = [
        ("model", "model"),
        ("temperature", "temperature"),
        ("max_tokens", "max_tokens"),
        ("top_p", "p"),
        ("top_k", "k"),
        ("stream", "stream"),
        ("prompt", "prompt"),
    ];
    let mut own = renamed(request, &names);
    if let Some(stop) = stop_list(request) {
        own.insert("stop_sequences".to_owned(), stop);
    }
    if route_type == RouteType::Completions {
        return own.into();
    }
    own.remove("prompt");
    // The last message is the question, those before it are the history.
    let messages = request["messages"]
        .as_array()
        .map(Vec::as_slice)
        .unwrap_or_default();
    if let Some((last, history)) = messages.split_last() {
        own.insert("message".to_owned(), text_of(&last["content"]).into());
        let history: Vec<Value> = history
            .iter()
            .map(|message| json!({"role": role(&message["role"]), "message": text_of(&message["content"])}))
            .collect();
        if !history.is_empty() {
            own.insert("chat_history".to_owned(), history.into());
        }
    }
    own.into()
}

fn role(role: &Value) -> &'static str {
    match role.as_str() {
        Some("assistant") => "CHATBOT",
        Some("system") => "SYSTEM",
        _ => "USER",
    }
}

pub(super) fn answer(response: &Value) -> Option<Answer> {
    let generation = response["generations"].get(0);
    let content = generation.unwrap_or(response);
    let tokens = &response["meta"]["billed_units"];
    Some(Answer {
        text: text(&content["text"])?,
        finish_reason: finish_reason(&content["finish_reason"]).or(Some("stop")),
        id: text(&response["generation_id"]).or_else(|| text(&response["id"])),
        prompt_tokens: tokens["input_tokens"].as_u64(),
        completion_tokens: tokens["output_tokens"].as_u64(),
        ..Answer::default()
    })
}

pub(super) fn event(event: &Value) -> Option<Answer> {
    match event["event_type"].as_str() {
        Some("stream-start") => Some(Answer {
            id: text(&event["generation_id"]),
            ..Answer::default()
        }),
        Some("stream-end") => Some(Answer {
            // The text was sent already.
            text: String::new(),
            finish_reason: finish_reason(&event["finish_reason"]).or(Some("stop")),
            ..answer(&event["response"]).unwrap_or_default()
        }),
        _ => Some(Answer {
            text: text(&event["text"])?,
            ..Answer::default()
        }),
    }
}

fn finish_reason(reason: &Value) -> Option<&'static str> {
    match reason.as_str()? {
        "MAX_TOKENS" => Some("length"),
        "ERROR_TOXIC" => Some("content_filter"),
        _ => Some("stop"),
    }
}
