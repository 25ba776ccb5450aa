//! Masks the credentials in URLs, which are their user information and the values of their query.

use std::borrow::Cow;

/// The text that is shown in place of a secret. Null is never masked, so that an unset secret can be told from a hidden
/// secret.
pub const MASK: &str = "******";

/// Masks the user information and the query values of a URL or path. Returns `None` if it has neither.
pub fn url_without_credentials(text: &str, may_be_relative: bool) -> Option<String> {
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
    // Without a scheme, text before an `@` counts as user information only if it includes a password. Otherwise it may
    // be a file name.
    let user_end = user_end.filter(|end| authority_at > 0 || rest[..*end].contains(':'));
    let mut is_hidden = user_end.is_some();
    let rest = &rest[user_end.unwrap_or_default()..];
    let (place, query) = rest.split_at(rest.find('?').map_or(rest.len(), |at| at + 1));
    let mut shown = [scheme, if is_hidden { MASK } else { "" }, place].concat();
    for (at, argument) in query.split('&').enumerate() {
        shown.push_str(if at > 0 { "&" } else { "" });
        match argument.split_once('=') {
            // A name with a parenthesis indicates a regex rather than a query, such as an origin of the `cors` plugin.
            Some((name, value)) if !name.is_empty() && !name.contains('(') && !value.is_empty() => {
                is_hidden = true;
                shown.extend([name, "=", MASK]);
            }
            _ => shown.push_str(argument),
        }
    }
    is_hidden.then_some(shown)
}

/// Returns a URL as a message or a log may quote it.
pub fn masked_url(url: &str) -> Cow<'_, str> {
    url_without_credentials(url, true).map_or(Cow::Borrowed(url), Cow::Owned)
}

/// Masks the credentials of the absolute URLs in a text that a library or a plugin has worded. Troop's own messages use
/// [`masked_url`], which does not have to guess where the URL ends.
pub fn with_masked_urls(text: &str) -> Cow<'_, str> {
    if !text.contains("://") {
        return Cow::Borrowed(text);
    }
    let words = text.split_inclusive(char::is_whitespace).map(|word| {
        let Some(scheme_end) = word.find("://") else {
            return Cow::Borrowed(word);
        };
        let end = word
            .trim_end_matches(|sign: char| sign.is_whitespace() || ":,;)'\"".contains(sign))
            .len();
        let url = word
            .get(scheme_end..end)
            .and_then(|url| url_without_credentials(url, false));
        url.map_or(Cow::Borrowed(word), |url| {
            Cow::Owned([&word[..scheme_end], &url, &word[end..]].concat())
        })
    });
    Cow::Owned(words.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_urls_in_a_text_lose_their_credentials_and_nothing_else() {
        for (text, expected) in [
            (
                "keys: http://u:p@h/a: refused",
                "keys: http://******@h/a: refused",
            ),
            (
                "(url=\"redis://:p@h\") and https://h?k=v",
                "(url=\"redis://******@h\") and https://h?k=******",
            ),
            ("see https://h/a, or ann@h", "see https://h/a, or ann@h"),
            ("a :// b ü://", "a :// b ü://"),
        ] {
            assert_eq!(with_masked_urls(text), expected);
        }
    }
}
