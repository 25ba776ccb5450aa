//! Google's Gemini, on its public API and on Vertex AI.

use crate::ai::message::{
    Answer, Part, add_turn, functions, parts_of, renamed, split_system, stop_list, text, text_of, tool_call,
};
use serde_json::{Map, Value, json};

/// # Errors
/// A part of a message that cannot be translated.
pub(super) fn request(request: &Value) -> Result<Value, String> {
    let (system, messages) = split_system(request);
    let mut turns = Vec::new();
    for message in &messages {
        match message["role"].as_str() {
            Some("tool") => add_turn(&mut turns, "user", vec![result(message, &messages)]),
            Some("assistant") => add_turn(&mut turns, "model", parts(message)?),
            _ => add_turn(&mut turns, "user", parts(message)?),
        }
    }
    let contents = turns
        .into_iter()
        .map(|(role, parts)| json!({"role": role, "parts": parts}));
    let mut own = Map::new();
    own.insert("contents".to_owned(), contents.collect());
    if !system.is_empty() {
        let parts: Value = system.iter().map(|text| json!({"text": text})).collect();
        own.insert("systemInstruction".to_owned(), json!({"parts": parts}));
    }
    let names = [
        ("temperature", "temperature"),
        ("max_tokens", "maxOutputTokens"),
        ("top_p", "topP"),
        ("top_k", "topK"),
    ];
    let mut settings = renamed(request, &names);
    if let Some(stop) = stop_list(request) {
        settings.insert("stopSequences".to_owned(), stop);
    }
    if !settings.is_empty() {
        own.insert("generationConfig".to_owned(), settings.into());
    }
    let tools: Vec<Value> = functions(request).map(tool).collect();
    if !tools.is_empty() {
        own.insert("tools".to_owned(), json!([{"functionDeclarations": tools}]));
        if let Some(choice) = choice(&request["tool_choice"]) {
            own.insert("toolConfig".to_owned(), json!({"functionCallingConfig": choice}));
        }
    }
    Ok(own.into())
}

fn parts(message: &Value) -> Result<Vec<Value>, String> {
    let parts = parts_of(message)?.into_iter().map(|part| match part {
        Part::Text(text) => json!({"text": text}),
        Part::Image { media_type, data } => json!({"inlineData": {"mimeType": media_type, "data": data}}),
        Part::Call { name, input, .. } => json!({"functionCall": {"name": name, "args": input}}),
    });
    Ok(parts.collect())
}

/// What a tool returned. Gemini knows it by the name of the function, which is in the call.
fn result(message: &Value, messages: &[&Value]) -> Value {
    let calls = messages
        .iter()
        .filter_map(|message| message["tool_calls"].as_array());
    let call = calls.flatten().find(|call| call["id"] == message["tool_call_id"]);
    let name = call.map_or(&message["name"], |call| &call["function"]["name"]);
    let text = text_of(&message["content"]);
    let object: Option<Value> = serde_json::from_str(&text).ok().filter(Value::is_object);
    let response = object.unwrap_or_else(|| json!({"output": text}));
    json!({"functionResponse": {"name": name, "response": response}})
}

fn tool(function: &Value) -> Value {
    let names = [
        ("name", "name"),
        ("description", "description"),
        ("parameters", "parameters"),
    ];
    let mut own = renamed(function, &names);
    if let Some(schema) = own.get_mut("parameters") {
        remove_unknown(schema);
    }
    own.into()
}

/// Clients add these members to their schemas, and Gemini refuses them.
fn remove_unknown(schema: &mut Value) {
    match schema {
        Value::Object(members) => {
            members.remove("$schema");
            members.remove("additionalProperties");
            members.values_mut().for_each(remove_unknown);
        }
        Value::Array(schemas) => schemas.iter_mut().for_each(remove_unknown),
        _ => {}
    }
}

/// Which tools the model has to call; `None` leaves it to the model.
fn choice(choice: &Value) -> Option<Value> {
    match choice.as_str() {
        Some("required") => Some(json!({"mode": "ANY"})),
        Some("none") => Some(json!({"mode": "NONE"})),
        Some(_) => None,
        None => {
            let name = choice["function"]["name"].as_str()?;
            Some(json!({"mode": "ANY", "allowedFunctionNames": [name]}))
        }
    }
}

/// Also an event: they have the same form.
pub(super) fn answer(response: &Value) -> Option<Answer> {
    let (tokens, feedback) = (&response["usageMetadata"], &response["promptFeedback"]);
    let candidate = response["candidates"].get(0);
    if candidate.is_none() && tokens.is_null() && feedback.is_null() {
        return None;
    }
    let candidate = candidate.unwrap_or(&Value::Null);
    let parts = candidate["content"]["parts"].as_array();
    let parts = parts.map(Vec::as_slice).unwrap_or_default();
    let calls = parts.iter().filter_map(|part| part.get("functionCall"));
    let tool_calls: Vec<Value> = calls
        .map(|call| tool_call(&call["id"], &call["name"], &call["args"]))
        .collect();
    Some(Answer {
        text: parts.iter().filter_map(|part| part["text"].as_str()).collect(),
        finish_reason: match candidate["finishReason"].as_str() {
            // The prompt itself was refused.
            None if feedback["blockReason"].is_string() => Some("content_filter"),
            None => None,
            Some("MAX_TOKENS") => Some("length"),
            Some("SAFETY" | "PROHIBITED_CONTENT" | "BLOCKLIST" | "SPII" | "IMAGE_SAFETY" | "MODEL_ARMOR") => {
                Some("content_filter")
            }
            Some(_) if !tool_calls.is_empty() => Some("tool_calls"),
            Some(_) => Some("stop"),
        },
        tool_calls,
        id: text(&response["responseId"]),
        model: text(&response["modelVersion"]),
        prompt_tokens: tokens["promptTokenCount"].as_u64(),
        completion_tokens: tokens["candidatesTokenCount"].as_u64(),
    })
}
