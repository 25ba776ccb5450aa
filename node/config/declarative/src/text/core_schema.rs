//! Parses documents such as OpenAPI, whose format is based on YAML 1.2, in which `NO`, `off` and `10:30` are strings.

use super::{reading::ReadError, scalar, yaml};
use serde_json::Value;

const OLD_BOOLEANS: [&str; 4] = ["yes", "no", "on", "off"];

pub(crate) fn read(text: &str) -> Result<Value, ReadError> {
    let text = &*troop_text::decode_lines(text.as_bytes())?;
    if let Ok(value) = serde_json::from_str(text) {
        return Ok(value);
    }
    Ok(yaml::read_with(text, plain, false, &mut |_, _| {})?.value)
}

/// Converts an unquoted scalar. One that only YAML 1.1 reads as a boolean or a number stays a string.
fn plain(word: &str) -> Value {
    if OLD_BOOLEANS.iter().any(|old| word.eq_ignore_ascii_case(old)) || word.contains([':', '_']) {
        return Value::from(word);
    }
    scalar::plain(word)
}
