//! Converts a Lambda proxy integration result, `{"statusCode": 200, "headers": {…}, "body": "…"}`, to an HTTP response.

use base64::Engine as _;
use http::{HeaderName, HeaderValue, header::CONTENT_TYPE};
use serde_json::{Map, Value};
use troop_plugin_api::{Reply, ReplyBody};
use troop_plugins_shared::{base64_engines::BASE64, response_headers::is_about_content};

/// Parses a function's result into the response that it describes.
///
/// # Errors
/// Returns Kong's error message for what is wrong with the result.
pub(super) fn described_response(result: &[u8]) -> Result<Reply, String> {
    let result: Map<String, Value> = serde_json::from_slice(result).map_err(|error| error.to_string())?;
    let status = match result.get("statusCode") {
        Some(Value::String(text)) => text.parse().ok(),
        Some(number) => number.as_u64(),
        None => None,
    };
    // Reject 1xx statuses, because the client would wait for another response after them.
    let status = status.filter(|status| (200..=599).contains(status));
    let status = status.ok_or("statusCode validation failed")?;
    let body = match result.get("body") {
        None | Some(Value::Null) => "",
        Some(Value::String(text)) => text,
        Some(_) => return Err("body must be a string".to_owned()),
    };
    let body = match result.get("isBase64Encoded") {
        Some(Value::Bool(true)) => BASE64.decode(body).map_err(|_| "body is not valid base64")?,
        None | Some(Value::Null | Value::Bool(false)) => body.as_bytes().to_vec(),
        Some(_) => return Err("isBase64Encoded must be a boolean".to_owned()),
    };
    Ok(Reply {
        status: u16::try_from(status).unwrap_or(500),
        headers: headers(&result)?,
        body: ReplyBody::Exact {
            content_type: None,
            bytes: body.into(),
        },
    })
}

/// Collects the response headers from a function's result. As in API Gateway, `headers` and `multiValueHeaders` are
/// merged without duplicates. `cookies` comes from payload format 2.0.
fn headers(result: &Map<String, Value>) -> Result<Vec<(HeaderName, HeaderValue)>, &'static str> {
    if result
        .get("headers")
        .is_some_and(|entry| !entry.is_null() && !entry.is_object())
    {
        return Err("headers must be a table");
    }
    let lines_of = |field: &str| -> Vec<_> {
        let members = result.get(field).and_then(Value::as_object).into_iter().flatten();
        members
            .flat_map(|(name, value)| header_lines(name, value))
            .collect()
    };
    let (mut lines, several) = (lines_of("headers"), lines_of("multiValueHeaders"));
    // A response can have only one `Content-Type`, so the value in `multiValueHeaders` wins.
    let is_replaced = |line: &(HeaderName, HeaderValue)| {
        several
            .iter()
            .any(|entry| entry.0 == line.0 && (entry.1 == line.1 || entry.0 == CONTENT_TYPE))
    };
    lines.retain(|line| !is_replaced(line));
    lines.extend(several);
    lines.extend(header_lines(
        "set-cookie",
        result.get("cookies").unwrap_or(&Value::Null),
    ));
    Ok(lines)
}

/// Converts a JSON value or list of values to header lines. Invalid headers and hop-by-hop headers are omitted.
fn header_lines(name: &str, value: &Value) -> Vec<(HeaderName, HeaderValue)> {
    let Some(name) = HeaderName::try_from(name).ok().filter(is_about_content) else {
        return Vec::new();
    };
    let line = |value: &Value| {
        let text = match value {
            Value::String(text) => text.clone(),
            Value::Number(_) | Value::Bool(_) => value.to_string(),
            _ => return None,
        };
        Some((name.clone(), troop_stdx::header_value(text).ok()?))
    };
    match value {
        Value::Array(values) => values.iter().filter_map(line).collect(),
        single => line(single).into_iter().collect(),
    }
}

/// Replaces the empty arrays in a JSON document with empty objects. Returns `None` if nothing changes.
pub(super) fn without_empty_lists(document: &[u8]) -> Option<Vec<u8>> {
    fn replace(value: &mut Value) -> bool {
        match value {
            Value::Array(list) if list.is_empty() => {
                *value = Map::new().into();
                true
            }
            Value::Array(list) => list
                .iter_mut()
                .fold(false, |changed, value| replace(value) | changed),
            Value::Object(members) => {
                let values = members.values_mut();
                values.fold(false, |changed, value| replace(value) | changed)
            }
            _ => false,
        }
    }
    let mut document: Value = serde_json::from_slice(document).ok()?;
    replace(&mut document).then(|| document.to_string().into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(result: &str, expected: Result<(u16, usize, &str), &str>) {
        let reply = described_response(result.as_bytes());
        let found = reply.map(|reply| {
            let ReplyBody::Exact { bytes, .. } = reply.body else {
                panic!("no exact body");
            };
            (
                reply.status,
                reply.headers.len(),
                String::from_utf8_lossy(&bytes).into_owned(),
            )
        });
        let expected = expected.map(|(status, headers, body)| (status, headers, body.to_owned()));
        assert_eq!(found, expected.map_err(str::to_owned), "{result}");
    }

    #[test]
    fn a_result_describes_status_headers_and_body() {
        check(r#"{"statusCode":201,"body":"x"}"#, Ok((201, 0, "x")));
        check(r#"{"statusCode":"404"}"#, Ok((404, 0, "")));
        check(
            r#"{"statusCode":200,"body":"eA==","isBase64Encoded":true,"headers":{"a":"1","content-length":"9","b b":"2"}}"#,
            Ok((200, 1, "x")),
        );
        check(
            r#"{"statusCode":200,"headers":{"a":"1"},"multiValueHeaders":{"a":["1","2"],"b":[3]}}"#,
            Ok((200, 3, "")),
        );
    }

    #[test]
    fn what_is_wrong_with_a_result_is_told() {
        check(r#"{"statusCode":99}"#, Err("statusCode validation failed"));
        check("{}", Err("statusCode validation failed"));
        check(r#"{"statusCode":200,"body":{}}"#, Err("body must be a string"));
        check(
            r#"{"statusCode":200,"headers":"x"}"#,
            Err("headers must be a table"),
        );
        check(
            r#"{"statusCode":200,"isBase64Encoded":"x"}"#,
            Err("isBase64Encoded must be a boolean"),
        );
    }

    #[test]
    fn empty_lists_become_objects_at_any_depth() {
        let changed = without_empty_lists(br#"{"a":[{"b":[]}],"c":[1]}"#).expect("changes");
        assert_eq!(changed, br#"{"a":[{"b":{}}],"c":[1]}"#);
        assert_eq!(without_empty_lists(br#"{"a":[1]}"#), None);
        assert_eq!(without_empty_lists(b"text []"), None);
    }
}
