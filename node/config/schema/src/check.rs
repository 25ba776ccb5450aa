//! Checks over several fields. Their errors are reported for the entity as a whole. Paths may lead into
//! records: `config.redis.host`.
//!
//! A conditional check applies its requirements in addition to the field's own rules, so an invalid field is
//! reported twice. Checks are skipped if one of their fields holds a vault reference, because its value is
//! not known yet.

use crate::{function::Function, record::Record, rule::Rule};
use serde_json::Value;

/// Requirements in addition to the field's own rules.
#[derive(Clone, Debug, Default)]
pub struct Match {
    pub(crate) required: bool,
    pub(crate) rules: Vec<Rule>,
    pub(crate) elements: Vec<Rule>,
}

impl Match {
    /// Not null.
    pub fn required() -> Self {
        Match {
            required: true,
            ..Match::default()
        }
    }

    pub fn rule(rule: Rule) -> Self {
        Match {
            rules: vec![rule],
            ..Match::default()
        }
    }

    /// `Value::Null` requires that the field is null.
    pub fn eq(value: impl Into<Value>) -> Self {
        Match::rule(Rule::Eq(value.into()))
    }

    pub fn one_of<V: Into<Value>>(values: impl IntoIterator<Item = V>) -> Self {
        Match::rule(Rule::OneOf(values.into_iter().map(Into::into).collect()))
    }

    pub fn not_one_of<V: Into<Value>>(values: impl IntoIterator<Item = V>) -> Self {
        Match::rule(Rule::NotOneOf(values.into_iter().map(Into::into).collect()))
    }

    /// An array with this element.
    pub fn contains(value: impl Into<Value>) -> Self {
        Match::rule(Rule::Contains(value.into()))
    }

    /// Every element satisfies the rule; the elements' own rules are ignored.
    pub fn elements(rule: Rule) -> Self {
        Match {
            elements: vec![rule],
            ..Match::default()
        }
    }

    pub fn and(mut self, rule: Rule) -> Self {
        self.rules.push(rule);
        self
    }

    /// As [`Match::elements`], in addition to other requirements.
    pub fn and_elements(mut self, rule: Rule) -> Self {
        self.elements.push(rule);
        self
    }
}

#[derive(Clone, Debug)]
pub enum Check {
    /// At least one is non-empty.
    AtLeastOneOf(Vec<&'static str>),
    /// Exactly one is non-empty.
    OnlyOneOf(Vec<&'static str>),
    /// All or none are set.
    MutuallyRequired(Vec<&'static str>),
    /// At most one is set.
    MutuallyExclusive(Vec<&'static str>),
    /// Only fields of one of the two groups are set.
    MutuallyExclusiveSets(Vec<&'static str>, Vec<&'static str>),
    /// No two have the same value.
    Distinct(Vec<&'static str>),
    /// If `if_field` matches, `then_field` must match.
    Conditional {
        if_field: &'static str,
        if_match: Match,
        then_field: &'static str,
        then_match: Match,
        /// Replaces the usual message about the entity.
        then_err: Option<&'static str>,
    },
    /// If a field matches, at least one of others must be non-empty.
    ConditionalAtLeastOneOf(Vec<Branch>),
    /// A function of the record. Skipped if one of its source fields has an error.
    Custom {
        /// The fields that it reads.
        sources: Vec<&'static str>,
        /// Returns the error message.
        validate: Function<Record, Result<(), String>>,
    },
}

/// One branch of [`Check::ConditionalAtLeastOneOf`]; the first that matches counts.
#[derive(Clone, Debug)]
pub struct Branch {
    pub if_field: &'static str,
    pub if_match: Match,
    pub then_at_least_one_of: Vec<&'static str>,
    /// The message if none of them is set.
    pub then_err: &'static str,
}

impl Check {
    /// If `if_field` matches, `then_field` must match.
    pub fn conditional(
        if_field: &'static str,
        if_match: Match,
        then_field: &'static str,
        then_match: Match,
    ) -> Self {
        Check::Conditional {
            if_field,
            if_match,
            then_field,
            then_match,
            then_err: None,
        }
    }

    /// Replaces the usual message of a conditional check.
    pub fn or_say(mut self, text: &'static str) -> Self {
        if let Check::Conditional { then_err, .. } = &mut self {
            *then_err = Some(text);
        }
        self
    }

    pub fn custom(
        sources: Vec<&'static str>,
        validate: impl Fn(&Record) -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        let validate = Function::new(validate);
        Check::Custom { sources, validate }
    }

    /// All fields that it reads.
    pub(crate) fn paths(&self) -> Vec<&'static str> {
        match self {
            Check::AtLeastOneOf(fields)
            | Check::OnlyOneOf(fields)
            | Check::MutuallyRequired(fields)
            | Check::MutuallyExclusive(fields)
            | Check::Distinct(fields)
            | Check::Custom { sources: fields, .. } => fields.clone(),
            Check::MutuallyExclusiveSets(a, b) => [a.as_slice(), b].concat(),
            Check::Conditional {
                if_field, then_field, ..
            } => vec![if_field, then_field],
            Check::ConditionalAtLeastOneOf(branches) => branches
                .iter()
                .flat_map(|b| std::iter::once(b.if_field).chain(b.then_at_least_one_of.iter().copied()))
                .collect(),
        }
    }
}
