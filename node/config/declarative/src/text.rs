//! Parses JSON and YAML into the same kind of values, and collects warnings. Other modules use the text only to find
//! the line of an error ([`positions`]).
//!
//! The nesting depth and the expansion of aliases are limited during parsing, before memory is allocated.

pub(crate) mod core_schema;
mod input;
mod json;
mod packing;
pub(crate) mod positions;
mod reading;
mod scalar;
pub(crate) mod write;
mod yaml;

use crate::limits::DOCUMENT_MAX_BYTES;

pub use positions::top_level_keys;
pub use reading::ReadError;
pub(crate) use reading::{Reading, is_about_dropped_content};
pub use write::to_yaml;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    Json,
    Yaml,
    /// Kong: a text that is valid JSON is read as JSON, and any other as YAML. The JSON parser is much faster,
    /// and gives up at the first key of a YAML file.
    #[default]
    Either,
}

/// Parses a text, which may have any line ends and a byte order mark.
///
/// # Errors
/// Fails on a syntax error or an exceeded limit. Kong: if both formats were tried, the error is that of the YAML
/// parser.
pub(crate) fn read(text: &str, format: Format) -> Result<Reading, ReadError> {
    read_with(text, format, false)
}

/// Like `read`, but keeps the top-level lists as compact JSON text to save memory.
pub(crate) fn read_packed(text: &str, format: Format) -> Result<Reading, ReadError> {
    read_with(text, format, true)
}

pub(crate) fn read_packed_json(text: &str) -> Result<Reading, ReadError> {
    json::read(text, true)
}

fn read_with(text: &str, format: Format, packs: bool) -> Result<Reading, ReadError> {
    if text.len() > DOCUMENT_MAX_BYTES {
        return Err(ReadError::TooLong { bytes: text.len() });
    }
    let text = &*troop_text::decode_lines(text.as_bytes())?;
    let json = || json::read(text, packs);
    let yaml = || yaml::read(text, packs, &mut |_, _| {});
    match format {
        Format::Json => json(),
        Format::Yaml => yaml(),
        Format::Either => json().or_else(|error| match &error {
            ReadError::TooManyObjects | ReadError::TooManyEntries => Err(error),
            // Do not fall back to YAML, which would read a JSON comment as part of the next key.
            ReadError::Syntax { reason, .. } if reason == json::COMMENT => Err(error),
            _ => yaml(),
        }),
    }
}

/// Parses any JSON or YAML text, which does not have to be a declarative document.
///
/// # Errors
/// Fails on a syntax error or an exceeded limit.
pub fn from_yaml(text: &str) -> Result<serde_json::Value, ReadError> {
    read(text, Format::Either).map(|reading| reading.value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::DEPTH_MAX;
    use serde_json::{Value, json};

    #[track_caller]
    fn check(text: &str, wanted: Value, twice: &[&str]) {
        let reading = read(text, Format::Either).unwrap();
        assert_eq!(reading.value, wanted, "{text}");
        let paths: Vec<_> = reading.warnings.iter().map(|w| w.path.to_string()).collect();
        assert_eq!(paths, twice, "{text}");
    }

    #[test]
    fn either_format_gives_the_same_values() {
        check(r#"{"a": [1, {"b": null}]}"#, json!({"a": [1, {"b": null}]}), &[]);
        check("a:\n- 1\n- b: ~\n", json!({"a": [1, {"b": null}]}), &[]);
        check("{a: [1, {b: }],}", json!({"a": [1, {"b": null}]}), &[]);
        check("", Value::Null, &[]);
        check(r#"{"a": "\ud83d\ude00 \/"}"#, json!({"a": "😀 /"}), &[]);
    }

    #[test]
    fn a_text_is_read_as_it_was_saved() {
        check("\u{feff}a: 1\rb: |\r  x\r", json!({"a": 1, "b": "x\n"}), &[]);
        check("\u{feff}{\"a\": \"\\ud83d\\ude00\"}", json!({"a": "😀"}), &[]);
    }

    #[test]
    fn a_nul_is_an_error_with_its_line() {
        let refused = read("a:\n- 1\n-\0 \x002\0", Format::Either).unwrap_err();
        assert!(
            refused.to_string().starts_with("line 3, column 2: a NUL byte"),
            "{refused}"
        );
    }

    #[test]
    fn the_last_of_duplicate_keys_counts_with_a_warning() {
        check(r#"{"a": {"b": 1, "b": 2}}"#, json!({"a": {"b": 2}}), &["a.b"]);
        check("a:\n  b: 1\n  b: 2\n", json!({"a": {"b": 2}}), &["a.b"]);
    }

    #[test]
    fn a_comment_in_json_is_named() {
        for text in [
            "//c\n{}",
            "{\n // c\n \"a\": 1}",
            "{\"a\": {\"b\": 1 /* c */}}",
            "{} // c",
        ] {
            let error = read(text, Format::Either).unwrap_err().to_string();
            assert!(error.ends_with(json::COMMENT), "{text}: {error}");
        }
        check(r#"{"a": [/*, "// b"]}"#, json!({"a": ["/*", "// b"]}), &[]);
    }

    #[test]
    fn a_text_over_the_limit_is_not_parsed() {
        let text = "a".repeat(DOCUMENT_MAX_BYTES + 1);
        assert!(matches!(
            read(&text, Format::Either),
            Err(ReadError::TooLong { .. })
        ));
    }

    #[test]
    fn depth_is_bounded_in_both_formats() {
        let deep = |levels| format!("{}{}", "[".repeat(levels), "]".repeat(levels));
        for format in [Format::Json, Format::Yaml, Format::Either] {
            assert!(read(&deep(DEPTH_MAX), format).is_ok(), "{format:?}");
            let error = read(&deep(DEPTH_MAX + 2), format).unwrap_err();
            assert!(error.to_string().contains("64 levels"), "{format:?}: {error}");
            assert!(read(&deep(100_000), format).is_err(), "{format:?}");
        }
    }
}
