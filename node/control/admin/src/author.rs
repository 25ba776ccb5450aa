//! Who makes a change, and why. The history keeps both with the change. A comment is one line of text, in the
//! header `X-Troop-Comment` or in the body of a request that makes several changes.

use crate::error::ApiError;
use http::HeaderMap;

const HEADER: &str = "x-troop-comment";

/// Each change has one, and it must fit into a log entry beside the change.
const COMMENT_MAX_BYTES: usize = 1_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Author {
    pub(crate) actor: String,
    pub(crate) comment: Option<String>,
}

/// The comment in the headers of a request.
pub(crate) fn comment_in(headers: &HeaderMap) -> Result<Option<String>, ApiError> {
    let Some(value) = headers.get(HEADER) else {
        return Ok(None);
    };
    comment(std::str::from_utf8(value.as_bytes()).map_err(|_| refused("text in UTF-8"))?)
}

/// A comment without the spaces around it; an empty one is none. Control characters are refused, because
/// they would reach the terminals of those who read the history.
pub(crate) fn comment(text: &str) -> Result<Option<String>, ApiError> {
    let text = text.trim();
    if text.chars().any(char::is_control) {
        return Err(refused("one line of text"));
    }
    if text.len() > COMMENT_MAX_BYTES {
        return Err(refused(&format!("at most {COMMENT_MAX_BYTES} bytes")));
    }
    Ok(Some(text.to_owned()).filter(|text| !text.is_empty()))
}

fn refused(expected: &str) -> ApiError {
    ApiError::bad(format!("invalid option (comment: expected {expected})"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    fn read(value: &[u8]) -> Result<Option<String>, String> {
        let value = HeaderValue::from_bytes(value).unwrap();
        let headers = HeaderMap::from_iter([(HEADER.parse().unwrap(), value)]);
        comment_in(&headers).map_err(|error| error.to_string())
    }

    #[test]
    fn a_comment_is_one_line_of_text() {
        assert_eq!(read("  größer ".as_bytes()), Ok(Some("größer".to_owned())));
        assert_eq!(read(b" "), Ok(None));
        assert!(read(b"\xff").unwrap_err().contains("UTF-8"));
        assert!(comment("a\x1b[2Jb").is_err() && comment("a\nb").is_err());
        assert!(comment(&"x".repeat(COMMENT_MAX_BYTES + 1)).is_err());
    }
}
