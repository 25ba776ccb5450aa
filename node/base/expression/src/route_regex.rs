//! A regex for a route's path or header, with the semantics of the `regex` crate but a fraction of its memory.
//!
//! That crate compiles `\w` to an automaton for all Unicode letters, which takes hundreds of KiB per use. Here a class
//! keeps only its ASCII characters and a few representatives of all others ([`Alphabet`]), and most repetition counts
//! are checked outside the automaton ([`Counts`]).

mod alphabet;
mod ascii_classes;
mod counts;
mod engine;
pub(crate) mod size;

use self::{alphabet::Alphabet, counts::Counts, engine::Engine};
use crate::flavor::Flavor;
use regex_automata::meta;
use regex_syntax::{
    ast,
    hir::{Hir, translate::Translator},
};
use std::{borrow::Cow, fmt, ops::Range, sync::Arc};

/// The same size limit as in the `regex` crate, so that every pattern which that crate accepts is accepted here.
const SIZE_MAX_BYTES: usize = 10 << 20;

/// A compiled route regex. Clones share the compiled form.
#[derive(Clone)]
pub struct RouteRegex(Arc<Compiled>);

struct Compiled {
    pattern: Box<str>,
    engine: Engine,
    alphabet: Arc<Alphabet>,
    counts: Counts,
}

#[derive(Debug, thiserror::Error)]
pub enum RouteRegexError {
    #[error(transparent)]
    Syntax(Box<regex_syntax::Error>),
    #[error("Compiled regex exceeds size limit of {SIZE_MAX_BYTES} bytes.")]
    TooLarge,
}

impl RouteRegex {
    /// Compiles a pattern. Kong: the flavor `traditional` uses PCRE, whose `\d`, `\s`, `\w` and `\b` match only ASCII.
    /// The other flavors use the `regex` crate, whose classes cover Unicode.
    ///
    /// # Errors
    /// See [`RouteRegexError`].
    pub fn new(pattern: &str, flavor: Flavor) -> Result<Self, RouteRegexError> {
        let (tree, alphabet, counts) = shrink(parse(pattern, flavor)?);
        // Disable the one-pass automaton: its table would be larger than everything else, and it only speeds up capture
        // groups.
        let config = meta::Config::new()
            .nfa_size_limit(Some(SIZE_MAX_BYTES))
            .onepass(false);
        let engine = meta::Builder::new()
            .configure(config)
            .build_from_hir(&tree)
            .map_err(|_| RouteRegexError::TooLarge)?;
        Ok(RouteRegex(Arc::new(Compiled {
            pattern: pattern.into(),
            engine: Engine::new(engine),
            alphabet,
            counts,
        })))
    }

    /// Estimates the memory that the compiled pattern would take, without compiling it. A short pattern without
    /// repetition counts is not even parsed.
    pub fn estimated_bytes(pattern: &str, flavor: Flavor) -> u64 {
        if pattern.len() < 128 && !pattern.contains('{') {
            return size::of_states(pattern.len() as u64);
        }
        parse(pattern, flavor).map_or(0, |tree| size::of_tree(&shrink(tree).0))
    }

    pub fn as_str(&self) -> &str {
        &self.0.pattern
    }

    pub fn is_match(&self, text: &str) -> bool {
        let Compiled { engine, counts, .. } = &*self.0;
        engine.is_match(counts.input(engine, &self.spelled(text)))
    }

    /// Returns the byte range of the first match.
    pub fn find(&self, text: &str) -> Option<Range<usize>> {
        let Compiled { engine, counts, .. } = &*self.0;
        let found = engine.find(counts.input(engine, &self.spelled(text)))?;
        Some(found.range())
    }

    /// Number, name and text of the groups that took part in the first match. Group 0 is the whole match.
    pub fn captures<'a>(&'a self, text: &'a str) -> Vec<(usize, Option<&'a str>, &'a str)> {
        let Compiled { engine, counts, .. } = &*self.0;
        let groups = engine.captures(counts.input(engine, &self.spelled(text)));
        let names = engine.group_info().all_names();
        names
            .filter_map(|(_, index, name)| {
                let found = text.get(groups.get_group(index)?.range())?;
                Some((counts.written(index)?, name, found))
            })
            .collect()
    }

    /// Name and number of the groups that have a name.
    pub(crate) fn names(&self) -> impl Iterator<Item = (&str, usize)> {
        let groups = self.0.engine.group_info().all_names();
        groups.filter_map(|(_, index, name)| Some((name?, self.0.counts.written(index)?)))
    }

    fn spelled<'t>(&self, text: &'t str) -> Cow<'t, str> {
        if text.is_ascii() {
            Cow::Borrowed(text)
        } else {
            Cow::Owned(self.0.alphabet.spell(text))
        }
    }
}

/// Reduces a regex tree to a form that compiles to less memory. Returns that tree with the alphabet and the repetition
/// counts that were factored out.
fn shrink(tree: Hir) -> (Hir, Arc<Alphabet>, Counts) {
    let alphabet = Alphabet::of(&tree);
    let tree = alphabet.reduce(tree);
    // A pattern that is too large with its repetition counts must still be rejected, because other nodes and Kong could
    // not compile it.
    let taken = Counts::take(&tree).filter(|_| size::of_tree(&tree) <= SIZE_MAX_BYTES as u64);
    let (tree, counts) = taken.unwrap_or((tree, Counts::default()));
    (tree, alphabet, counts)
}

fn parse(pattern: &str, flavor: Flavor) -> Result<Hir, RouteRegexError> {
    let syntax = |error: regex_syntax::Error| RouteRegexError::Syntax(Box::new(error));
    let parsed = ast::parse::Parser::new().parse(pattern);
    let mut parsed = parsed.map_err(|error| syntax(error.into()))?;
    if flavor == Flavor::Traditional {
        ascii_classes::restrict(&mut parsed);
    }
    let tree = Translator::new().translate(pattern, &parsed);
    tree.map_err(|error| syntax(error.into()))
}

impl fmt::Debug for RouteRegex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RouteRegex").field(&self.as_str()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{prelude::*, sample::select};

    const PARTS: [&str; 20] = [
        r"\w+",
        r"\W",
        r"\d*",
        r"(\D)",
        r"\s?",
        r"\b",
        r"\B",
        ".",
        "([^/]+)",
        "[a-zä]",
        "ä",
        "(?i:Ök)",
        r"\p{Greek}",
        r"(?<n>\pL*?)",
        "/",
        "(a|é|)",
        "$",
        "^",
        r"[\w--[é-ü]]",
        r"(?-u:\b\w)",
    ];

    proptest! {
        #[test]
        fn finds_what_the_crate_regex_finds(
            parts in proptest::collection::vec(select(&PARTS[..]), 1..5),
            texts in proptest::collection::vec("[a7 /k\u{212a}äÄöÖéß٣λ中€\u{a0}\u{2003}𝟗😀]{0,6}", 40),
        ) {
            check(&parts.concat(), &texts)?;
        }
    }

    fn check(pattern: &str, texts: &[String]) -> Result<(), TestCaseError> {
        let ours = RouteRegex::new(pattern, Flavor::TraditionalCompatible);
        let Ok(theirs) = regex::Regex::new(pattern) else {
            prop_assert!(ours.is_err());
            return Ok(());
        };
        let ours = ours.unwrap();
        for text in texts {
            prop_assert_eq!(ours.is_match(text), theirs.is_match(text), "{} {}", pattern, text);
            prop_assert_eq!(ours.find(text), theirs.find(text).map(|found| found.range()));
            let groups = theirs.captures(text);
            let expected: Vec<_> = (theirs.capture_names().enumerate())
                .filter_map(|(index, name)| Some((index, name, groups.as_ref()?.get(index)?.as_str())))
                .collect();
            prop_assert_eq!(ours.captures(text), expected, "{} {}", pattern, text);
        }
        Ok(())
    }

    #[test]
    fn counts_hold_as_in_the_crate_regex() {
        let mut texts = Vec::new();
        for (letter, end) in [("a", ""), ("ä", ""), ("a", "/x"), ("7", "x")] {
            for first in [0, 1, 20, 21] {
                for second in [0, 1, 2, 18, 19, 21] {
                    texts.push(format!(
                        "/{}/{}{end}",
                        letter.repeat(first),
                        letter.repeat(second)
                    ));
                }
            }
        }
        for (pattern, taken) in [
            ("^/(?<n>[^/]{1,20})/(?<m>[^/]{2,18})$", true),
            ("^/[^/]{0,20}/(?<m>[^/]{2,18})(?<rest>/.*)?", true),
            ("^/([^/]{1,20})(/[^/]{1,18})?", true),
            ("^/[^/]{1,20}?/([^/]{2,18}?)", true),
            (r"^/(?:([a-z]{1,20})|([0-9]{1,20}))\b", true),
            ("^/[^/]{1,20}(/[^/]{1,18})*$", true),
            ("^(/[^/]{1,20})+$", false),
            ("^/([^/]{1,20})(.*)", false),
            ("^/[^/]*/[^/]{1,18}x", false),
            ("[^/]{1,20}$", false),
        ] {
            let tree = parse(pattern, Flavor::Expressions).unwrap();
            assert_eq!(
                Counts::take(&Alphabet::of(&tree).reduce(tree)).is_some(),
                taken,
                "{pattern}"
            );
            check(pattern, &texts).unwrap();
        }
    }

    #[test]
    fn counts_of_segments_take_no_memory() {
        let pattern = "^/t1/(?<n>[^/]{1,255})/(?<m>[^/]{1,255})$";
        let regex = RouteRegex::new(pattern, Flavor::Expressions).unwrap();
        assert!(regex.0.engine.memory_usage() < 16 << 10);
        assert!(RouteRegex::estimated_bytes(pattern, Flavor::Expressions) < 16 << 10);
        assert_eq!(regex.names().collect::<Vec<_>>(), [("n", 1), ("m", 2)]);
    }

    #[test]
    fn classes_of_letters_and_digits_take_little_memory() {
        let regex = |pattern| RouteRegex::new(pattern, Flavor::TraditionalCompatible).unwrap();
        let usual = regex(r"^/api/p1234/(?<id>\w+)/\d+$");
        let bytes = usual.0.engine.memory_usage();
        assert!(bytes < 10 << 10, "{bytes}");
        assert!(Arc::ptr_eq(&usual.0.alphabet, &regex(r"^/v\d/\w+").0.alphabet));
        assert_eq!(regex(r"^/\w{1,255}").find("/größe/1"), Some(0..8));
    }

    #[test]
    fn the_estimate_is_near_the_size_of_the_automata() {
        for pattern in [
            "^/[^/]{1,255}-[^/]{1,255}$",
            "^/[a-z]{1,1000}x",
            r"^(/\w{1,20}){20}",
        ] {
            let regex = RouteRegex::new(pattern, Flavor::Expressions).unwrap();
            let real = regex.0.engine.memory_usage() as u64;
            let estimate = RouteRegex::estimated_bytes(pattern, Flavor::Expressions);
            assert!(
                (real / 2..real * 2).contains(&estimate),
                "{pattern}: {estimate} for {real}"
            );
        }
    }

    #[test]
    fn in_the_traditional_flavor_classes_know_only_ascii() {
        for (pattern, text, with_unicode, with_ascii) in [
            (r"^\w+$", "a_7", true, true),
            (r"^\w+$", "ä", true, false),
            (r"^[\d/]$", "٣", true, false),
            (r"^(\W)$", "ä", false, true),
            (r"^[^\S]|x", "\u{a0}", true, false),
            (r"^a\b", "aä", false, true),
            (r"^a\B", "aä", true, false),
            ("^ä$", "ä", true, true),
        ] {
            let matches = |flavor| RouteRegex::new(pattern, flavor).unwrap().is_match(text);
            let found = (matches(Flavor::Expressions), matches(Flavor::Traditional));
            assert_eq!(found, (with_unicode, with_ascii), "{pattern} {text}");
        }
    }

    #[test]
    fn errors_read_as_those_of_the_crate_regex() {
        for pattern in ["(", r"\p{Nothing}", "((a{1000}){1000}){1000}"] {
            let ours = RouteRegex::new(pattern, Flavor::Expressions).unwrap_err();
            let theirs = regex::Regex::new(pattern).unwrap_err();
            assert_eq!(ours.to_string(), theirs.to_string());
        }
    }
}
