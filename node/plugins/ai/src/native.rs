//! Messages in requests of clients that use the format of a provider instead of OpenAI's.

use super::{
    json::{Json, object},
    message::text_of,
};
use serde::Deserialize;
use serde_json::Value;

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(from = "Option<String>")]
pub(crate) enum ClientFormat {
    OpenAi,
    Bedrock,
    Gemini,
}

/// Role and text.
pub(crate) type Message = (String, String);

/// A message that a configuration adds.
#[derive(Deserialize)]
pub(crate) struct Prompt {
    role: String,
    content: String,
}

/// Reads `llm_format`.
impl From<Option<String>> for ClientFormat {
    fn from(name: Option<String>) -> Self {
        match name.as_deref() {
            Some("bedrock") => ClientFormat::Bedrock,
            Some("gemini") => ClientFormat::Gemini,
            _ => ClientFormat::OpenAi,
        }
    }
}

impl ClientFormat {
    /// The member with the messages.
    fn list(self) -> &'static str {
        match self {
            ClientFormat::Gemini => "contents",
            _ => "messages",
        }
    }

    /// All messages. `None` if the request has none, or one without role or text.
    pub fn messages(self, request: &Value) -> Option<Vec<Message>> {
        let list = request[self.list()].as_array().filter(|list| !list.is_empty())?;
        let message = |message: &Value| {
            let content = match self {
                ClientFormat::Gemini => &message["parts"],
                _ => &message["content"],
            };
            let role = match message["role"].as_str()? {
                "model" => "assistant",
                role => role,
            };
            let text = match content {
                Value::String(_) | Value::Array(_) => text_of(content),
                // A model that calls tools often says nothing else.
                _ if message["tool_calls"].is_array() => message["tool_calls"].to_string(),
                _ => return None,
            };
            Some((role.to_owned(), text))
        };
        list.iter().map(message).collect()
    }

    /// Adds messages before and after the others. `false` if the request has no messages.
    pub fn decorate(self, request: &mut Json, before: &[Prompt], after: &[Prompt]) -> bool {
        let Some(Json::List(list)) = request.get_mut(self.list()).filter(|list| !list.is_empty()) else {
            return false;
        };
        let (mut system, mut all) = (Vec::new(), Vec::new());
        let mut add = |messages: &[Prompt], all: &mut Vec<Json>| {
            for Prompt { role, content } in messages {
                match self.message(role, content) {
                    Some(message) => all.push(message),
                    None => system.push(object! {"text": &**content}),
                }
            }
        };
        add(before, &mut all);
        all.append(list);
        add(after, &mut all);
        *list = all;
        if !system.is_empty() {
            self.add_to_system(request, system);
        }
        true
    }

    /// `None` for messages of the system that are not in the list.
    fn message(self, role: &str, text: &str) -> Option<Json> {
        let parts = || vec![object! {"text": text}];
        match self {
            ClientFormat::OpenAi => Some(object! {"role": role, "content": text}),
            _ if role == "system" => None,
            ClientFormat::Bedrock => Some(object! {"role": role, "content": parts()}),
            ClientFormat::Gemini => {
                let role = if role == "assistant" { "model" } else { role };
                Some(object! {"role": role, "parts": parts()})
            }
        }
    }

    fn add_to_system(self, request: &mut Json, texts: Vec<Json>) {
        let parts = match self {
            ClientFormat::Gemini => {
                // Gemini knows both names, and would not read both members.
                let name = match request.get_mut("system_instruction") {
                    Some(_) => "system_instruction",
                    None => "systemInstruction",
                };
                request.entry(name).entry("parts")
            }
            _ => request.entry("system"),
        };
        // Gemini accepts a single part in place of a list.
        if parts.is_object() {
            *parts = vec![std::mem::take(parts)].into();
        }
        texts.into_iter().for_each(|text| parts.push(text));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[track_caller]
    fn check(format: ClientFormat, request: Value, expected: Value) {
        let mut request = Json::from(request);
        let prompt = |role: &str, content: &str| Prompt {
            role: role.to_owned(),
            content: content.to_owned(),
        };
        let system = [prompt("system", "s")];
        let user = [prompt("user", "u")];
        assert!(format.decorate(&mut request, &system, &user));
        assert_eq!(json!(request), expected);
        let messages = format.messages(&expected).expect("messages");
        assert_eq!(messages.last(), Some(&("user".to_owned(), "u".to_owned())));
        assert!(!format.decorate(&mut object! {"prompt": "x"}, &system, &user));
    }

    #[test]
    fn messages_are_added_in_each_format() {
        check(
            ClientFormat::OpenAi,
            json!({"messages": [{"role": "user", "content": "q"}]}),
            json!({"messages": [{"role": "system", "content": "s"}, {"role": "user", "content": "q"}, {"role": "user", "content": "u"}]}),
        );
        check(
            ClientFormat::Bedrock,
            json!({"messages": [{"role": "user", "content": [{"text": "q"}]}]}),
            json!({
                "messages": [{"role": "user", "content": [{"text": "q"}]}, {"role": "user", "content": [{"text": "u"}]}],
                "system": [{"text": "s"}],
            }),
        );
        check(
            ClientFormat::Gemini,
            json!({"contents": [{"role": "user", "parts": [{"text": "q"}]}]}),
            json!({
                "contents": [{"role": "user", "parts": [{"text": "q"}]}, {"role": "user", "parts": [{"text": "u"}]}],
                "systemInstruction": {"parts": [{"text": "s"}]},
            }),
        );
    }

    #[test]
    fn a_message_of_the_system_joins_the_clients_instruction_under_either_name() {
        let turn = |text| json!({"role": "user", "parts": [{"text": text}]});
        check(
            ClientFormat::Gemini,
            json!({"contents": [turn("q")], "system_instruction": {"parts": {"text": "own"}}}),
            json!({"contents": [turn("q"), turn("u")], "system_instruction": {"parts": [{"text": "own"}, {"text": "s"}]}}),
        );
    }
}
