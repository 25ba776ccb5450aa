//! Validation errors, structured like the validated value: keyed by field for a record, by index for an array (with
//! gaps for valid elements), and a plain message for a scalar.
//!
//! Errors that involve several fields are listed under the key [`ENTITY`].

use crate::{message::Message, record::Record};
use serde_json::Value;
use std::collections::BTreeMap;

/// The key under which errors about the entity as a whole are listed.
pub const ENTITY: &str = "@entity";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FieldError {
    Text(Message),
    /// The errors of an array's elements by index, with `None` for valid elements.
    List(Vec<Option<FieldError>>),
    Fields(FieldErrors),
}

impl FieldError {
    /// Renders the error as it appears in the `fields` member of an error response.
    pub fn to_json(&self) -> Value {
        match self {
            FieldError::Text(text) => Value::from(text.as_str()),
            FieldError::List(list) => list
                .iter()
                .map(|f| f.as_ref().map_or(Value::Null, FieldError::to_json))
                .collect(),
            FieldError::Fields(errors) => errors.to_json(),
        }
    }
}

impl<T: Into<Message>> From<T> for FieldError {
    fn from(message: T) -> Self {
        FieldError::Text(message.into())
    }
}

impl From<FieldErrors> for FieldError {
    fn from(errors: FieldErrors) -> Self {
        FieldError::Fields(errors)
    }
}

/// The validation errors of a record, keyed and sorted by field name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldErrors(BTreeMap<String, FieldError>);

impl FieldErrors {
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a collection with a single error for `field`.
    pub fn of(field: &str, error: impl Into<FieldError>) -> Self {
        let mut errors = Self::new();
        errors.set(field, error);
        errors
    }

    /// Sets the error of `field`, replacing any earlier error for it.
    pub fn set(&mut self, field: &str, error: impl Into<FieldError>) {
        self.0.insert(field.to_owned(), error.into());
    }

    /// Sets the error of a nested field, given by a path such as `config.redis.host`. A plain message on an enclosing
    /// field is replaced.
    pub fn set_path(&mut self, path: &str, error: impl Into<FieldError>) {
        let Some((head, rest)) = path.split_once('.') else {
            return self.set(path, error);
        };
        let inner = self
            .0
            .entry(head.to_owned())
            .or_insert_with(|| FieldError::Fields(FieldErrors::new()));
        if !matches!(inner, FieldError::Fields(_)) {
            *inner = FieldError::Fields(FieldErrors::new());
        }
        if let FieldError::Fields(inner) = inner {
            inner.set_path(rest, error);
        }
    }

    /// Appends an error about the entity as a whole.
    pub fn add_entity_error(&mut self, text: impl Into<Message>) {
        let text = Some(FieldError::Text(text.into()));
        match self.0.get_mut(ENTITY) {
            Some(FieldError::List(list)) => list.push(text),
            _ => self.set(ENTITY, FieldError::List(vec![text])),
        }
    }

    /// Returns the error of the field at a dotted `path`, or the error of an enclosing field.
    pub fn at(&self, path: &str) -> Option<&FieldError> {
        match path.split_once('.') {
            None => self.0.get(path),
            Some((head, rest)) => match self.0.get(head)? {
                FieldError::Fields(inner) => inner.at(rest),
                outer => Some(outer),
            },
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over the errors in the order of their field names.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &FieldError)> {
        self.0.iter().map(|(field, error)| (field.as_str(), error))
    }

    /// Renders the errors as the `fields` member of an error response.
    pub fn to_json(&self) -> Value {
        self.iter()
            .map(|(field, error)| (field.to_owned(), error.to_json()))
            .collect::<Record>()
            .into()
    }

    pub(crate) fn into_result(self) -> Result<(), FieldErrors> {
        if self.is_empty() { Ok(()) } else { Err(self) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_error_has_the_shape_of_the_value() {
        let mut errors = FieldErrors::of("hosts", FieldError::List(vec![None, Some("bad".into())]));
        errors.set_path("config.redis.host", "required field missing");
        errors.add_entity_error("one");
        errors.add_entity_error("two");
        assert_eq!(
            errors.to_json(),
            json!({"@entity": ["one", "two"], "config": {"redis": {"host": "required field missing"}}, "hosts": [null, "bad"]})
        );
        assert!(errors.at("config.redis.host").is_some());
        assert!(errors.at("config.redis.port").is_none());
    }
}
