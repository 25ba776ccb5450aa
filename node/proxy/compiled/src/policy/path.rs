//! The new path of a rewrite or a redirect: a whole one, another prefix, or a template with the groups of a regex.
//!
//! What a client sent stays within the part of the path or the query parameter that it is put into.

use percent_encoding::{AsciiSet, utf8_percent_encode};
use serde::Deserialize;
use troop_router::{Capture, PathHandling, upstream_path};
use troop_web::target::{NOT_IN_PATH, NOT_IN_TARGET};

const NOT_IN_PARAMETER: &AsciiSet = &NOT_IN_TARGET.add(b'&').add(b'+').add(b';').add(b'=');

/// Its texts are escaped.
#[derive(Debug, Deserialize)]
#[serde(from = "PathRecord")]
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

#[derive(Deserialize)]
struct PathRecord {
    full: Option<String>,
    prefix: Option<String>,
    template: Option<String>,
}

/// Escaped.
#[derive(Debug)]
pub struct NewTarget {
    pub path: String,
    /// Without the question mark; `None` if that of the request stays.
    pub query: Option<String>,
}

/// What a new path is made from.
pub struct OldTarget<'a> {
    /// Normalized.
    pub path: &'a str,
    /// How many of its bytes the route matched.
    pub matched_length: usize,
    pub captures: &'a [Capture<'a>],
    /// Without the question mark.
    pub query: &'a str,
}

impl From<PathRecord> for NewPath {
    fn from(record: PathRecord) -> Self {
        let absolute = |text: &str| with_slash(escaped(text, NOT_IN_PATH));
        match (record.template, record.prefix) {
            (Some(template), _) => {
                let (path, query) = template.split_once('?').unwrap_or((&template, ""));
                NewPath::Template {
                    path: parts(path),
                    query: parts(query),
                }
            }
            (None, Some(prefix)) => NewPath::Prefix(absolute(&prefix)),
            (None, None) => NewPath::Full(absolute(&record.full.unwrap_or_default())),
        }
    }
}

impl NewPath {
    pub fn has_groups(&self) -> bool {
        matches!(self, NewPath::Template { .. })
    }

    /// `None` if groups make a segment `..`, with which the client would leave the path of the template.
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
            (false, own) => Some(format!("{query}&{own}")),
        };
        Some(NewTarget { path, query })
    }
}

/// A `$` that begins neither a group nor `$$` is itself.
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

/// A group that took no part in the match is empty.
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

/// Escapes stay as they are; any other percent sign gets one.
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
        let path: NewPath = serde_json::from_value(json!({kind: text})).expect("a path");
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
