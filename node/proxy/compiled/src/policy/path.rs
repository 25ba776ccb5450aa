//! Computes the new path of a rewrite or redirect, from a full path, a replacement prefix, or a template with regex
//! captures.
//!
//! Captured client input is escaped so that it cannot break out of the path or query parameter into which it is
//! inserted.

use percent_encoding::{AsciiSet, utf8_percent_encode};
use troop_entities::NewPathRecord;
use troop_router::{Capture, PathHandling, upstream_path};
use troop_web::target::{NOT_IN_PATH, NOT_IN_TARGET};

const NOT_IN_PARAMETER: &AsciiSet = &NOT_IN_TARGET.add(b'&').add(b'+').add(b';').add(b'=');

/// How the new path is built. The strings in it are already percent-encoded.
#[derive(Debug)]
pub enum NewPath {
    Full(String),
    Prefix(String),
    Template { path: Vec<Part>, query: Vec<Part> },
}

#[derive(Debug)]
pub enum Part {
    Text(String),
    Group(usize),
}

/// The rewritten path and query, percent-encoded.
#[derive(Debug)]
pub struct NewTarget {
    pub path: String,
    /// The new query without the `?`, or `None` to keep the request's query.
    pub query: Option<String>,
}

/// The parts of the original request from which a new path is built.
pub struct OldTarget<'a> {
    /// The normalized request path.
    pub path: &'a str,
    /// How many bytes of the path the route matched.
    pub matched_length: usize,
    pub captures: &'a [Capture<'a>],
    /// The query string, without the `?`.
    pub query: &'a str,
}

impl NewPath {
    pub(super) fn compile(record: &NewPathRecord) -> Self {
        let absolute = |text: &str| with_slash(escaped(text, NOT_IN_PATH));
        match (&record.template, &record.prefix) {
            (Some(template), _) => {
                let (path, query) = template.split_once('?').unwrap_or((template, ""));
                NewPath::Template {
                    path: parts(path),
                    query: parts(query),
                }
            }
            (None, Some(prefix)) => NewPath::Prefix(absolute(prefix)),
            (None, None) => NewPath::Full(absolute(record.full.as_deref().unwrap_or_default())),
        }
    }

    pub fn has_groups(&self) -> bool {
        matches!(self, NewPath::Template { .. })
    }

    /// Builds the new path and query. Returns `None` if captures produce a `..` segment, with which the client could
    /// escape from the template's path.
    pub fn apply(&self, old: &OldTarget<'_>) -> Option<NewTarget> {
        let (path, query) = match self {
            NewPath::Full(path) => (path.clone(), String::new()),
            NewPath::Prefix(prefix) => {
                let path = upstream_path(Some(prefix), old.path, old.matched_length, PathHandling::V0);
                (path.into_owned(), String::new())
            }
            NewPath::Template { path, query } => {
                let path = with_slash(filled(path, old.captures, NOT_IN_PATH));
                if path.split('/').any(|segment| segment == "..") {
                    return None;
                }
                (path, filled(query, old.captures, NOT_IN_PARAMETER))
            }
        };
        let query = match (query.is_empty(), old.query) {
            (true, _) => None,
            (false, "") => Some(query),
            (false, old_query) => Some(format!("{query}&{old_query}")),
        };
        Some(NewTarget { path, query })
    }
}

/// Parses a template in which `$1` to `$9` are captures and `$$` is a dollar sign. Any other `$` is literal.
fn parts(template: &str) -> Vec<Part> {
    let (mut parts, mut text) = (Vec::new(), String::new());
    let mut letters = template.chars().peekable();
    while let Some(letter) = letters.next() {
        let next = letters.next_if(|next| letter == '$' && matches!(next, '1'..='9' | '$'));
        match next.and_then(|next| next.to_digit(10)) {
            Some(group) => {
                parts.push(Part::Text(escaped(&std::mem::take(&mut text), NOT_IN_TARGET)));
                parts.push(Part::Group(group as usize));
            }
            None => text.push(letter),
        }
    }
    parts.push(Part::Text(escaped(&text, NOT_IN_TARGET)));
    parts
}

/// Fills a template with the escaped captures. A group that did not take part in the match is empty.
fn filled(parts: &[Part], captures: &[Capture<'_>], set: &'static AsciiSet) -> String {
    let mut out = String::new();
    for part in parts {
        match part {
            Part::Text(text) => out.push_str(text),
            Part::Group(index) => {
                let group = captures.iter().find(|capture| capture.index == *index);
                out.push_str(&escaped(group.map_or("", |capture| capture.value), set));
            }
        }
    }
    out
}

/// Percent-encodes the characters in `set`. Existing escape sequences are kept, and any other `%` becomes `%25`.
fn escaped(text: &str, set: &'static AsciiSet) -> String {
    let mut out = String::with_capacity(text.len());
    for (at, piece) in text.split('%').enumerate() {
        if at > 0 {
            let digits = piece.as_bytes().get(..2);
            let is_escape = digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit));
            out.push_str(if is_escape { "%" } else { "%25" });
        }
        out.extend(utf8_percent_encode(piece, set));
    }
    out
}

fn with_slash(mut path: String) -> String {
    if !path.starts_with('/') {
        path.insert(0, '/');
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn target(kind: &str, text: &str, old: &OldTarget<'_>) -> Option<String> {
        let path = NewPath::compile(&serde_json::from_value(json!({kind: text})).expect("a path"));
        let new = path.apply(old)?;
        Some(new.path + &new.query.map(|query| format!("?{query}")).unwrap_or_default())
    }

    #[test]
    fn a_prefix_is_replaced_with_one_slash_after_it() {
        for (path, matched, prefix, expected) in [
            ("/foo/bar", "/foo", "/xyz", "/xyz/bar"),
            ("/foo/bar", "/foo", "/xyz/", "/xyz/bar"),
            ("/foo", "/foo", "/xyz", "/xyz"),
            ("/foo/", "/foo", "/xyz", "/xyz/"),
            ("/foo/bar", "/foo", "", "/bar"),
            ("/foo/", "/foo", "", "/"),
            ("/foo", "/foo", "/", "/"),
            ("/bar", "", "/xyz", "/xyz/bar"),
            ("/foo../secret", "/foo", "/public", "/public/secret"),
            ("/foo/a b", "/foo", "/x y?%", "/x%20y%3F%25/a%20b"),
        ] {
            let old = OldTarget {
                path,
                matched_length: matched.len(),
                captures: &[],
                query: "a=1",
            };
            assert_eq!(
                target("prefix", prefix, &old).as_deref(),
                Some(expected),
                "{path} {prefix}"
            );
        }
    }

    #[test]
    fn groups_stay_in_their_place_in_a_template() {
        for (template, value, query, expected) in [
            ("/v2/$1", "a/b", "", Some("/v2/a/b")),
            ("$1", "", "", Some("/")),
            ("/$2$$1$x$", "a", "", Some("/$1$x$")),
            ("/$1", "a b\r\n%2F", "", Some("/a%20b%0D%0A%2F")),
            ("/s?id=$1", "1&admin=1", "x=y", Some("/s?id=1%26admin%3D1&x=y")),
            ("/public/$1", "../secret", "", None),
        ] {
            let old = OldTarget {
                path: "/",
                matched_length: 0,
                captures: &[Capture {
                    index: 1,
                    name: None,
                    value,
                }],
                query,
            };
            assert_eq!(
                target("template", template, &old).as_deref(),
                expected,
                "{template}"
            );
        }
    }
}
