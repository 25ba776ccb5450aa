//! What a name or a text tells about secrets where the schema says nothing.

use crate::masking_rule::{MASK, Masking};

/// Anywhere in a name.
const SECRET_WORDS: [&str; 7] = [
    "apikey",
    "passphrase",
    "passwd",
    "password",
    "passwords",
    "secret",
    "secrets",
];
/// At the end of a name: `api_key` is a secret, `key_names` is none.
const SECRET_ENDINGS: [&str; 17] = [
    "auth",
    "authorization",
    "bearer",
    "credential",
    "credentials",
    "dsn",
    "jwt",
    "key",
    "keys",
    "pass",
    "pwd",
    "salt",
    "signature",
    "token",
    "tokens",
    "value",
    "values",
];
/// At the end of a name: it says where a secret is.
const PLACE_ENDINGS: [&str; 6] = ["claim", "file", "header", "name", "names", "path"];
/// At the end of a name: the word before it says what it is.
const FORMAT_ENDINGS: [&str; 4] = ["base64", "hex", "json", "pem"];

/// What is shown of a text; `None` if it has nothing to hide.
pub(super) fn shown(text: &str, masking: Masking) -> Option<String> {
    // Certificate and key are often kept in one file.
    if text.contains("PRIVATE KEY-----") {
        let name = text.split_once(':').filter(|_| is_pair(masking));
        return Some(name.map_or_else(|| MASK.to_owned(), |(name, _)| format!("{name}:{MASK}")));
    }
    match masking {
        Masking::Never => None,
        Masking::Whole => Some(MASK.to_owned()),
        Masking::AfterName | Masking::AfterNameInBody => {
            let (name, _) = text.split_once(':').filter(|(_, value)| !value.is_empty())?;
            Some(format!("{name}:{MASK}"))
        }
        Masking::Derived => match text.strip_prefix("Bearer ") {
            Some(token) => (!token.contains(' ')).then(|| format!("Bearer {MASK}")),
            None => url_without_credentials(text),
        },
    }
}

fn is_pair(masking: Masking) -> bool {
    matches!(masking, Masking::AfterName | Masking::AfterNameInBody)
}

/// A URL or a path without its user information and the values of its query.
fn url_without_credentials(text: &str) -> Option<String> {
    let is_scheme = |text: &str| {
        text.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
    };
    let authority_at = match text.split_once("://") {
        Some((scheme, _)) if is_scheme(scheme) => scheme.len() + "://".len(),
        _ if text.starts_with('/') => 0,
        _ => return None,
    };
    let (scheme, rest) = text.split_at(authority_at);
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let user_end = authority.rfind('@');
    let mut is_hidden = user_end.is_some();
    let rest = &rest[user_end.unwrap_or_default()..];
    let (place, query) = rest.split_at(rest.find('?').map_or(rest.len(), |at| at + 1));
    let mut shown = [scheme, if is_hidden { MASK } else { "" }, place].concat();
    for (at, argument) in query.split('&').enumerate() {
        shown.push_str(if at > 0 { "&" } else { "" });
        match argument.split_once('=') {
            // With a parenthesis it is a regex, such as an origin of `cors`.
            Some((name, value)) if !name.is_empty() && !name.contains('(') && !value.is_empty() => {
                is_hidden = true;
                shown.extend([name, "=", MASK]);
            }
            _ => shown.push_str(argument),
        }
    }
    is_hidden.then_some(shown)
}

/// Whether a field or a header has the name of a secret.
pub fn names_a_secret(name: &str) -> bool {
    let is_in = |list: &[&str], word: &str| list.iter().any(|listed| listed.eq_ignore_ascii_case(word));
    let Some(last) = words(name).filter(|word| !is_in(&FORMAT_ENDINGS, word)).last() else {
        return false;
    };
    let is_secret = is_in(&SECRET_ENDINGS, last) || words(name).any(|word| is_in(&SECRET_WORDS, word));
    is_secret && !is_in(&PLACE_ENDINGS, last) && !name.to_ascii_lowercase().contains("public")
}

/// Whether a field has the name of headers with their values.
pub(super) fn names_headers(name: &str) -> bool {
    let has = |wanted: &str| words(name).any(|word| word.eq_ignore_ascii_case(wanted));
    has("headers") && !has("claims") && !has("names")
}

/// Of `api_key`, `X-Api-Key` and `apiKey`.
fn words(name: &str) -> impl Iterator<Item = &str> {
    let mut rest = name;
    std::iter::from_fn(move || {
        rest = rest.trim_start_matches(|letter: char| !letter.is_ascii_alphanumeric());
        let ends_word = |pair: &[u8]| {
            !pair[1].is_ascii_alphanumeric() || (pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase())
        };
        let end = rest.as_bytes().windows(2).position(ends_word);
        let (word, after) = rest.split_at(end.map_or(rest.len(), |at| at + 1));
        rest = after;
        (!word.is_empty()).then_some(word)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_secret_differs_from_that_of_its_place() {
        for name in [
            "api_key",
            "X-API-KEY",
            "clientSecret",
            "secret_v1",
            "key_hex",
            "Authorization",
            "ü_token",
        ] {
            assert!(names_a_secret(name), "{name}");
        }
        for name in [
            "key_names",
            "password_file",
            "rsa_public_key",
            "token_endpoint",
            "monkey",
            "json",
            "",
        ] {
            assert!(!names_a_secret(name), "{name}");
        }
    }

    #[test]
    fn a_url_keeps_all_but_its_credentials() {
        for (text, expected) in [
            ("http://u:p@ss@h:80/a@b", Some("http://******@h:80/a@b")),
            (
                "https://h/v1?key=k&flag&b=",
                Some("https://h/v1?key=******&flag&b="),
            ),
            ("/v1?to=http://u@h", Some("/v1?to=******")),
            ("Bearer t", Some("Bearer ******")),
            ("-----BEGIN EC PRIVATE KEY-----", Some("******")),
            ("https://h/@ann", None),
            (r"https://(www\.)?(?=a)", None),
            ("ann@example.test", None),
            ("Bearer token expected", None),
        ] {
            assert_eq!(shown(text, Masking::Derived).as_deref(), expected, "{text}");
        }
    }
}
