//! Validation checks that involve several fields. Their errors are reported for the entity as a whole. A field path may
//! lead into a nested record, such as `config.redis.host`.
//!
//! A conditional check applies in addition to the field's own rules, so an invalid field is reported twice. A check is
//! skipped if one of its fields holds a vault reference, because that value is not known yet.

use crate::{function::Function, message::Message, record::Record, rule::Rule};
use serde_json::Value;

/// The conditions that a conditional check places on one field, in addition to the field's own rules.
#[derive(Clone, Debug, Default)]
pub struct Match {
    pub(crate) required: bool,
    pub(crate) rules: Vec<Rule>,
    pub(crate) elements: Vec<Rule>,
}

impl Match {
    /// Requires that the field is not null.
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

    /// Requires that the field equals `value`. `Value::Null` requires that the field is null.
    pub fn eq(value: impl Into<Value>) -> Self {
        Match::rule(Rule::Eq(value.into()))
    }

    pub fn one_of<V: Into<Value>>(values: impl IntoIterator<Item = V>) -> Self {
        Match::rule(Rule::OneOf(values.into_iter().map(Into::into).collect()))
    }

    pub fn not_one_of<V: Into<Value>>(values: impl IntoIterator<Item = V>) -> Self {
        Match::rule(Rule::NotOneOf(values.into_iter().map(Into::into).collect()))
    }

    /// Requires that the field is an array that contains `value`.
    pub fn contains(value: impl Into<Value>) -> Self {
        Match::rule(Rule::Contains(value.into()))
    }

    /// Requires that every element of the array satisfies `rule`. The rules of the element's field definition are not
    /// applied.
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

    /// Adds the requirement that every element of the array satisfies `rule`, as [`Match::elements`] does.
    pub fn and_elements(mut self, rule: Rule) -> Self {
        self.elements.push(rule);
        self
    }
}

#[derive(Clone, Debug)]
pub enum Check {
    /// At least one of these fields must be non-empty.
    AtLeastOneOf(Vec<&'static str>),
    /// Exactly one of these fields must be non-empty.
    OnlyOneOf(Vec<&'static str>),
    /// Either all of these fields must be set, or none of them.
    MutuallyRequired(Vec<&'static str>),
    /// At most one of these fields may be set.
    MutuallyExclusive(Vec<&'static str>),
    /// Fields from the first group and fields from the second group may not be set together.
    MutuallyExclusiveSets(Vec<&'static str>, Vec<&'static str>),
    /// No two of these fields may have the same value.
    Distinct(Vec<&'static str>),
    /// If `if_field` satisfies `if_match`, then `then_field` must satisfy `then_match`.
    Conditional {
        if_field: &'static str,
        if_match: Match,
        then_field: &'static str,
        then_match: Match,
        /// A custom error message that replaces the default message of the check.
        then_err: Option<&'static str>,
    },
    /// If a field satisfies a branch's condition, at least one of the fields that the branch lists must be non-empty.
    ConditionalAtLeastOneOf(Vec<Branch>),
    /// A custom validation function for the whole record. It is skipped if one of its source fields already has an
    /// error.
    Custom {
        /// The paths of the fields that `validate` reads.
        sources: Vec<&'static str>,
        /// The validation function, which returns an error message if the record is invalid.
        validate: Function<Record, Result<(), Message>>,
    },
}

/// One branch of [`Check::ConditionalAtLeastOneOf`]. Only the first branch whose condition matches is applied.
#[derive(Clone, Debug)]
pub struct Branch {
    pub if_field: &'static str,
    pub if_match: Match,
    pub then_at_least_one_of: Vec<&'static str>,
    /// The error message if none of the fields in `then_at_least_one_of` is set.
    pub then_err: &'static str,
}

impl Check {
    /// Creates a check that requires `then_field` to satisfy `then_match` whenever `if_field` satisfies `if_match`.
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

    /// Replaces the default error message of a conditional check.
    pub fn with_error(mut self, text: &'static str) -> Self {
        if let Check::Conditional { then_err, .. } = &mut self {
            *then_err = Some(text);
        }
        self
    }

    /// Creates a check whose messages may quote anything, so that they are searched for the record's secrets.
    pub fn custom(
        sources: Vec<&'static str>,
        validate: impl Fn(&Record) -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        let validate = Function::new(move |record| validate(record).map_err(Message::from));
        Check::Custom { sources, validate }
    }

    /// Like [`Check::custom`], for a check whose messages quote nothing that could be a secret. They stay whole.
    pub fn in_own_words(
        sources: Vec<&'static str>,
        validate: impl Fn(&Record) -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        let validate = Function::new(move |record| validate(record).map_err(Message::own));
        Check::Custom { sources, validate }
    }

    /// Returns the paths of all fields that the check reads.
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
