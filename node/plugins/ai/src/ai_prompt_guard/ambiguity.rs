//! Requests that a service may read differently than the guard does. They are refused.

use crate::message::folded;
use serde_json::Value;
use std::collections::HashSet;
use troop_plugin_api::Request;

/// The members in which some API has its prompt.
const PROMPTS: [&str; 7] = [
    "contents",
    "input",
    "inputs",
    "instances",
    "message",
    "messages",
    "prompt",
];

pub(super) fn is_ambiguous(document: &Value) -> bool {
    let members = document.as_object().into_iter().flatten();
    let prompts = members.filter(|(name, value)| !value.is_null() && PROMPTS.contains(&&*folded(name)));
    prompts.count() > 1 || has_similar_names(document) || has_similar_names(&document["input"])
}

/// Whether the service would decode the body into another text. Most charsets agree on ASCII; UTF-7 and UTF-16 do not.
pub(super) fn has_other_charset(request: &Request<'_>) -> bool {
    let mut is_other = false;
    request.each_header("content-type", &mut |value| {
        let value = folded(&String::from_utf8_lossy(value));
        is_other |= value.replace("utf8", "").contains("utf");
    });
    is_other
}

/// Whether the request, a message or a part of one has two members that some servers take for the same.
fn has_similar_names(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_similar_names),
        Value::Object(members) => {
            let mut seen = HashSet::new();
            members.iter().any(|(name, value)| {
                let name = folded(name);
                let has_messages = matches!(&*name, "messages" | "contents" | "content" | "parts");
                !seen.insert(name) || (has_messages && has_similar_names(value))
            })
        }
        _ => false,
    }
}
