//! Masks the values of secret query arguments in the request target.
//!
//! A plugin that reads a credential from an argument (`?apikey=…`) registers the argument's name, so that its value
//! does not end up in logs. The usual names of credentials are always masked, because a backend may check them itself.

use super::values::escaped;
use std::borrow::Cow;
use troop_web::query::{decode, split};

const MASK: &[u8] = b"***";

const USUAL_NAMES: [&str; 17] = [
    "access_token",
    "api-key",
    "api_key",
    "apikey",
    "auth_token",
    "client_assertion",
    "client_secret",
    "id_token",
    "id_token_hint",
    "jwt",
    "password",
    "private_token",
    "refresh_token",
    "secret",
    "token",
    "x-amz-security-token",
    "x-amz-signature",
];

/// Appends the escaped path and query, with the values of the `hidden` arguments masked.
pub(super) fn write(target: &[u8], hidden: &[String], out: &mut Vec<u8>) {
    escaped(Some(&shown(target, hidden)), out);
}

pub(super) fn write_query(target: &[u8], hidden: &[String], out: &mut Vec<u8>) {
    let shown = shown(target, hidden);
    let at = shown.iter().position(|byte| *byte == b'?');
    escaped(at.map(|at| &shown[at + 1..]), out);
}

/// Whether a header holds a URL, whose query must be masked like that of the target.
pub fn holds_url(header: &str) -> bool {
    matches!(
        header,
        "referer" | "location" | "content-location" | "x-forwarded-uri" | "x-original-uri" | "x-original-url"
    )
}

pub(super) fn path(target: &[u8]) -> &[u8] {
    let end = target.iter().position(|byte| *byte == b'?');
    &target[..end.unwrap_or(target.len())]
}

/// The target with the values of these arguments masked.
pub fn masked_target(target: &str, hidden: &[String]) -> String {
    String::from_utf8_lossy(&shown(target.as_bytes(), hidden)).into_owned()
}

pub(super) fn shown<'a>(target: &'a [u8], hidden: &[String]) -> Cow<'a, [u8]> {
    let path = path(target);
    let Some(query) = target.get(path.len() + 1..) else {
        return Cow::Borrowed(target);
    };
    let is_secret = |name: &[u8]| {
        // Decode the name as plugins do, so that `api%6bey` also counts as `apikey`.
        let name = decode(name);
        let mut names = hidden.iter().map(String::as_str).chain(USUAL_NAMES);
        names.any(|secret| name.eq_ignore_ascii_case(secret.as_bytes()))
    };
    if !query
        .split(|byte| *byte == b'&')
        .any(|argument| is_secret(split(argument).0))
    {
        return Cow::Borrowed(target);
    }
    let mut out = path.to_vec();
    let mut before = b'?';
    for argument in query.split(|byte| *byte == b'&') {
        out.push(before);
        before = b'&';
        let (name, value) = split(argument);
        out.extend_from_slice(name);
        if let Some(value) = value {
            out.push(b'=');
            out.extend_from_slice(if is_secret(name) { MASK } else { value });
        }
    }
    Cow::Owned(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(target: &str, expected: &str) {
        let hidden = ["apikey", "jwt"].map(str::to_owned);
        let shown = shown(target.as_bytes(), &hidden);
        assert_eq!(String::from_utf8_lossy(&shown), expected);
    }

    #[test]
    fn values_of_secret_arguments_are_masked_however_their_names_are_encoded() {
        check("/a?apikey=secret", "/a?apikey=***");
        check("/a?x=1&apikey=s=t&jwt=z&y", "/a?x=1&apikey=***&jwt=***&y");
        check("/a?api%6Bey=secret&APIKEY=secret", "/a?api%6Bey=***&APIKEY=***");
        check("/apikey=1?apikeys=2&apikey", "/apikey=1?apikeys=2&apikey");
        check("/a?x=%zz&%=1&%6", "/a?x=%zz&%=1&%6");
        check("/a", "/a");
        check("/a?access_token=t&code=DE", "/a?access_token=***&code=DE");
    }

    #[test]
    fn path_and_query_are_written_separately() {
        let mut out = Vec::new();
        write_query(b"/a?x=1&apikey=2", &["apikey".to_owned()], &mut out);
        out.push(b' ');
        write_query(b"/a", &[], &mut out);
        out.push(b' ');
        out.extend_from_slice(path(b"/a?b"));
        assert_eq!(String::from_utf8_lossy(&out), "x=1&apikey=*** - /a");
    }
}
