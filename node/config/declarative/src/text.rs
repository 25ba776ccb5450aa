//! Parses JSON and YAML into the same values, with warnings. Other modules see the text only to find the line
//! of an error ([`positions`]).
//!
//! Nesting depth and the expansion of aliases are limited while parsing, before memory is allocated.

mod events;
mod json;
pub(crate) mod positions;
mod reading;
mod scalar;
pub(crate) mod write;
mod yaml;

use crate::limits::DOCUMENT_MAX_BYTES;

pub use reading::ReadError;
pub(crate) use reading::{Reading, is_about_dropped_content};
pub use write::to_yaml;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    Json,
    Yaml,
    /// JSON if the text is valid JSON, else YAML.
    #[default]
    Either,
}

/// Parses a text.
///
/// # Errors
/// Why it cannot be parsed. Kong: where both formats were tried, in the words of YAML's parser.
pub(crate) fn read(text: &str, format: Format) -> Result<Reading, ReadError> {
    if text.len() > DOCUMENT_MAX_BYTES {
        return Err(ReadError::TooLong { bytes: text.len() });
    }
    match format {
        Format::Json => json::read(text),
        Format::Yaml => yaml::read(text, &mut |_, _| {}),
        Format::Either => json::read(text).or_else(|_| yaml::read(text, &mut |_, _| {})),
    }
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
    fn the_last_of_duplicate_keys_counts_with_a_warning() {
        check(r#"{"a": {"b": 1, "b": 2}}"#, json!({"a": {"b": 2}}), &["a.b"]);
        check("a:\n  b: 1\n  b: 2\n", json!({"a": {"b": 2}}), &["a.b"]);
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
