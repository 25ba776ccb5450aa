//! Converts error responses to the form that gRPC clients expect: `grpc-status` and `grpc-message` in the head, and no
//! body.
//!
//! Kong: the HTTP status is kept, and the gRPC status is derived from it.

use crate::{
    client_request::ClientRequest,
    error::{AcceptedFormat, ErrorResponse, GRPC_STATUS},
    error_pages::ErrorPages,
    header_table::HeaderTable,
    known_header::KnownHeader,
};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, StatusCode, Version, header};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde_json::Value;
use std::sync::LazyLock;

const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

/// The format in which errors for gRPC clients are rendered first, because the message is easy to extract from JSON.
pub const JSON_FORMAT: AcceptedFormat<'static> = AcceptedFormat {
    accept: Some(b"application/json"),
    content_type: None,
};

/// The templates for gRPC errors. They are always Kong's defaults, even if custom templates are configured.
pub static PAGES: LazyLock<ErrorPages> = LazyLock::new(ErrorPages::default);

/// The ASCII characters that are percent-encoded in `grpc-message`. Non-ASCII bytes are always encoded.
const ENCODED: &AsciiSet = &CONTROLS.add(b'%');

pub fn expects_grpc_response(request: &ClientRequest) -> bool {
    request.version >= Version::HTTP_2 && is_grpc(&request.headers)
}

pub fn into_grpc_response(mut response: ErrorResponse) -> ErrorResponse {
    let message = grpc_message(&response);
    response
        .headers
        .retain(|(name, _)| !matches!(*name, header::CONTENT_TYPE | header::CONTENT_LENGTH));
    response.body = Bytes::new();
    let has_status = response.headers.iter().any(|(name, _)| *name == GRPC_STATUS);
    if !has_status {
        let number = HeaderValue::from(grpc_status(response.status));
        response.headers.push((GRPC_STATUS, number));
    }
    let kind = HeaderValue::from_static("application/grpc");
    response.headers.push((header::CONTENT_TYPE, kind));
    if let Some(message) = message {
        response.headers.push((GRPC_MESSAGE, message));
    }
    response
}

/// Gives a response the status `UNIMPLEMENTED`, which gRPC has for a method that a server does not know.
pub fn mark_unimplemented(response: &mut ErrorResponse) {
    response
        .headers
        .push((GRPC_STATUS, HeaderValue::from_static("12")));
}

/// Returns the value for `grpc-message`, which is the `message` field of a JSON body, or else the whole body.
fn grpc_message(response: &ErrorResponse) -> Option<HeaderValue> {
    let text = std::str::from_utf8(&response.body).ok()?;
    let json: Option<Value> = serde_json::from_str(text).ok();
    let message = json
        .as_ref()
        .and_then(|json| json.get("message"))
        .and_then(Value::as_str);
    let message = message.unwrap_or(text).trim();
    if message.is_empty() {
        return None;
    }
    troop_stdx::header_value(utf8_percent_encode(message, ENCODED).to_string()).ok()
}

/// Maps an HTTP status to a gRPC status. Kong: the mapping is the same, except that 502 becomes `UNAVAILABLE` as in
/// gRPC's own mapping, so that clients retry.
fn grpc_status(status: StatusCode) -> u16 {
    match status.as_u16() {
        200..=299 => 0,
        401 => 16,
        403 => 7,
        404 => 5,
        409 => 6,
        429 => 8,
        499 => 1,
        400..=498 => 3,
        501 => 12,
        502 | 503 => 14,
        504 => 4,
        500..=599 => 13,
        _ => 2,
    }
}

pub fn is_grpc(headers: &HeaderTable) -> bool {
    let kind = headers.get(KnownHeader::ContentType);
    kind.is_some_and(|kind| kind.starts_with(b"application/grpc"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(status: u16, body: &'static str, number: &str, message: Option<&str>) {
        let response = ErrorResponse {
            status: StatusCode::from_u16(status).expect("a status"),
            headers: vec![(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"))],
            body: Bytes::from_static(body.as_bytes()),
        };
        let response = into_grpc_response(response);
        let field = |name: &str| {
            let found = response.headers.iter().find(|(other, _)| other == name);
            found.and_then(|(_, value)| value.to_str().ok())
        };
        assert_eq!(field("grpc-status"), Some(number), "{status}");
        assert_eq!(field("grpc-message"), message, "{body}");
        assert_eq!(field("content-type"), Some("application/grpc"));
        assert!(response.body.is_empty());
    }

    #[test]
    fn an_error_response_becomes_a_grpc_status_and_message() {
        check(
            404,
            r#"{"message":"no Route matched with those values"}"#,
            "5",
            Some("no Route matched with those values"),
        );
        check(401, r#"{"message":"Unauthorized"}"#, "16", Some("Unauthorized"));
        check(503, "busy\n", "14", Some("busy"));
        check(502, "", "14", None);
        check(500, "", "13", None);
        check(418, "50 %\n\u{fc}", "3", Some("50 %25%0A%C3%BC"));
        check(302, "", "2", None);
    }

    #[test]
    fn an_existing_grpc_status_is_kept() {
        let response = into_grpc_response(ErrorResponse {
            headers: vec![(GRPC_STATUS, HeaderValue::from_static("1"))],
            ..ErrorResponse::default()
        });
        let numbers: Vec<_> = response
            .headers
            .iter()
            .filter(|(name, _)| *name == GRPC_STATUS)
            .collect();
        assert_eq!(numbers.len(), 1);
        assert_eq!(numbers[0].1, "1");
    }
}
