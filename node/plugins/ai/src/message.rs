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
            let texts = parts.iter().filter_map(|part| part.get("text")?.as_str());
            texts.collect::<Vec<_>>().join("\n")
        }
        _ => String::new(),
    }
}

/// The name of a member as any server might compare it: Google's accept `snake_case` and `camelCase`, and those
/// written in Go ignore case, also that of `ſ`.
pub(crate) fn folded(name: &str) -> String {
    name.replace(['_', '-'], "").to_uppercase().to_lowercase()
}
