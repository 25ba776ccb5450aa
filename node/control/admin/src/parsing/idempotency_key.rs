//! The header `Idempotency-Key`. Only writes have one.

use crate::error::ApiError;
use http::{HeaderMap, Method};
use troop_writer::IdempotencyKey;

const HEADER: &str = "idempotency-key";
/// Longest key: a UUID has 36 characters, and some prefix them.
const KEY_MAX_BYTES: usize = 255;

/// The key of a request, if it has one. `sender` is the id of its token, so that nobody gets the response to
/// somebody else.
pub(crate) fn parse(
    method: &Method,
    target: &str,
    headers: &HeaderMap,
    body: &[u8],
    sender: &str,
) -> Result<Option<IdempotencyKey>, ApiError> {
    let writes = matches!(
        *method,
        Method::POST | Method::PUT | Method::PATCH | Method::DELETE
    );
    let Some(key) = headers.get(HEADER).filter(|_| writes) else {
        return Ok(None);
    };
    if key.is_empty() || key.len() > KEY_MAX_BYTES {
        return Err(ApiError::bad(format!(
            "invalid option (Idempotency-Key: expected 1 to {KEY_MAX_BYTES} bytes)"
        )));
    }
    let head = [method.as_str(), " ", target, "\n"].concat();
    let request = [sender.as_bytes(), head.as_bytes(), body].concat();
    Ok(Some(IdempotencyKey::new(key.as_bytes(), &request)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key_of(key: &str, target: &str, body: &str) -> Result<Option<IdempotencyKey>, String> {
        let headers = [(http::HeaderName::from_static(HEADER), key.parse().unwrap())];
        let headers = headers.into_iter().collect();
        parse(&Method::POST, target, &headers, body.as_bytes(), "").map_err(|error| error.to_string())
    }

    #[test]
    fn path_and_body_make_the_request() {
        let one = key_of("k", "/services", "{}");
        assert_eq!(key_of("k", "/services", "{}"), one);
        assert_ne!(key_of("k", "/services", "{ }"), one);
        assert_ne!(key_of("k", "/routes", "{}"), one);
    }

    #[test]
    fn an_empty_or_too_long_key_is_refused() {
        assert!(key_of("", "/", "").unwrap_err().contains("1 to 255 bytes"));
        assert!(key_of(&"x".repeat(256), "/", "").is_err());
    }
}
