//! Parses `Content-Type` strictly: only the text before the parameters is taken as the media type.

/// Returns the type and subtype in lower case, without parameters.
pub fn essence(content_type: &str) -> String {
    let end = content_type.find(';').unwrap_or(content_type.len());
    content_type[..end].trim().to_ascii_lowercase()
}

/// Whether the content type is `application/json` or has the suffix `+json`, such as `application/problem+json`.
pub fn is_json(content_type: &str) -> bool {
    let essence = essence(content_type);
    essence == "application/json" || essence.ends_with("+json")
}

/// Whether a receiver may read a body of this type as JSON, as it does for `text/json` and `application/x-ndjson`.
pub fn resembles_json(content_type: &str) -> bool {
    essence(content_type).contains("json")
}

/// Whether each line of a body of this type is a JSON document.
pub fn is_json_lines(content_type: &str) -> bool {
    let essence = essence(content_type);
    ["ndjson", "jsonl", "jsonlines"]
        .iter()
        .any(|ending| essence.ends_with(ending))
}
