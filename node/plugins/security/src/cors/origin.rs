//! The allowed origins: all, a single one, or a list of origins and patterns.

use http::HeaderValue;
use troop_plugin_api::Misconfigured;
use troop_plugins_shared::{
    config::wrong,
    pattern::{HEADER_STEPS_MAX, Pattern},
};

/// Origins that nobody can own. A list that allows one of them was not written for particular sites.
const STRANGERS: [&str; 2] = ["http://any.invalid", "https://any.invalid"];

pub(super) enum Origins {
    /// The field is null or empty. Every origin may read responses, but none may send credentials.
    Unstated,
    /// The list has the entry `*`.
    Any,
    /// Kong: a single plain origin is sent in every response, whatever the origin of the request.
    Fixed(HeaderValue),
    /// The request's origin is echoed in the response if it matches an entry.
    Listed(Vec<Entry>),
}

pub(super) enum Entry {
    Plain(String),
    /// A regular expression, which must match the whole host or origin, as `subject` selects.
    Pattern {
        regex: Pattern,
        subject: Subject,
    },
}

/// What a pattern is matched against.
#[derive(Clone, Copy)]
pub(super) enum Subject {
    /// Kong: patterns without a colon are matched against the host.
    Host,
    Origin,
}

impl Origins {
    pub fn read(list: Option<Vec<String>>) -> Result<Self, Misconfigured> {
        let list = list.unwrap_or_default();
        match list.as_slice() {
            [] => Ok(Origins::Unstated),
            // Kong: `*` allows all origins, even if the list has other entries too.
            all if all.iter().any(|entry| entry == "*") => Ok(Origins::Any),
            [only] if is_plain(only) => {
                let origin = troop_stdx::header_value(as_sent(only));
                let origin = origin.map_err(|_| wrong("origins", "not a valid header value"))?;
                Ok(Origins::Fixed(origin))
            }
            _ => Ok(Origins::Listed(
                list.iter()
                    .map(|text| Entry::read(text))
                    .collect::<Result<_, _>>()?,
            )),
        }
    }

    pub fn are_stated(&self) -> bool {
        !matches!(self, Origins::Unstated)
    }

    /// Whether any website is allowed, as with `*`, `.*` or `https://.+`.
    pub fn include_all(&self) -> bool {
        STRANGERS.iter().any(|origin| self.include(origin))
    }

    pub fn include(&self, origin: &str) -> bool {
        match self {
            Origins::Unstated | Origins::Any => true,
            Origins::Fixed(fixed) => fixed.as_bytes().eq_ignore_ascii_case(origin.as_bytes()),
            Origins::Listed(list) => {
                let requested = RequestOrigin::read(origin);
                list.iter().any(|entry| entry.matches(&requested))
            }
        }
    }
}

impl Entry {
    fn read(text: &str) -> Result<Self, Misconfigured> {
        if is_plain(text) {
            return Ok(Entry::Plain(as_sent(text)));
        }
        let regex = Pattern::new(&format!("^(?:{text})$"), HEADER_STEPS_MAX);
        let subject = if text.contains(':') {
            Subject::Origin
        } else {
            Subject::Host
        };
        Ok(Entry::Pattern {
            regex: regex.map_err(|_| wrong("origins", "not a regular expression"))?,
            subject,
        })
    }

    pub fn matches(&self, requested: &RequestOrigin<'_>) -> bool {
        match self {
            Entry::Plain(origin) => origin.eq_ignore_ascii_case(requested.origin),
            Entry::Pattern { regex, subject } => {
                let text = match subject {
                    Subject::Host => requested.host,
                    Subject::Origin => requested.origin,
                };
                regex.is_match(text) == Ok(true)
            }
        }
    }
}

fn is_plain(text: &str) -> bool {
    !text.is_empty()
        && text
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b".:/-".contains(&b))
}

/// Normalizes a configured origin to the form that browsers send: lower case, without a path or default port. Browsers
/// compare origins byte for byte.
fn as_sent(text: &str) -> String {
    RequestOrigin::read(text).origin.to_ascii_lowercase()
}

/// An origin as a browser sends it, without the default port of its scheme.
pub(super) struct RequestOrigin<'a> {
    pub origin: &'a str,
    pub host: &'a str,
}

impl<'a> RequestOrigin<'a> {
    /// Parses `scheme://host[:port]`. Any other text is compared as it is.
    pub fn read(text: &'a str) -> Self {
        let Some((scheme, rest)) = text.split_once("://") else {
            return RequestOrigin {
                origin: text,
                host: text,
            };
        };
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let (host, port) = split_port(authority);
        let implied = matches!((scheme, port), ("http", Some("80")) | ("https", Some("443")));
        let end = if implied {
            scheme.len() + "://".len() + host.len()
        } else {
            text.len() - rest.len() + authority.len()
        };
        RequestOrigin {
            origin: &text[..end],
            host,
        }
    }
}

fn split_port(authority: &str) -> (&str, Option<&str>) {
    match authority.rsplit_once(':') {
        Some((host, port)) if !port.is_empty() && port.bytes().all(|b| b.is_ascii_digit()) => {
            (host, Some(port))
        }
        _ => (authority, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(entries: &[&str], origin: &str, expected: bool) {
        let entries = entries.iter().map(|e| e.to_string()).collect();
        let Ok(Origins::Listed(list)) = Origins::read(Some(entries)) else {
            panic!("not a list");
        };
        let requested = RequestOrigin::read(origin);
        assert_eq!(
            list.iter().any(|entry| entry.matches(&requested)),
            expected,
            "{origin}"
        );
    }

    #[test]
    fn a_list_allows_its_origins_and_those_that_a_pattern_matches_fully() {
        let list = ["http://a.test", r"https?://.*\.b\.test", "c.test", r".*\.d\.test"];
        for (origin, expected) in [
            ("http://a.test", true),
            ("http://a.test:80", true),
            ("http://a.test:81", false),
            ("https://x.b.test", true),
            ("http://b.test", false),
            ("http://c.test", false),
            ("http://xa.test", false),
            ("http://x.d.test:99", true),
            ("http://x.d.test.evil", false),
            ("null", false),
        ] {
            check(&list, origin, expected);
        }
    }

    #[test]
    fn an_origin_is_sent_and_compared_as_browsers_write_it() {
        for (written, sent) in [
            ("https://a.test", "https://a.test"),
            ("https://A.Test/", "https://a.test"),
            ("https://a.test:443", "https://a.test"),
            ("http://a.test:8080/x", "http://a.test:8080"),
        ] {
            let only = Origins::read(Some(vec![written.to_owned()]));
            assert!(
                matches!(only, Ok(Origins::Fixed(origin)) if origin == sent),
                "{written}"
            );
            check(&[written, "z"], sent, true);
        }
    }

    #[test]
    fn an_asterisk_allows_all_origins_beside_others_too() {
        for list in [&["*"][..], &["https://a.test", "*"], &["*", r".*\.b\.test"]] {
            let origins = Origins::read(Some(list.iter().map(|entry| entry.to_string()).collect()));
            assert!(matches!(origins, Ok(Origins::Any)), "{list:?}");
        }
    }

    #[test]
    fn alternatives_cannot_escape_the_anchors() {
        check(&["http://a.test|http://b.test", "z"], "http://b.test.evil", false);
        check(&["http://a.test|http://b.test", "z"], "http://b.test", true);
    }
}
