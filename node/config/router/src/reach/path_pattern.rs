//! Sets of normalized paths: all paths with a given prefix, a single path, or all paths that a regex matches.
//!
//! To decide whether two sets have a path in common, their automata are run side by side. If that takes too many steps,
//! the sets are assumed to overlap.

use crate::{literal::literal_prefix, normalize::normalize_path};
use regex_automata::{Anchored, MatchKind, hybrid::dfa::DFA, util::start};
use std::{collections::HashSet, sync::Arc};

/// The maximum number of state pairs that one comparison of two automata visits. Typical route paths need a few dozen.
const STATES_MAX: usize = 2_000;

/// A set of normalized paths. The default matches any path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PathPattern {
    /// Every path in the set begins with these bytes.
    prefix: Arc<[u8]>,
    rest: Rest,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Rest {
    #[default]
    Any,
    Nothing,
    /// A regex that is searched for in the whole path, including the prefix.
    Regex(Arc<str>),
}

impl PathPattern {
    /// Returns the pattern for all paths that begin with `text`. As in a route, the prefix may end within a segment.
    pub fn prefix(text: &str) -> Self {
        PathPattern {
            // All paths begin with a slash.
            prefix: if text == "/" {
                Arc::default()
            } else {
                text.as_bytes().into()
            },
            rest: Rest::Any,
        }
    }

    pub(crate) fn exact(text: &str) -> Self {
        PathPattern {
            prefix: text.as_bytes().into(),
            rest: Rest::Nothing,
        }
    }

    pub(crate) fn regex(pattern: &str) -> Self {
        PathPattern {
            prefix: literal_prefix(pattern).into(),
            rest: Rest::Regex(pattern.into()),
        }
    }

    /// Parses an entry of a route's `paths`. The `^` anchor applies only to the first branch of a regex alternation, as
    /// it does in the router flavors in which such a regex matches the most paths.
    pub(super) fn of_route(text: &str) -> Self {
        match text.strip_prefix('~') {
            Some(regex) => PathPattern::regex(&format!("^{regex}")),
            None => PathPattern::prefix(text),
        }
    }

    /// If the prefix contains percent escapes that never occur in a normalized path, returns the pattern for the
    /// normalized prefix, which the route's author may have meant.
    pub(super) fn decoded(&self) -> Option<PathPattern> {
        let text = std::str::from_utf8(&self.prefix)
            .ok()
            .filter(|text| text.contains('%'))?;
        let normal = normalize_path(text).ok().filter(|normal| normal != text)?;
        Some(PathPattern::prefix(&normal))
    }

    /// Whether the two patterns may have a path in common. Returns false only if they certainly have none.
    pub fn overlaps(&self, other: &PathPattern) -> bool {
        if !self.may_overlap(other) {
            return false;
        }
        let is_regex = |pattern: &PathPattern| matches!(pattern.rest, Rest::Regex(_));
        let is_certain = self.covers(other) || other.covers(self);
        is_certain || ((is_regex(self) || is_regex(other)) && have_common_path(self, other).unwrap_or(true))
    }

    /// A quick overlap test that compares only the literal prefixes of the two patterns.
    pub(super) fn may_overlap(&self, other: &PathPattern) -> bool {
        self.prefix.starts_with(&other.prefix) || other.prefix.starts_with(&self.prefix)
    }

    /// Returns true only if this pattern certainly matches every path that `other` matches.
    fn covers(&self, other: &PathPattern) -> bool {
        match self.rest {
            Rest::Any => other.prefix.starts_with(&self.prefix),
            Rest::Nothing | Rest::Regex(_) => self == other,
        }
    }

    /// Returns the narrower of the two patterns. The result matches at least every path that both patterns match.
    pub(super) fn narrower<'a>(&'a self, other: &'a PathPattern) -> &'a PathPattern {
        if self.covers(other) || other.prefix.len() > self.prefix.len() {
            other
        } else {
            self
        }
    }

    /// Builds an automaton that is in a match state at the end of the input if the path matches this pattern.
    fn automaton(&self) -> Option<DFA> {
        const ANY: &str = "(?s:.*)";
        let literal = || regex_syntax::escape(&String::from_utf8_lossy(&self.prefix));
        let pattern = match &self.rest {
            Rest::Any => format!("{}{ANY}$", literal()),
            Rest::Nothing => format!("{}$", literal()),
            Rest::Regex(pattern) => format!("{ANY}(?:{pattern}){ANY}$"),
        };
        // The cache must never be cleared, because that would change the ids of the states.
        let config = DFA::config()
            .match_kind(MatchKind::All)
            .minimum_cache_clear_count(Some(0));
        DFA::builder().configure(config).build(&pattern).ok()
    }
}

/// Whether some path matches both patterns. Returns `None` if that cannot be decided.
fn have_common_path(one: &PathPattern, other: &PathPattern) -> Option<bool> {
    let (one, other) = (one.automaton()?, other.automaton()?);
    let (mut one_cache, mut other_cache) = (one.create_cache(), other.create_cache());
    let at_start = start::Config::new().anchored(Anchored::Yes);
    let first = (
        one.start_state(&mut one_cache, &at_start).ok()?,
        other.start_state(&mut other_cache, &at_start).ok()?,
    );
    // Bytes that both automata treat alike form a class, and it is enough to try one byte of each class.
    let mut classes = HashSet::new();
    let class = |byte| (one.byte_classes().get(byte), other.byte_classes().get(byte));
    let bytes: Vec<u8> = (0..=u8::MAX)
        .filter(|byte| classes.insert(class(*byte)))
        .collect();
    let (mut seen, mut open) = (HashSet::from([first]), vec![first]);
    while let Some((one_state, other_state)) = open.pop() {
        if one.next_eoi_state(&mut one_cache, one_state).ok()?.is_match()
            && other
                .next_eoi_state(&mut other_cache, other_state)
                .ok()?
                .is_match()
        {
            return Some(true);
        }
        for byte in &bytes {
            let next = (
                one.next_state(&mut one_cache, one_state, *byte).ok()?,
                other.next_state(&mut other_cache, other_state, *byte).ok()?,
            );
            if next.0.is_quit() || next.1.is_quit() || seen.len() > STATES_MAX {
                return None;
            }
            if !next.0.is_dead() && !next.1.is_dead() && seen.insert(next) {
                open.push(next);
            }
        }
    }
    Some(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Parses `text` like a path of a route, or as an exact path if it starts with `=`.
    fn pattern(text: &str) -> PathPattern {
        text.strip_prefix('=')
            .map_or_else(|| PathPattern::of_route(text), PathPattern::exact)
    }

    #[test]
    fn patterns_overlap_if_a_path_is_in_both_or_that_cannot_be_decided() {
        for (one, other, expected) in [
            ("/shop", "/sh", true),
            ("/shop", "/ship", false),
            ("/shop", "=/", false),
            ("/", "=/", true),
            ("/users/me", r"~/users/\d+", false),
            ("/users/1", r"~/users/\d+$", true),
            ("/shop", "~/a|/b", true),
            ("/shop", "~/(a|b)", false),
            ("/shop", "~/(?i)SHOP", true),
            ("/shop/", "~/shop$", false),
            ("/ü", "~/[^a-z]", true),
            (r"~/v\d+/a", r"~/v\d+/b", false),
            (r"~/v\d+/a", r"~/[^/]+/\w", true),
            ("/shop", r"~/\bx", true),
            ("/shop", "~/(?x)[xy] # a comment", true),
        ] {
            assert_eq!(pattern(one).overlaps(&pattern(other)), expected, "{one} {other}");
            assert_eq!(pattern(other).overlaps(&pattern(one)), expected, "{other} {one}");
        }
    }

    proptest! {
        #[test]
        fn a_regex_overlaps_each_prefix_of_a_path_that_it_matches(
            regex in r"/(a|b|/|\.|a\*|\[ab\]\+|\(a\|b/\)|\|/|\$|b\?){0,5}",
            path in "/[ab/]{0,5}",
            cut in 1..6_usize,
        ) {
            let compiled = regex::Regex::new(&format!("^{regex}")).unwrap();
            let prefix = PathPattern::prefix(&path[..cut.min(path.len())]);
            let regex_pattern = pattern(&format!("~{regex}"));
            prop_assert!(!compiled.is_match(&path) || regex_pattern.overlaps(&prefix));
            prop_assert_eq!(regex_pattern.overlaps(&PathPattern::exact(&path)), compiled.is_match(&path));
        }
    }
}
