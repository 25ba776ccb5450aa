//! Writes values as YAML in block style, with an indentation of two spaces and one value per line.
//!
//! A string is written without quotes only if all parsers read it as the same string: Kong and PyYAML (YAML 1.1), decK
//! (a mixture) and others (YAML 1.2). All other strings are quoted as in JSON, whose escapes YAML shares.
//!
//! A library's serializer is not used, because it quotes for one version of YAML and cannot escape decK's `${{`.

use serde_json::{Number, Value};
use std::io;

/// Words that some YAML parser reads as a boolean or null in some letter case, so they must be quoted.
const KEYWORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];

/// The longest key that is written in the usual form. A longer key needs YAML's explicit `? key` syntax.
const SIMPLE_KEY_MAX_BYTES: usize = 1_000;

/// The value of a member of the top-level mapping.
pub(crate) enum Member<'a> {
    Value(&'a Value),
    /// A non-empty list that is streamed: each element is written before the next is produced.
    List(Box<dyn Iterator<Item = Value> + 'a>),
}

pub(crate) fn yaml_members(out: &mut dyn io::Write, members: Vec<(&str, Member<'_>)>) -> io::Result<()> {
    for (key, value) in members {
        let mut piece = String::new();
        match value {
            Member::Value(value) => member(&mut piece, key, value),
            Member::List(list) => {
                write!(out, "{}:", text(key))?;
                for element in list {
                    elements(&mut piece, &[element], 0);
                    out.write_all(piece.as_bytes())?;
                    piece.clear();
                }
                piece.push('\n');
            }
        }
        out.write_all(piece.as_bytes())?;
    }
    Ok(())
}

/// Writes `members`, which must not be empty, as a JSON document.
pub(crate) fn json_members(out: &mut dyn io::Write, members: Vec<(&str, Member<'_>)>) -> io::Result<()> {
    for (at, (key, value)) in members.into_iter().enumerate() {
        write!(out, "{}\n  {}: ", if at == 0 { '{' } else { ',' }, quoted(key))?;
        match value {
            Member::Value(value) => out.write_all(json(value, 1).as_bytes())?,
            Member::List(list) => {
                for (at, element) in list.enumerate() {
                    write!(
                        out,
                        "{}\n    {}",
                        if at == 0 { '[' } else { ',' },
                        json(&element, 2)
                    )?;
                }
                out.write_all(b"\n  ]")?;
            }
        }
    }
    out.write_all(b"\n}\n")
}

fn member(out: &mut String, key: &str, value: &Value) {
    entry(out, key, value, 0);
    out.push('\n');
}

/// Serializes any value as a YAML document.
pub fn to_yaml(value: &Value) -> String {
    let mut out = String::new();
    match value {
        Value::Object(map) if !map.is_empty() => {
            map.iter().for_each(|(key, value)| member(&mut out, key, value))
        }
        Value::Array(list) if !list.is_empty() => {
            elements(&mut out, list, 0);
            // Remove the line break that was written before the first element.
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

/// Writes a key with its colon.
pub(crate) fn write_key(out: &mut String, key: &str, depth: usize) {
    let key = text(key);
    if key.len() > SIMPLE_KEY_MAX_BYTES {
        out.push_str("? ");
        out.push_str(&key);
        line(out, depth);
    } else {
        out.push_str(&key);
    }
    out.push(':');
}

fn entry(out: &mut String, key: &str, value: &Value, depth: usize) {
    write_key(out, key, depth);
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

/// Writes the elements of a list. They are not indented relative to the list's key.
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

pub(crate) fn line(out: &mut String, depth: usize) {
    out.push('\n');
    out.extend(std::iter::repeat_n("  ", depth));
}

pub(crate) fn inline(value: &Value) -> String {
    match value {
        Value::String(word) => text(word),
        Value::Number(value) => number(value),
        other => other.to_string(),
    }
}

/// Formats a number for YAML 1.1, in which a number with an exponent needs a decimal point and a signed exponent.
fn number(value: &Number) -> String {
    let text = value.to_string();
    let Some((digits, exponent)) = text.split_once('e') else {
        return text;
    };
    let point = if digits.contains('.') { "" } else { ".0" };
    let sign = if exponent.starts_with(['+', '-']) { "" } else { "+" };
    format!("{digits}{point}e{sign}{exponent}")
}

fn text(word: &str) -> String {
    if is_safe(word) && is_string_for_all(word) {
        word.to_owned()
    } else {
        quoted(word)
    }
}

/// Returns whether `word` has only characters that have no special meaning in YAML at their position.
fn is_safe(word: &str) -> bool {
    let mut letters = word.chars();
    letters
        .next()
        .is_some_and(|first| first.is_alphanumeric() || "/_.".contains(first))
        && letters.all(|c| c.is_alphanumeric() || "/_.-+@~*".contains(c))
}

/// Returns whether every YAML parser reads the unquoted `word` as a string. Parsers differ in what they read as a
/// number or date (`0o17`, `12e3456`, `_1`, `2024-1-1`). But none of those begins with a letter, or has as many dots as
/// an IP address or as many hyphens as a UUID.
fn is_string_for_all(word: &str) -> bool {
    match word.trim_start_matches('_').chars().next() {
        Some(first) if first.is_ascii_digit() => {
            word.matches('.').count() >= 2 || word.matches('-').count() >= 3
        }
        Some(first) if first.is_alphabetic() || first == '/' => {
            !KEYWORDS.iter().any(|keyword| keyword.eq_ignore_ascii_case(word))
        }
        _ => false,
    }
}

/// Returns `word` escaped for use between double quotes, without the quotes themselves.
pub(crate) fn escaped_for_quotes(word: &str) -> String {
    let quoted = quoted(word);
    quoted[1..quoted.len() - 1].to_owned()
}

pub(crate) fn quoted(word: &str) -> String {
    literal(&troop_stdx::escaped(&Value::from(word).to_string()))
}

/// Formats a value as indented JSON that is also safe for tools that parse it as YAML and replace placeholders in it.
fn json(value: &Value, depth: usize) -> String {
    let text = format!("{value:#}").replace('\n', &format!("\n{}", "  ".repeat(depth)));
    literal(&troop_stdx::escaped_lines(&text))
}

/// Escapes decK's `${{` placeholders in a JSON text, which would be replaced before parsing.
fn literal(json: &str) -> String {
    json.replace("${{", "\\u0024{{")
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
    fn members_give_the_text_of_the_whole_value() {
        let whole = json!({"a": {"b": [1]}, "c": [{"d": "1\n2", "e": {}}, [], 3], "f": [null]});
        let list = |name: &str| Member::List(Box::new(whole[name].as_array().unwrap().iter().cloned()));
        let members = || {
            vec![
                ("a", Member::Value(&whole["a"])),
                ("c", list("c")),
                ("f", list("f")),
            ]
        };
        let (mut yaml, mut json) = (Vec::new(), Vec::new());
        yaml_members(&mut yaml, members()).unwrap();
        json_members(&mut json, members()).unwrap();
        assert_eq!(String::from_utf8(yaml).unwrap(), to_yaml(&whole));
        assert_eq!(String::from_utf8(json).unwrap(), format!("{whole:#}\n"));
    }

    #[test]
    fn a_list_is_written_while_it_is_made() {
        for write in [yaml_members, json_members] {
            let endless = Member::List(Box::new(std::iter::repeat(json!({"a": 1}))));
            let error = write(&mut &mut [0; 100][..], vec![("list", endless)]).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::WriteZero);
        }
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
    fn what_any_reader_converts_is_quoted() {
        for word in [
            "y",
            "N",
            "oFF",
            "0o17",
            "0O17",
            "0X1F",
            "0b-1",
            "2024-01-01",
            "2024-1-1",
            "12e3456",
            "0x1.8p1",
            "_1",
            "_-1.5",
            "0x_",
            ".inf",
            ".NaN",
            "...",
        ] {
            assert_eq!(text(word), format!("\"{word}\""));
        }
        for word in [
            "yet",
            "Jörg",
            "_format_version",
            "/a",
            "10.0.0.1",
            "00000001-1111-4111-8111-111111111111",
        ] {
            assert_eq!(text(word), word);
        }
        assert_eq!(
            to_yaml(&json!([1e-7, 1.5e300, 0.5])),
            "- 1.0e-7\n- 1.5e+300\n- 0.5\n"
        );
    }

    #[test]
    fn a_value_is_never_taken_for_a_placeholder() {
        let value = json!({"${{ key }}": ["${{ price }}", "\\${{ env `DECK_X` }}"]});
        for written in [to_yaml(&value), json(&value, 0)] {
            let filled = crate::environment::fill(&written, &|_| None).unwrap();
            assert_eq!(read(&filled, Format::Either).unwrap().value, value, "{written}");
        }
    }

    #[test]
    fn long_keys_read_back() {
        let key = "k".repeat(2_000);
        let value = json!({&key: [{&key: {&key: 1}, "z": 2}]});
        assert_eq!(read(&to_yaml(&value), Format::Yaml).unwrap().value, value);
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
