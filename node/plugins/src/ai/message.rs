//! What the formats of all providers have in common: parts of requests, and the content of a response.

use serde_json::{Map, Value, json};
use uuid::Uuid;

/// What a response or a part of one contains, whatever its format.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Answer {
    pub text: String,
    /// As OpenAI names it: `stop`, `length`, `tool_calls`.
    pub finish_reason: Option<&'static str>,
    pub tool_calls: Vec<Value>,
    pub id: Option<String>,
    pub model: Option<String>,
    pub prompt_tokens: Option<u64>,
    pub completion_tokens: Option<u64>,
}

/// A part of a message, read from OpenAI's format.
pub(crate) enum Part<'a> {
    Text(&'a str),
    /// In base64.
    Image {
        media_type: &'a str,
        data: &'a str,
    },
    /// A call of a tool, with its arguments.
    Call {
        id: &'a Value,
        name: &'a Value,
        input: Value,
    },
}

/// What a message says, and the tools that it calls. There is at least one part.
///
/// # Errors
/// A part that cannot be translated.
pub(crate) fn parts_of(message: &Value) -> Result<Vec<Part<'_>>, String> {
    let mut parts = match &message["content"] {
        Value::String(text) if !text.is_empty() => vec![Part::Text(text)],
        Value::Array(parts) => parts.iter().map(part).collect::<Result<_, _>>()?,
        _ => Vec::new(),
    };
    let calls = message["tool_calls"].as_array().into_iter().flatten();
    parts.extend(calls.map(|call| Part::Call {
        id: &call["id"],
        name: &call["function"]["name"],
        input: call_input(call),
    }));
    if parts.is_empty() {
        parts.push(Part::Text(""));
    }
    Ok(parts)
}

fn part(part: &Value) -> Result<Part<'_>, String> {
    if let Some(text) = part["text"].as_str().or_else(|| part["refusal"].as_str()) {
        return Ok(Part::Text(text));
    }
    match part["image_url"]["url"].as_str().map(data_url) {
        Some(Some((media_type, data))) => Ok(Part::Image { media_type, data }),
        Some(None) => Err("this provider only gets images as data URLs".to_owned()),
        None => Err(format!("this provider gets no parts of type {}", part["type"])),
    }
}

/// Media type and data of `data:image/png;base64,…`.
pub(crate) fn data_url(url: &str) -> Option<(&str, &str)> {
    url.strip_prefix("data:")?.split_once(";base64,")
}

/// Role and parts of a message for the provider.
pub(crate) type Turn = (&'static str, Vec<Value>);

/// Adds a message. Some providers refuse several of the same role in a row, such as the results of tools.
pub(crate) fn add_turn(turns: &mut Vec<Turn>, role: &'static str, parts: Vec<Value>) {
    match turns.last_mut() {
        Some((last, all)) if *last == role => all.extend(parts),
        _ => turns.push((role, parts)),
    }
}

/// The functions that the model may call.
pub(crate) fn functions(request: &Value) -> impl Iterator<Item = &Value> {
    let tools = request["tools"].as_array().into_iter().flatten();
    tools.filter_map(|tool| tool.get("function"))
}

/// The arguments of a call, which are JSON in a text.
pub(crate) fn call_input(call: &Value) -> Value {
    let arguments = call["function"]["arguments"].as_str().unwrap_or_default();
    serde_json::from_str(arguments).unwrap_or_else(|_| json!({}))
}

/// A call as OpenAI writes it.
pub(crate) fn tool_call(id: &Value, name: &Value, input: &Value) -> Value {
    // Clients send it back with the result, and not all providers give one.
    let id = text(id).unwrap_or_else(|| format!("call_{}", Uuid::new_v4().simple()));
    let arguments = match input {
        Value::Null => "{}".to_owned(),
        input => input.to_string(),
    };
    json!({"id": id, "type": "function", "function": {"name": name, "arguments": arguments}})
}

/// The members of a request under the names of another format. Absent ones stay absent.
pub(crate) fn renamed(request: &Value, names: &[(&str, &str)]) -> Map<String, Value> {
    let renamed = names.iter().filter_map(|(old, new)| {
        let value = request.get(*old).filter(|value| !value.is_null())?;
        Some(((*new).to_owned(), value.clone()))
    });
    renamed.collect()
}

/// The texts of a message's content, which may be a list of parts.
pub(crate) fn text_of(content: &Value) -> String {
    match content {
        Value::String(text) => text.clone(),
        Value::Array(parts) => {
            let texts = parts.iter().filter_map(|part| part.get("text")?.as_str());
            texts.collect::<Vec<_>>().join("\n")
        }
        _ => String::new(),
    }
}

/// The messages of a request as role and text, with those of the system apart.
pub(crate) fn split_system(request: &Value) -> (Vec<String>, Vec<&Value>) {
    let messages = request["messages"]
        .as_array()
        .map(Vec::as_slice)
        .unwrap_or_default();
    let (system, rest): (Vec<&Value>, Vec<&Value>) = messages
        .iter()
        .partition(|message| matches!(message["role"].as_str(), Some("system" | "developer")));
    let system = system.iter().map(|message| text_of(&message["content"]));
    (system.collect(), rest)
}

/// `stop` may be one text or a list.
pub(crate) fn stop_list(request: &Value) -> Option<Value> {
    match request.get("stop")? {
        Value::Null => None,
        text @ Value::String(_) => Some(json!([text])),
        list => Some(list.clone()),
    }
}

pub(crate) fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}

/// The name of a member as any server might compare it: Google's accept `snake_case` and `camelCase`, and those
/// written in Go ignore case, also that of `ſ`.
pub(crate) fn folded(name: &str) -> String {
    name.replace(['_', '-'], "").to_uppercase().to_lowercase()
}
