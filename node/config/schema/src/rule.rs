//! Validation rules for single values.
//!
//! Only the first rule that a value violates is reported, so clients can observe the order of evaluation. The variants
//! are declared in that order, and [`Rule::rank`] returns it.

use crate::{field_errors::FieldError, function::Function, message::Message, validation_error::text};
use regex::Regex;
use serde_json::Value;
use std::sync::{Arc, OnceLock};

/// A validation function for a rule that the other `Rule` variants cannot express.
pub type Custom = Function<Value, Result<(), FieldError>>;

/// A regular expression in a schema. It is compiled on first use, because there are 170 of them, and a node that only
/// serves requests needs none and a CLI command needs few.
#[derive(Clone, Debug)]
pub struct Pattern {
    text: Box<str>,
    /// The compiled regex, which all clones of the schema share.
    regex: Arc<OnceLock<Regex>>,
    /// The original text of the pattern, if it was translated from another syntax.
    written: Option<&'static str>,
}

impl Pattern {
    /// Creates a pattern without compiling it.
    ///
    /// # Panics
    /// Panics in debug builds if `pattern` is not a valid regex. That is enough, because schemas are constants and a
    /// test builds each of them.
    pub fn new(pattern: &str) -> Self {
        debug_assert!(
            regex_syntax::parse(pattern).is_ok(),
            "{pattern} is not a regular expression"
        );
        Pattern {
            text: pattern.into(),
            regex: Arc::default(),
            written: None,
        }
    }

    /// Creates a pattern that was `written` in another syntax, from the equivalent `regex`. Returns `None` if the regex
    /// does not compile.
    pub fn translated(written: &'static str, regex: &str) -> Option<Self> {
        let compiled = Regex::new(regex).ok()?;
        Some(Pattern {
            text: regex.into(),
            regex: Arc::new(compiled.into()),
            written: Some(written),
        })
    }

    fn is_in(&self, value: &Value) -> bool {
        let compile = || Regex::new(&self.text).expect("invariant: patterns in tables compile");
        let regex = self.regex.get_or_init(compile);
        value.as_str().is_some_and(|text| regex.is_match(text))
    }

    pub(crate) fn as_str(&self) -> &str {
        self.written.unwrap_or(&self.text)
    }

    /// Returns the pattern for use as a JavaScript regex, or `None` if it uses syntax that JavaScript does not support.
    pub(crate) fn as_ecma(&self) -> Option<&str> {
        let foreign = ["(?", "\\A", "\\z", "[[:", "\\p", "&&", "\\x{"];
        (!foreign.iter().any(|word| self.text.contains(word))).then_some(&*self.text)
    }
}

#[derive(Clone, Debug)]
pub enum Rule {
    Eq(Value),
    Ne(Value),
    NotOneOf(Vec<Value>),
    OneOf(Vec<Value>),
    Gt(f64),
    /// The value must be a Unix timestamp in seconds that is greater than 0.
    Timestamp,
    Uuid,
    IsRegex,
    /// The number must lie between these bounds, inclusive.
    Between(f64, f64),
    /// The exact length, in bytes for strings and in elements for lists.
    LenEq(usize),
    /// The minimum length, in bytes for strings and in elements for lists.
    LenMin(usize),
    /// The maximum length, in bytes for strings and in elements for lists.
    LenMax(usize),
    StartsWith(&'static str),
    NotMatch(Pattern),
    /// The string must match none of the patterns. Each pattern is paired with its error message.
    MatchNone(Vec<(Pattern, &'static str)>),
    Match(Pattern),
    /// The string must match all of the patterns. Each pattern is paired with its error message.
    MatchAll(Vec<(Pattern, &'static str)>),
    MatchAny(Vec<Pattern>, &'static str),
    /// The array must contain this element.
    Contains(Value),
    Custom(Custom),
    /// The array may have elements from at most one of these groups.
    ExclusiveSubsets(Vec<Vec<&'static str>>),
}

impl Rule {
    /// Returns the rule's position in the order of evaluation.
    pub fn rank(&self) -> u8 {
        match self {
            Rule::Eq(_) => 0,
            Rule::Ne(_) => 1,
            Rule::NotOneOf(_) => 2,
            Rule::OneOf(_) => 3,
            Rule::Gt(_) => 4,
            Rule::Timestamp => 5,
            Rule::Uuid => 6,
            Rule::IsRegex => 7,
            Rule::Between(..) => 8,
            Rule::LenEq(_) => 9,
            Rule::LenMin(_) => 10,
            Rule::LenMax(_) => 11,
            Rule::StartsWith(_) => 12,
            Rule::NotMatch(_) => 13,
            Rule::MatchNone(_) => 14,
            Rule::Match(_) => 15,
            Rule::MatchAll(_) => 16,
            Rule::MatchAny(..) => 17,
            Rule::Contains(_) => 18,
            Rule::Custom(_) => 19,
            Rule::ExclusiveSubsets(_) => 20,
        }
    }

    /// Checks a value against the rule. The value must be non-null and of the field's type.
    pub(crate) fn validate(&self, value: &Value) -> Result<(), FieldError> {
        match self {
            Rule::Eq(wanted) => ensure(value == wanted, || text::eq(wanted)),
            Rule::Ne(refused) => ensure(value != refused, || text::ne(refused)),
            Rule::NotOneOf(refused) => ensure(!refused.contains(value), || text::not_one_of(refused)),
            Rule::OneOf(wanted) => ensure(wanted.contains(value), || text::one_of(wanted)),
            Rule::Gt(bound) => ensure(number(value) > *bound, || text::gt(*bound)),
            Rule::Timestamp => ensure(number(value) > 0.0, || text::TIMESTAMP.into()),
            Rule::Uuid => ensure(is_uuid(value), || text::UUID.into()),
            Rule::IsRegex => ensure_quoting(
                value.is_string() && crate::pattern::validate(value).is_ok(),
                || text::not_a_regex(value),
            ),
            Rule::Between(low, high) => {
                let n = number(value);
                ensure(*low <= n && n <= *high, || text::between(*low, *high))
            }
            Rule::LenEq(len) => ensure(length(value) == *len, || text::len_eq(*len)),
            Rule::LenMin(len) => ensure(length(value) >= *len, || text::len_min(*len)),
            Rule::LenMax(len) => ensure(length(value) <= *len, || text::len_max(*len)),
            Rule::StartsWith(head) => {
                let begins = value.as_str().is_some_and(|text| text.starts_with(head));
                ensure(begins, || text::starts_with(head))
            }
            Rule::NotMatch(pattern) => ensure_quoting(!pattern.is_in(value), || text::invalid(value)),
            Rule::Match(pattern) => ensure_quoting(pattern.is_in(value), || text::invalid(value)),
            Rule::MatchNone(patterns) => first_text(patterns.iter().find(|(p, _)| p.is_in(value))),
            Rule::MatchAll(patterns) => first_text(patterns.iter().find(|(p, _)| !p.is_in(value))),
            Rule::MatchAny(patterns, err) => {
                ensure(patterns.iter().any(|p| p.is_in(value)), || (*err).to_owned())
            }
            Rule::Contains(wanted) => {
                let there = value.as_array().is_some_and(|list| list.contains(wanted));
                ensure(there, || text::contains(wanted))
            }
            Rule::Custom(custom) => custom.call(value),
            Rule::ExclusiveSubsets(groups) => exclusive(groups, value),
        }
    }
}

/// Fails with a message that quotes only the schema, and not the value.
fn ensure(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), FieldError> {
    ensure_quoting(holds, || Message::own(otherwise()))
}

fn ensure_quoting(holds: bool, otherwise: impl FnOnce() -> Message) -> Result<(), FieldError> {
    if holds { Ok(()) } else { Err(otherwise().into()) }
}

fn first_text(broken: Option<&(Pattern, &'static str)>) -> Result<(), FieldError> {
    broken.map_or(Ok(()), |(_, err)| Err(FieldError::from(*err)))
}

/// Returns the value as a number, or NaN if it is not a number. NaN fails every comparison, and so every numeric rule.
fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or(f64::NAN)
}

/// Returns the length of a value. Kong: as in Lua, strings are measured in bytes and lists in elements.
fn length(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len(),
        Value::Array(list) => list.len(),
        Value::Object(map) => map.len(),
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    }
}

/// Returns whether the value is a UUID. Kong: it must have 36 characters including dashes, and may have any version and
/// letter case.
fn is_uuid(value: &Value) -> bool {
    value
        .as_str()
        .is_some_and(|text| text.len() == 36 && uuid::Uuid::try_parse(text).is_ok())
}

fn exclusive(groups: &[Vec<&'static str>], value: &Value) -> Result<(), FieldError> {
    let used: Vec<&[&'static str]> = groups
        .iter()
        .filter(|group| group.iter().any(|name| has(value, name)))
        .map(Vec::as_slice)
        .collect();
    ensure(used.len() < 2, || {
        text::exclusive_sets(&order_of_use(used, value))
    })
}

/// Sorts the groups for an error message. Kong: they are listed in the order in which their elements first appear in
/// the value.
fn order_of_use<'a>(mut used: Vec<&'a [&'static str]>, value: &Value) -> Vec<&'a [&'static str]> {
    let first_use = |group: &[&'static str]| {
        let list = value.as_array().map(Vec::as_slice).unwrap_or_default();
        list.iter()
            .position(|v| v.as_str().is_some_and(|v| group.contains(&v)))
    };
    used.sort_by_key(|group| first_use(group));
    used
}

fn has(value: &Value, element: &str) -> bool {
    value
        .as_array()
        .is_some_and(|list| list.iter().any(|v| v.as_str() == Some(element)))
}
