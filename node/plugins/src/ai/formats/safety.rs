//! Members of a request that ask the provider for a protection. A translation knows few members and leaves out the
//! rest, so these are forwarded if the provider has them, and refused by name otherwise.

use crate::ai::message::folded;
use serde_json::Value;

/// Parts of the names of such members, as [`folded`] writes them.
const WORDS: [&str; 7] = [
    "contentfilter",
    "guard",
    "modelarmor",
    "moderation",
    "safemode",
    "safeprompt",
    "safety",
];

/// The names in these members are the client's own.
const DATA: [&str; 9] = [
    "functions",
    "input",
    "logit_bias",
    "metadata",
    "prediction",
    "response_format",
    // OpenAI's newer name for `user`.
    "safety_identifier",
    "tool_calls",
    "tools",
];

/// Copies the protections of `request` into its translation. `known` has the names of those that the provider knows.
///
/// # Errors
/// The member that the provider would not get.
pub(super) fn forward(known: &[(&str, &str)], request: &Value, translated: &mut Value) -> Result<(), String> {
    let members = request.as_object().into_iter().flatten();
    for (name, value) in members.filter(|(_, value)| !value.is_null()) {
        match known.iter().find(|(own, _)| own == name) {
            Some((_, theirs)) if translated.get(theirs).is_some() => {
                return Err(format!("{theirs} is given twice, also as {name}"));
            }
            Some((_, theirs)) => translated[theirs] = value.clone(),
            None => {
                if let Some(path) = protection(name, value) {
                    return Err(format!("{path} is not supported for this provider"));
                }
            }
        }
    }
    Ok(())
}

/// The path of the first member that asks for a protection, at or below this one.
fn protection(name: &str, value: &Value) -> Option<String> {
    if DATA.contains(&name) || matches!(value, Value::Null | Value::Bool(false)) {
        return None;
    }
    let plain = folded(name);
    if WORDS.iter().any(|word| plain.contains(word)) {
        return Some(name.to_owned());
    }
    match value {
        Value::Array(items) => items.iter().find_map(|item| protection(name, item)),
        Value::Object(members) => {
            let path = members.iter().find_map(|(name, value)| protection(name, value))?;
            Some(format!("{name}.{path}"))
        }
        _ => None,
    }
}
