//! Parses the fields of a multipart form. A field becomes a string, or a JSON value if its part has a JSON content
//! type.

use crate::{error::ApiError, parsing::query::utf8};
use serde_json::Value;
use troop_web::multipart::{Field, Syntax, fields};

/// What happens to a part whose content is not UTF-8.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BinaryParts {
    Refused,
    Skipped,
}

/// Parses a multipart body with at most `max` fields, using the boundary in `content_type`. Kong: as in Kong's parser,
/// a missing boundary or closing line is not an error, and the complete parts are used.
pub fn parse(
    content_type: &str,
    body: &[u8],
    max: usize,
    binary: BinaryParts,
) -> Result<Vec<(String, Value)>, ApiError> {
    let fields = fields(content_type.as_bytes(), body, Syntax::Partial).unwrap_or_default();
    if fields.len() > max {
        return Err(ApiError::TooManyArguments);
    }
    let is_read =
        |field: &&Field<'_>| binary == BinaryParts::Refused || str::from_utf8(field.content).is_ok();
    fields.iter().filter(is_read).map(named_value).collect()
}

fn named_value(field: &Field<'_>) -> Result<(String, Value), ApiError> {
    let name = utf8(&field.name, "the name of a field")?;
    // A part is often an uploaded file, as in `curl -F config=@kong.yml`.
    let text = match troop_text::decode_verbatim(field.content) {
        Ok(text) => troop_text::without_bom(&text).to_owned(),
        Err(error) if field.content.contains(&b'\n') => {
            return Err(ApiError::bad(format!("{name}: {error}")));
        }
        // For a single-line value, the error position is not useful, so return the same error as for URL-encoded forms.
        Err(_) => utf8(field.content, &name)?,
    };
    let is_json = field
        .content_type
        .is_some_and(|value| value.starts_with(b"application/json"));
    let json = is_json.then(|| serde_json::from_str(&text).ok()).flatten();
    Ok((name, json.unwrap_or(Value::String(text))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn check(content_type: &str, body: &str, expected: &[(&str, Value)]) {
        let fields = parse(content_type, body.as_bytes(), 10, BinaryParts::Refused).unwrap();
        let seen: Vec<_> = fields
            .iter()
            .map(|(name, value)| (name.as_str(), value.clone()))
            .collect();
        assert_eq!(seen, expected, "{body:?}");
    }

    const TYPE: &str = "multipart/form-data; boundary=XX";

    #[test]
    fn fields_are_read_with_their_names() {
        let body = "--XX\r\nContent-Disposition: form-data; name=\"host\"\r\n\r\nh.test\r\n\
                    --XX\r\nContent-Disposition: form-data; name=\"tags[]\"; filename=\"f\"\r\n\r\na\r\nb\r\n--XX--\r\n";
        check(
            TYPE,
            body,
            &[("host", json!("h.test")), ("tags[]", json!("a\r\nb"))],
        );
    }

    #[test]
    fn a_json_part_is_decoded() {
        let body = "--XX\r\ncontent-disposition: form-data; name=config\r\ncontent-type: application/json\r\n\r\n{\"a\":1}\r\n--XX--";
        check(TYPE, body, &[("config", json!({"a": 1}))]);
    }

    #[test]
    fn a_boundary_inside_a_line_is_content() {
        let body = "--XX\r\nContent-Disposition: form-data; name=\"a\"\r\n\r\nx--XX\r\n--XX--\r\n";
        check(TYPE, body, &[("a", json!("x--XX"))]);
    }

    #[test]
    fn truncated_bodies_yield_their_complete_parts() {
        check("multipart/form-data", "--XX\r\n\r\n--XX--", &[]);
        check(TYPE, "", &[]);
        check(TYPE, "--XX", &[]);
        check(TYPE, "--XX--", &[]);
        check(TYPE, "--XX\r\nno head\r\n--XX--", &[]);
        check(
            TYPE,
            "--XX\r\nContent-Disposition: form-data; name=\"a\"\r\n\r\n\r\n--XX--",
            &[("a", json!(""))],
        );
    }

    #[test]
    fn quoted_boundaries_and_names_are_unquoted() {
        let body = "--X Y\nContent-Disposition: form-data; name=\"a\\\"b\"\n\n1\n--X Y--";
        check(
            "multipart/form-data; charset=x; Boundary=\"X Y\"",
            body,
            &[("a\"b", json!("1"))],
        );
    }

    #[test]
    fn a_part_that_is_not_text_is_refused_or_skipped() {
        let body = b"--XX\nContent-Disposition: form-data; name=a\n\n\x89PNG\n--XX--";
        assert!(parse(TYPE, body, 10, BinaryParts::Refused).is_err());
        assert!(parse(TYPE, body, 10, BinaryParts::Skipped).unwrap().is_empty());
    }

    #[test]
    fn one_part_too_many_is_refused() {
        let body = "--XX\n\nContent-Disposition: x\n".to_owned()
            + &"--XX\nContent-Disposition: form-data; name=\"a\"\n\n1\n".repeat(11)
            + "--XX--";
        assert!(matches!(
            parse(TYPE, body.as_bytes(), 10, BinaryParts::Refused),
            Err(ApiError::TooManyArguments)
        ));
    }
}
