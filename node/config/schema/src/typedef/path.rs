//! Validates and normalizes the paths of services and routes.
//!
//! The router compares normalized paths, so a route path in any other form could never match. Such a path is rejected,
//! and the error message shows its normalized form.

use super::pcre;
use crate::{field_errors::FieldError, message::Message};
use serde_json::Value;
use troop_expression::{Flavor, RouteRegex};

/// The reserved characters of RFC 3986 section 2.2, and the percent sign. They stay percent-encoded, because decoding
/// them would change the path's meaning.
const RESERVED: &[u8] = b"!#$%&'()*+,/:;=?@[]";

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn has_url_characters_only(text: &str) -> bool {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || b"._~-/%:@!$&'()*+,;=".contains(&b);
    text.bytes().all(allowed)
}

pub(super) fn path(value: &Value) -> Result<(), FieldError> {
    let text = text(value);
    if !has_url_characters_only(text) {
        let reason = "' (characters outside of the reserved list of RFC 3986 found)";
        return Err(Message::quoting("invalid path: '", text, reason).into());
    }
    match bad_escape(text) {
        Some(escape) => Err(Message::quoting("invalid url-encoded value: '", escape, "'").into()),
        None => Ok(()),
    }
}

/// Returns the first invalid percent escape: a `%` that is not followed by two hexadecimal digits, with the characters
/// after it.
fn bad_escape(text: &str) -> Option<&str> {
    text.match_indices('%')
        .map(|(at, _)| &text[at..text.len().min(at + 3)])
        .find(|escape| escape.len() < 3 || !escape.bytes().skip(1).all(|b| b.is_ascii_hexdigit()))
}

pub(super) fn router_path(value: &Value) -> Result<(), FieldError> {
    let text = text(value);
    if let Some(pattern) = text.strip_prefix('~') {
        return RouteRegex::new(pattern, Flavor::default())
            .map(drop)
            .map_err(|err| {
                let reason = match pcre::error(pattern) {
                    Some(reason) => format!("PCRE returned: {reason}"),
                    None => err.to_string(),
                };
                format!("invalid regex: '{pattern}' ({reason})").into()
            });
    }
    // Kong: percent escapes are checked only if the path has no other invalid characters.
    if has_url_characters_only(text)
        && let Some(escape) = bad_escape(text)
    {
        return Err(Message::quoting("invalid url-encoded value: '", escape, "'").into());
    }
    let normalized = normalize(text);
    if normalized == text.as_bytes() {
        return Ok(());
    }
    let normalized = String::from_utf8_lossy(&normalized);
    Err(format!("non-normalized path, consider use '{normalized}' instead").into())
}

/// Normalizes a path: decodes the escapes of unreserved bytes, capitalizes other escapes, resolves dot segments and
/// merges repeated slashes.
pub fn normalize(path: &str) -> Vec<u8> {
    resolve(&decode(path.as_bytes()))
}

fn decode(path: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(path.len());
    let mut rest = path;
    while let Some((byte, tail)) = rest.split_first() {
        match (byte, escaped(tail)) {
            (b'%', Some(decoded)) if !RESERVED.contains(&decoded) => {
                out.push(decoded);
                rest = &tail[2..];
            }
            (b'%', Some(_)) => {
                out.push(b'%');
                out.extend(tail[..2].to_ascii_uppercase());
                rest = &tail[2..];
            }
            _ => {
                out.push(*byte);
                rest = tail;
            }
        }
    }
    out
}

fn escaped(tail: &[u8]) -> Option<u8> {
    let digit = |b: &u8| char::from(*b).to_digit(16).and_then(|d| u8::try_from(d).ok());
    Some(digit(tail.first()?)? * 16 + digit(tail.get(1)?)?)
}

/// Removes dot segments as in RFC 3986 section 5.2.4, and also removes empty segments.
fn resolve(path: &[u8]) -> Vec<u8> {
    let mut resolved: Vec<&[u8]> = Vec::new();
    let mut segments = path.split(|b| *b == b'/').skip(1).peekable();
    let mut ends_open = false;
    while let Some(segment) = segments.next() {
        let last = segments.peek().is_none();
        match segment {
            b"." | b".." | b"" => {
                if segment == b".." {
                    resolved.pop();
                }
                ends_open = last;
            }
            _ => resolved.push(segment),
        }
    }
    let mut out = Vec::with_capacity(path.len());
    for segment in &resolved {
        out.push(b'/');
        out.extend_from_slice(segment);
    }
    if ends_open || resolved.is_empty() {
        out.push(b'/');
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_have_one_normal_form() {
        for (path, normalized) in [
            ("/", "/"),
            ("/foo", "/foo"),
            ("/foo/", "/foo/"),
            ("/foo/../bar", "/bar"),
            ("/a/./b", "/a/b"),
            ("/a/..", "/"),
            ("/a/.", "/a/"),
            ("/../a", "/a"),
            ("//a///b", "/a/b"),
            ("/%20", "/ "),
            ("/%2f%7e", "/%2F~"),
            ("/%zz", "/%zz"),
            ("/a?b", "/a?b"),
            ("/ü", "/ü"),
        ] {
            assert_eq!(String::from_utf8(normalize(path)).unwrap(), normalized, "{path}");
        }
    }

    #[track_caller]
    fn check(validate: fn(&Value) -> Result<(), FieldError>, text: &str, wanted: Option<&'static str>) {
        assert_eq!(
            validate(&text.into()).err(),
            wanted.map(FieldError::from),
            "{text:?}"
        );
    }

    #[test]
    fn service_paths_contain_url_characters_only() {
        check(path, "/v1/x:@%20", None);
        let outside = "invalid path: '/a b' (characters outside of the reserved list of RFC 3986 found)";
        check(path, "/a b", Some(outside));
        check(path, "/a%zz/b", Some("invalid url-encoded value: '%zz'"));
        check(path, "/a%2", Some("invalid url-encoded value: '%2'"));
    }

    #[test]
    fn route_paths_are_normalized_or_a_regex() {
        check(router_path, "/foo bar", None);
        check(router_path, r"~/y/(?<id>\d+)", None);
        let hint = "non-normalized path, consider use '/bar' instead";
        check(router_path, "/foo/../bar", Some(hint));
        check(router_path, "/a%zz", Some("invalid url-encoded value: '%zz'"));
        check(router_path, "/a b%zz", None);
        let unclosed = r#"invalid regex: '/foo(' (PCRE returned: pcre2_compile() failed: missing closing parenthesis in "/foo(")"#;
        check(router_path, "~/foo(", Some(unclosed));
        let look_around = router_path(&"~/a(?=b)".into()).map_err(|error| error.to_json().to_string());
        assert!(look_around.is_err_and(|text| text.contains("look-around")));
    }
}
