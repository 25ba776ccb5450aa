//! Writes values as YAML, in block style with two spaces and one value per line.
//!
//! A string is written without quotes only if it reads back as the same string. `"no"`, `"1.10"` and `"# x"`
//! are quoted as in JSON, whose escapes YAML shares. Line breaks that only YAML knows are escaped too.

use super::scalar;
use serde_json::Value;

/// A member of the top-level mapping.
pub(crate) fn member(out: &mut String, key: &str, value: &Value) {
    entry(out, key, value, 0);
    out.push('\n');
}

/// Any value as a document.
pub fn to_yaml(value: &Value) -> String {
    let mut out = String::new();
    match value {
        Value::Object(map) if !map.is_empty() => {
            map.iter().for_each(|(key, value)| member(&mut out, key, value))
        }
        Value::Array(list) if !list.is_empty() => {
            elements(&mut out, list, 0);
            // Each element begins a line.
            out.remove(0);
            out.push('\n');
        }
        leaf => {
            out.push_str(&inline(leaf));
            out.push('\n');
        }
    }
    out
}

fn entry(out: &mut String, key: &str, value: &Value, depth: usize) {
    out.push_str(&text(key));
    out.push(':');
    match value {
        Value::Object(map) if !map.is_empty() => {
            for (key, value) in map {
                line(out, depth + 1);
                entry(out, key, value, depth + 1);
            }
        }
        Value::Array(list) if !list.is_empty() => elements(out, list, depth),
        leaf => {
            out.push(' ');
            out.push_str(&inline(leaf));
        }
    }
}

/// List elements are not indented below the name of their list.
fn elements(out: &mut String, list: &[Value], depth: usize) {
    for element in list {
        line(out, depth);
        out.push('-');
        block(out, element, depth);
    }
}

fn block(out: &mut String, value: &Value, depth: usize) {
    match value {
        Value::Object(map) if !map.is_empty() => {
            for (at, (key, value)) in map.iter().enumerate() {
                if at == 0 {
                    out.push(' ');
                } else {
                    line(out, depth + 1);
                }
                entry(out, key, value, depth + 1);
            }
        }
        Value::Array(list) if !list.is_empty() => elements(out, list, depth + 1),
        leaf => {
            out.push(' ');
            out.push_str(&inline(leaf));
        }
    }
}

fn line(out: &mut String, depth: usize) {
    out.push('\n');
    out.extend(std::iter::repeat_n("  ", depth));
}

fn inline(value: &Value) -> String {
    match value {
        Value::String(word) => text(word),
        other => other.to_string(),
    }
}

fn text(word: &str) -> String {
    if is_safe(word) && matches!(scalar::plain(word), Value::String(_)) {
        word.to_owned()
    } else {
        quoted(word)
    }
}

/// Characters without a special meaning in YAML, inside the word and at either end.
fn is_safe(word: &str) -> bool {
    let mut letters = word.chars();
    letters
        .next()
        .is_some_and(|first| first.is_alphanumeric() || "/_.".contains(first))
        && letters.all(|c| c.is_alphanumeric() || "/_.-+@~*".contains(c))
}

fn quoted(word: &str) -> String {
    troop_stdx::escaped(&Value::from(word).to_string()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::{Format, read};
    use serde_json::json;

    #[test]
    fn lists_and_mappings_are_written_in_block_style() {
        let mut out = String::new();
        member(&mut out, "a", &json!([{"b": [1, "x"], "c": {}}, [[true], null]]));
        member(&mut out, "d", &json!({"e": {"f": "no"}}));
        assert_eq!(
            out,
            "a:\n- b:\n  - 1\n  - x\n  c: {}\n-\n  -\n    - true\n  - null\nd:\n  e:\n    f: \"no\"\n"
        );
    }

    #[test]
    fn any_value_is_a_document() {
        for value in [
            json!({"a": {"b": [1, "no"]}, "c": []}),
            json!([{"a": 1}, [2], "x"]),
            json!({}),
            json!([]),
            json!("no"),
            json!(null),
        ] {
            let text = to_yaml(&value);
            assert!(text.ends_with('\n') && !text.starts_with('\n'), "{text}");
            assert_eq!(read(&text, Format::Yaml).unwrap().value, value, "{text}");
        }
    }

    #[test]
    fn written_values_read_back() {
        for word in [
            "", " x", "x ", "no", "1.10", "#", "a: b", "- a", "\n", "a\u{85}b", "\u{2028}", "😀", "*", "&a",
            "~/a", "<<",
        ] {
            let value = json!({ word: [word, {word: word}] });
            let mut out = String::new();
            member(&mut out, "v", &value);
            let read = read(&out, Format::Yaml).unwrap();
            assert_eq!(read.value["v"], value, "{out}");
        }
    }
}
