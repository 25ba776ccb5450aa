//! What a name or a text tells about secrets where the schema says nothing.

use crate::masking_rule::{MASK, Masking};
use troop_expression::compared_values;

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
/// At the end of the name of a header or an argument, also without a separator, as in `accesstoken`.
const CREDENTIAL_ENDINGS: [&str; 6] = ["cookie", "password", "secret", "sessionid", "session-id", "token"];
/// At the end of the name of a field that takes a URL or a path.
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

/// What is shown of a text; `None` if it has nothing to hide.
pub(crate) fn shown(text: &str, masking: Masking) -> Option<String> {
    // Certificate and key are often kept in one file.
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

/// The beginning of `name:value`. People also write `name value` and `name=value`, which are refused and quoted.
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

/// Replaces each value that an expression compares a credential with. Returns `None` if the expression has no such value.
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

/// A URL or a path without its user information and the values of its query.
fn url_without_credentials(text: &str, may_be_relative: bool) -> Option<String> {
    let is_scheme = |text: &str| {
        text.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
    };
    let is_relative = || {
        let path = text.split('?').next().unwrap_or_default();
        !path.starts_with('~') && !path.contains([' ', '"'])
    };
    let authority_at = match text.split_once("://") {
        Some((scheme, _)) if is_scheme(scheme.trim_start()) => scheme.len() + "://".len(),
        _ if text.starts_with('/') || (may_be_relative && is_relative()) => 0,
        _ => return None,
    };
    let (scheme, rest) = text.split_at(authority_at);
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    // An unescaped slash in a password ends the authority early, as in `user:pa/ss@host`. The port is then not a number.
    let port = authority
        .rsplit([']', '@'])
        .next()
        .and_then(|host| host.split_once(':'));
    let is_cut = port.is_some_and(|(_, port)| port.parse::<u16>().is_err());
    let later_end = rest[authority.len()..].find('@').filter(|_| is_cut);
    let user_end = later_end.map(|at| authority.len() + at).or(authority.rfind('@'));
    // Without a scheme, only a password tells user information from a file's name.
    let user_end = user_end.filter(|end| authority_at > 0 || rest[..*end].contains(':'));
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

/// Whether a header, a query argument or a body field has the name of a credential.
pub(crate) fn names_a_credential(name: &str) -> bool {
    let lower = name.to_ascii_lowercase().replace('_', "-");
    names_a_secret(name) || lower == "sig" || CREDENTIAL_ENDINGS.iter().any(|end| lower.ends_with(end))
}

pub(crate) fn names_a_url(name: &str) -> bool {
    let last = words(name).last().unwrap_or_default();
    URL_ENDINGS.iter().any(|end| end.eq_ignore_ascii_case(last))
}

/// Whether a field has the name of headers with their values.
pub(crate) fn names_headers(name: &str) -> bool {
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
