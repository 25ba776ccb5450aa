//! Regular expressions in configurations that were written for Kong, which uses PCRE.
//!
//! What `regex` can compile matches in linear time. The rest, such as look-around, runs in PCRE2 with a limit on its
//! steps. A search that reaches it is [`Undecided`], which a plugin that protects takes for a reason to refuse.

use crate::field_errors::FieldError;
use regex::{Captures, Regex};
use serde_json::Value;
use std::{borrow::Cow, sync::LazyLock};

/// For a search on a worker: about 2 ms.
pub const HEADER_STEPS_MAX: u32 = 100_000;
/// For one on another thread: the most that PCRE2 allows, about 200 ms.
pub const BODY_STEPS_MAX: u32 = 10_000_000;
/// As for the patterns of Lua scripts.
const HEAP_MAX_KIB: u32 = 16 * 1024;

/// Classes such as `\w` with the hyphens beside them, escapes and repetitions, and all other braces.
static TOKENS: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r"(?s)(-?\\[dDsSwW]-?)|\\[pPxu]\{[^}]*\}|\\.|\{[0-9]+(?:,[0-9]*)?\}|[{}]";
    Regex::new(pattern).expect("invariant: the pattern is valid")
});

/// Atomic groups, conditions, references, and repetitions that are lazy or possessive.
static ORDERED: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"\(\?(?:[>(]|P=)|\(\*|\\[1-9gk]|[*+?}][?+]").expect("invariant: the pattern is valid")
});

pub enum Pattern {
    Linear(Regex),
    Backtracking(Box<pcre2::bytes::Regex>),
}

/// The search has reached its limit.
#[derive(Debug, PartialEq, Eq)]
pub struct Undecided;

impl Pattern {
    /// For [`is_match`](Self::is_match) on texts of clients. The limit holds for the whole search.
    pub fn new(text: &str, steps_max: u32) -> Result<Self, pcre2::Error> {
        let plain = Pattern::for_extraction(text, steps_max)?;
        // A recursion into the whole pattern would include what is added here.
        let is_recursive = text.contains("(?R)") || text.contains("(?0)");
        let Pattern::Backtracking(compiled) = &plain else {
            return Ok(plain);
        };
        if is_recursive {
            return Ok(plain);
        }
        let text = &compiled.as_str()[limits(steps_max).len()..];
        // It changes no result, and would be tried from each position.
        let text = text
            .strip_prefix(".*")
            .filter(|rest| !rest.starts_with(['?', '+']))
            .unwrap_or(text);
        // PCRE2 counts anew at each start, and takes a greedy repetition of any length for one step. So there is one
        // start, and repetitions are lazy unless the result may depend on that.
        let lazy = if ORDERED.is_match(text) { "" } else { "U" };
        backtracking(
            &format!(r"(*NO_AUTO_POSSESS)\A(?s:.*?)(?{lazy}:{text})"),
            steps_max,
        )
    }

    /// For [`find`](Self::find). The limit holds for each position at which a match may start.
    pub fn for_extraction(text: &str, steps_max: u32) -> Result<Self, pcre2::Error> {
        let escaped = with_escaped_literals(text);
        match Regex::new(text).or_else(|_| Regex::new(&escaped)) {
            Ok(regex) => Ok(Pattern::Linear(regex)),
            Err(_) => backtracking(text, steps_max).or_else(|_| backtracking(&escaped, steps_max)),
        }
    }

    pub fn is_linear(&self) -> bool {
        matches!(self, Pattern::Linear(_))
    }

    pub fn is_match(&self, text: &str) -> Result<bool, Undecided> {
        match self {
            Pattern::Linear(regex) => Ok(regex.is_match(text)),
            Pattern::Backtracking(regex) => regex.is_match(text.as_bytes()).map_err(|_| Undecided),
        }
    }

    pub fn find<'a>(&self, text: &'a str) -> Result<Option<&'a str>, Undecided> {
        match self {
            Pattern::Linear(regex) => Ok(regex.find(text).map(|found| found.as_str())),
            Pattern::Backtracking(regex) => {
                let found = regex.find(text.as_bytes()).map_err(|_| Undecided)?;
                Ok(found.and_then(|found| text.get(found.start()..found.end())))
            }
        }
    }
}

/// The rule for a field with a pattern. Kong: the message.
pub fn validate(value: &Value) -> Result<(), FieldError> {
    let text = value.as_str().unwrap_or_default();
    match Pattern::new(text, HEADER_STEPS_MAX) {
        Ok(_) => Ok(()),
        Err(_) => Err(format!("'{text}' is not a valid regex").into()),
    }
}

/// Escapes what PCRE and JavaScript take for characters, and strict parsers refuse: braces that are no repetition, as
/// in `{.*}`, and a hyphen beside a class, as in `[\w-.]`.
pub fn with_escaped_literals(pattern: &str) -> Cow<'_, str> {
    TOKENS.replace_all(pattern, |found: &Captures<'_>| match &found[0] {
        class if found.get(1).is_some() => class.replace('-', r"\-"),
        brace @ ("{" | "}") => format!(r"\{brace}"),
        other => other.to_owned(),
    })
}

fn backtracking(text: &str, steps_max: u32) -> Result<Pattern, pcre2::Error> {
    let regex = pcre2::bytes::RegexBuilder::new()
        .utf(true)
        .build(&(limits(steps_max) + text))?;
    Ok(Pattern::Backtracking(Box::new(regex)))
}

fn limits(steps_max: u32) -> String {
    format!("(*LIMIT_MATCH={steps_max})(*LIMIT_HEAP={HEAP_MAX_KIB})")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(pattern: &str, text: &str) -> Result<bool, Undecided> {
        Pattern::new(pattern, HEADER_STEPS_MAX)
            .expect("a pattern")
            .is_match(text)
    }

    #[test]
    fn patterns_mean_what_they_do_in_pcre() {
        for (pattern, matching, other) in [
            ("a(?!b)", "ab\nac", "ab"),
            (".*(?<!no )key.*", "a key", "no key"),
            (r"^(?=(a+))\1b", "aab", "caab"),
            (r"^[\w-.]+$", "a-b.c", "a b"),
            (r"^(?!x)[\w-.]+$", "a-b", "x-b"),
            (r"{\p{Lu}{2}\x{41}\\{x}", r"{BCA\{x}", "BCA"),
        ] {
            assert_eq!(
                (check(pattern, matching), check(pattern, other)),
                (Ok(true), Ok(false)),
                "{pattern}"
            );
        }
        for pattern in ["(", "a)(?:b", "[]"] {
            assert!(validate(&pattern.into()).is_err(), "{pattern}");
        }
    }

    #[test]
    fn exponential_and_quadratic_searches_end_undecided() {
        let text = "a".repeat(2_000) + "!";
        for pattern in ["(?=a)(a+)+$", "a(?!.*!)", "(?=.*b)a"] {
            assert_eq!(check(pattern, &text), Err(Undecided), "{pattern}");
        }
        assert_eq!(check("(a+)+$", &text), Ok(false));
    }
}
