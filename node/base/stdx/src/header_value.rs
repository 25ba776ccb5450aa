//! Makes HTTP header values from text. Names of users, claims and configured values may be UTF-8, which nginx and Kong pass on
//! as it is. The `http` crate accepts such a value only as bytes, and refuses it as a string.

use http::{HeaderValue, header::InvalidHeaderValue};

/// Returns the header value with exactly these bytes.
///
/// # Errors
/// Fails if the text has a control character other than a tab.
#[inline]
pub fn header_value(text: impl Into<Vec<u8>>) -> Result<HeaderValue, InvalidHeaderValue> {
    HeaderValue::try_from(text.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utf_8_is_kept_and_a_line_break_is_refused() {
        assert_eq!(header_value("jörg").unwrap().as_bytes(), "jörg".as_bytes());
        assert!(header_value("a\r\nb: c".to_owned()).is_err());
    }
}
