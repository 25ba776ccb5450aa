//! Texts, files and names in messages of any format.

use serde_json::Value;

/// Media type and data of `data:image/png;base64,…`.
pub(crate) fn data_url(url: &str) -> Option<(&str, &str)> {
    url.strip_prefix("data:")?.split_once(";base64,")
}

/// The texts of a message's content, which may be a list of parts.
pub(crate) fn text_of(content: &Value) -> String {
    match content {
        Value::String(text) => text.clone(),
        Value::Array(parts) => {
            let texts = parts.iter().filter_map(text_of_part);
            texts.collect::<Vec<_>>().join("\n")
        }
        _ => String::new(),
    }
}

/// What one agent tells another is called encrypted, but a translation gives it to the model as it is.
pub(crate) fn text_of_part(part: &Value) -> Option<&str> {
    let of_agent = part["encrypted_content"]
        .as_str()
        .filter(|_| part["type"] == "encrypted_content");
    part["text"].as_str().or(of_agent)
}

/// The name of a member as any server might compare it: Google's accept `snake_case` and `camelCase`, and those
/// written in Go ignore case, also that of `ſ`.
pub(crate) fn folded(name: &str) -> String {
    name.replace(['_', '-'], "").to_uppercase().to_lowercase()
}
