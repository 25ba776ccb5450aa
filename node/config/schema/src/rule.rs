//! Rules for single values.
//!
//! Only the first broken rule of a value is reported, so their order is visible to clients. The variants are
//! in that order; [`Rule::rank`] returns it.

use crate::{field_errors::FieldError, function::Function, validation_error::text};
use regex::Regex;
use serde_json::Value;
use std::sync::{Arc, OnceLock};

/// A rule that no other variant can express.
pub type Custom = Function<Value, Result<(), FieldError>>;

/// A regular expression in a schema. It is compiled when the first value is checked: there are 170 of them, of
/// which a node that serves requests needs none, and a command few.
#[derive(Clone, Debug)]
pub struct Pattern {
    text: Box<str>,
    /// Shared by copies of the schema.
    regex: Arc<OnceLock<Regex>>,
    /// As it was written, if that is another syntax.
    written: Option<&'static str>,
}

impl Pattern {
    /// # Panics
    /// In debug builds, if `pattern` is not a regular expression: schemas are constants, and each is built by a
    /// test.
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

    /// A pattern in another syntax, and the regular expression that means the same. `None` if that does not
    /// compile.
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

    /// In JavaScript's syntax; `None` if it uses something that JavaScript does not support.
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
    /// Seconds since 1970, greater than 0.
    Timestamp,
    Uuid,
    IsRegex,
    /// Both ends included.
    Between(f64, f64),
    /// In bytes or elements.
    LenEq(usize),
    /// In bytes or elements.
    LenMin(usize),
    /// In bytes or elements.
    LenMax(usize),
    StartsWith(&'static str),
    NotMatch(Pattern),
    /// Each pattern has its own error message.
    MatchNone(Vec<(Pattern, &'static str)>),
    Match(Pattern),
    /// Each pattern has its own error message.
    MatchAll(Vec<(Pattern, &'static str)>),
    MatchAny(Vec<Pattern>, &'static str),
    /// An array with this element.
    Contains(Value),
    Custom(Custom),
    /// An array with elements of at most one of these groups.
    ExclusiveSubsets(Vec<Vec<&'static str>>),
}

impl Rule {
    /// Position in the order of evaluation.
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

    /// Validates a value that is not null and of the right type.
    pub(crate) fn validate(&self, value: &Value) -> Result<(), FieldError> {
        match self {
            Rule::Eq(wanted) => ensure(value == wanted, || text::eq(wanted)),
            Rule::Ne(refused) => ensure(value != refused, || text::ne(refused)),
            Rule::NotOneOf(refused) => ensure(!refused.contains(value), || text::not_one_of(refused)),
            Rule::OneOf(wanted) => ensure(wanted.contains(value), || text::one_of(wanted)),
            Rule::Gt(bound) => ensure(number(value) > *bound, || text::gt(*bound)),
            Rule::Timestamp => ensure(number(value) > 0.0, || text::TIMESTAMP.into()),
            Rule::Uuid => ensure(is_uuid(value), || text::UUID.into()),
            Rule::IsRegex => ensure(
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
            Rule::NotMatch(pattern) => ensure(!pattern.is_in(value), || text::invalid(value)),
            Rule::Match(pattern) => ensure(pattern.is_in(value), || text::invalid(value)),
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

fn ensure(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), FieldError> {
    if holds {
        Ok(())
    } else {
        Err(FieldError::Text(otherwise()))
    }
}

fn first_text(broken: Option<&(Pattern, &'static str)>) -> Result<(), FieldError> {
    broken.map_or(Ok(()), |(_, err)| Err(FieldError::from(*err)))
}

/// NaN compares with nothing, so it breaks every rule about size.
fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or(f64::NAN)
}

/// Kong: Lua counts the bytes of a string and the elements of a list.
fn length(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len(),
        Value::Array(list) => list.len(),
        Value::Object(map) => map.len(),
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    }
}

/// Kong: 36 characters with dashes, any version, any case.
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

/// Kong: the groups are named in the order in which the value uses them.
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
