//! Heuristics that recognize secrets by a field's name or by a value's text, for fields that the schema does not mark.

use crate::masking_rule::{MASK, Masking};
use troop_expression::compared_values;
use troop_stdx::url_without_credentials;

/// Words that mark a name as that of a secret, wherever they occur in it.
const SECRET_WORDS: [&str; 7] = [
    "apikey",
    "passphrase",
    "passwd",
    "password",
    "passwords",
    "secret",
    "secrets",
];
/// Words that mark a name as that of a secret only if they come last. So `api_key` is a secret, but `key_names` is not.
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
/// A name that ends with one of these words says where to find a secret, and is not a secret itself.
const PLACE_ENDINGS: [&str; 6] = ["claim", "file", "header", "name", "names", "path"];
/// These words only name an encoding, so they are skipped when a name's last word is examined.
const FORMAT_ENDINGS: [&str; 4] = ["base64", "hex", "json", "pem"];
/// Suffixes that mark a header or argument name as a credential, even without a separator, as in `accesstoken`.
const CREDENTIAL_ENDINGS: [&str; 6] = ["cookie", "password", "secret", "sessionid", "session-id", "token"];
/// A field whose name ends with one of these words holds a URL or a path.
const URL_ENDINGS: [&str; 11] = [
    "discovery",
    "endpoint",
    "iss",
    "issuer",
    "location",
    "path",
    "proxy",
    "template",
    "uri",
    "uris",
    "url",
];

/// Returns the masked form of `text`, or `None` if it contains nothing to mask.
pub(crate) fn shown(text: &str, masking: Masking) -> Option<String> {
    // A private key is masked in any field, because a certificate and its key are often kept in one file.
    if text.contains("PRIVATE KEY-----") {
        let name = text.split_once(':').filter(|_| is_pair(masking));
        return Some(name.map_or_else(|| MASK.to_owned(), |(name, _)| format!("{name}:{MASK}")));
    }
    match masking {
        Masking::Never => None,
        Masking::Whole | Masking::HeaderValue | Masking::Condition => Some(MASK.to_owned()),
        Masking::AfterName | Masking::AfterNameInBody => {
            let start = name_with_separator(text).filter(|start| start.len() < text.len())?;
            Some(format!("{start}{MASK}"))
        }
        Masking::Expression => with_secret_operands(text, &|_| MASK),
        Masking::Derived | Masking::Url => match text.strip_prefix("Bearer ") {
            Some(token) => (!token.contains(' ')).then(|| format!("Bearer {MASK}")),
            None => url_without_credentials(text, masking == Masking::Url),
        },
    }
}

/// Returns the name and the separator at the start of a `name:value` entry. The mistaken forms `name value` and
/// `name=value` are recognized too, because validation errors quote them.
fn name_with_separator(entry: &str) -> Option<&str> {
    let colon = entry.find(':');
    let name_end = entry.find(|sign: char| !sign.is_ascii_alphanumeric() && !"-_".contains(sign));
    let mistaken = name_end.filter(|end| {
        *end > 0
            && entry[*end..].starts_with([' ', '='])
            && (colon.is_none() || names_a_credential(&entry[..*end]))
    });
    Some(&entry[..=mistaken.or(colon)?])
}

/// Replaces each value that a route expression compares with a credential header or argument. Returns `None` if the
/// expression has no such value.
pub(crate) fn with_secret_operands(expression: &str, replace: &dyn Fn(&str) -> &str) -> Option<String> {
    let (mut changed, mut copied) = (String::new(), 0);
    for (name, place) in compared_values(expression) {
        if names_a_credential(name) && !place.is_empty() {
            changed.extend([
                &expression[copied..place.start],
                replace(&expression[place.clone()]),
            ]);
            copied = place.end;
        }
    }
    (copied > 0).then(|| changed + &expression[copied..])
}

fn is_pair(masking: Masking) -> bool {
    matches!(masking, Masking::AfterName | Masking::AfterNameInBody)
}

/// Returns whether the name of a field or header suggests that its value is a secret.
pub fn names_a_secret(name: &str) -> bool {
    let is_in = |list: &[&str], word: &str| list.iter().any(|listed| listed.eq_ignore_ascii_case(word));
    let Some(last) = words(name).filter(|word| !is_in(&FORMAT_ENDINGS, word)).last() else {
        return false;
    };
    let is_secret = is_in(&SECRET_ENDINGS, last) || words(name).any(|word| is_in(&SECRET_WORDS, word));
    is_secret && !is_in(&PLACE_ENDINGS, last) && !name.to_ascii_lowercase().contains("public")
}

/// Returns whether the name of a header, query argument or body field suggests that its value is a credential.
pub fn names_a_credential(name: &str) -> bool {
    let lower = name.to_ascii_lowercase().replace('_', "-");
    names_a_secret(name) || lower == "sig" || CREDENTIAL_ENDINGS.iter().any(|end| lower.ends_with(end))
}

pub(crate) fn names_a_url(name: &str) -> bool {
    let last = words(name).last().unwrap_or_default();
    URL_ENDINGS.iter().any(|end| end.eq_ignore_ascii_case(last))
}

/// Returns whether a field's name suggests that it holds headers together with their values.
pub(crate) fn names_headers(name: &str) -> bool {
    let has = |wanted: &str| words(name).any(|word| word.eq_ignore_ascii_case(wanted));
    has("headers") && !has("claims") && !has("names")
}

/// Splits a name such as `api_key`, `X-Api-Key` or `apiKey` into its words.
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
            ("http://u:p/ss@h:80/a@b", Some("http://******@h:80/a@b")),
            ("https://h/@ann", None),
            ("https://[::1]:1/@ann", None),
            (r"https://(www\.)?(?=a)", None),
            ("ann@example.test", None),
            ("Bearer token expected", None),
        ] {
            assert_eq!(shown(text, Masking::Derived).as_deref(), expected, "{text}");
        }
    }
}
