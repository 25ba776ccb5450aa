//! Searches all texts of a request that may reach the model, in any format.
//! Providers add members all the time, so every text counts unless it is known to be a setting or a label. Names in
//! the lists are as [`folded`] writes them.

use crate::{
    message::{data_url, folded, text_of_part},
    native::role_of,
};
use base64::Engine as _;
use serde_json::Value;
use troop_plugins_shared::base64_engines::{BASE64, BASE64_URL};

/// Members of a request that the model does not read.
const SETTINGS: &str = "audio cachedcontent guardrailconfig labels logitbias metadata modalities model \
    modelarmorconfig promptcachekey reasoningeffort requestmetadata safetyidentifier safetymode safetysettings \
    servicetier stop stopsequences streamoptions user verbosity clientmetadata include previousresponseid";

/// Members of a request that count as said by the system.
const OF_THE_SYSTEM: &str = "functioncall functions generationconfig inferenceconfig instructions preamble \
    responseformat system systeminstruction toolchoice toolconfig tools";

/// Members whose value, if it is one word, tells the provider what something is.
const LABELS: &str = "callid detail encryptedcontent filedata format id mediatype mimetype mode responsemimetype \
    role signature status thoughtsignature toolcallid toolchoice tooluseid ttl type";

/// Members with JSON that the model reads whole, also its names and numbers.
const DATA: &str = "args arguments documents input inputschema json parameters parametersjsonschema \
    response responsejsonschema responseschema schema";

/// The words of JSON Schema. Every tool has them.
const KEYWORDS: &str = "additionalProperties array boolean description enum integer items number object \
    properties required string type";

/// Roles that are not the user's. Providers take what they do not know for the user.
const OTHER_ROLES: &str = "assistant developer function model system tool";

/// A word is often valid base64 too. No image is as short.
const WORD_MAX_BYTES: usize = 48;

fn lists(words: &str, word: &str) -> bool {
    words.split(' ').any(|own| own == word)
}

pub(super) struct TextSearch<'a> {
    pub is_match: &'a dyn Fn(&str) -> bool,
    pub checks_last_only: bool,
    pub checks_all_roles: bool,
}

impl TextSearch<'_> {
    /// Whether a pattern matches a text of the request.
    pub fn finds(&self, request: &Value) -> bool {
        let mut members = request.as_object().into_iter().flatten();
        members.any(|(name, value)| match (&*folded(name), value) {
            ("messages" | "contents" | "input", Value::Array(messages)) => self.in_messages(messages),
            (name, _) if lists(SETTINGS, name) => false,
            (name, _) if lists(OF_THE_SYSTEM, name) && !self.checks_all_roles => false,
            (name, _) => self.in_member(name, value),
        })
    }

    fn in_messages(&self, messages: &[Value]) -> bool {
        let last = messages.iter().rposition(|message| message["role"] == "user");
        let first = last.filter(|_| self.checks_last_only).unwrap_or(0);
        messages[first..].iter().any(|message| {
            let role = role_of(message).unwrap_or_default();
            (self.checks_all_roles || !lists(OTHER_ROLES, role)) && self.in_member("", message)
        })
    }

    fn in_member(&self, name: &str, value: &Value) -> bool {
        match value {
            Value::String(text) => match (data_url(text), name) {
                (Some((_, file)), "url" | "imageurl" | "filedata") => self.in_file(file),
                (_, "bytes" | "data") => self.in_file(text),
                (_, "filedata") if self.in_file(text) => true,
                _ if lists(LABELS, name) && text.bytes().all(|byte| byte.is_ascii_graphic()) => false,
                _ => self.in_text(text),
            },
            _ if lists(DATA, name) => self.in_data(value),
            Value::Array(parts) => {
                // Some providers put nothing between the parts of a message.
                let joined: String = parts.iter().filter_map(text_of_part).collect();
                self.matches(&joined) || parts.iter().any(|part| self.in_member(name, part))
            }
            Value::Object(members) => members
                .iter()
                .any(|(name, value)| self.in_member(&folded(name), value)),
            _ => false,
        }
    }

    /// Arguments and results of tools are JSON in a text, and the model may get them without their escapes.
    fn in_text(&self, text: &str) -> bool {
        let unescaped = || serde_json::from_str::<Value>(text).is_ok_and(|data| self.in_data(&data));
        self.matches(text) || (text.contains('\\') && unescaped())
    }

    fn in_data(&self, value: &Value) -> bool {
        let in_word = |text: &str| !lists(KEYWORDS, text) && self.matches(text);
        match value {
            Value::String(text) => in_word(text),
            Value::Number(number) => self.matches(&number.to_string()),
            Value::Array(items) => items.iter().any(|item| self.in_data(item)),
            Value::Object(members) => members
                .iter()
                .any(|(name, value)| in_word(name) || self.in_data(value)),
            Value::Bool(_) | Value::Null => false,
        }
    }

    /// A file in base64, or a plain text. Images and other binary files are not searched: short patterns would match
    /// by chance.
    fn in_file(&self, content: &str) -> bool {
        let encoded = content.replace(['\r', '\n'], "");
        let Ok(bytes) = BASE64.decode(&encoded).or_else(|_| BASE64_URL.decode(&encoded)) else {
            return self.in_text(content);
        };
        // About four of ten random bytes are not UTF-8.
        let invalid: usize = bytes.utf8_chunks().map(|chunk| chunk.invalid().len()).sum();
        let is_text = invalid * 10 <= bytes.len();
        (is_text && self.matches(&String::from_utf8_lossy(&bytes)))
            || (content.len() <= WORD_MAX_BYTES && self.matches(content))
    }

    fn matches(&self, text: &str) -> bool {
        !text.is_empty() && (self.is_match)(text)
    }
}
