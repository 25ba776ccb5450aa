//! Validation errors in the shape of the value: by field for a record, by index for an array (with gaps for
//! valid elements), a message for a scalar.
//!
//! Errors about several fields are listed under [`ENTITY`].

use crate::record::Record;
use serde_json::Value;
use std::collections::BTreeMap;

/// Key of errors about the entity as a whole.
pub const ENTITY: &str = "@entity";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FieldError {
    Text(String),
    /// By index; `None` for valid elements.
    List(Vec<Option<FieldError>>),
    Fields(FieldErrors),
}

impl FieldError {
    /// As in the `fields` member of an error response.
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

impl From<String> for FieldError {
    fn from(text: String) -> Self {
        FieldError::Text(text)
    }
}

impl From<&str> for FieldError {
    fn from(text: &str) -> Self {
        FieldError::Text(text.to_owned())
    }
}

impl From<FieldErrors> for FieldError {
    fn from(errors: FieldErrors) -> Self {
        FieldError::Fields(errors)
    }
}

/// Errors by field name, sorted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldErrors(BTreeMap<String, FieldError>);

impl FieldErrors {
    pub fn new() -> Self {
        Self::default()
    }

    /// A single error.
    pub fn of(field: &str, error: impl Into<FieldError>) -> Self {
        let mut errors = Self::new();
        errors.set(field, error);
        errors
    }

    /// Replaces an earlier error of the field.
    pub fn set(&mut self, field: &str, error: impl Into<FieldError>) {
        self.0.insert(field.to_owned(), error.into());
    }

    /// Sets the error of a nested field: `config.redis.host`. A message of an outer field is replaced.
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

    /// Adds an error about the entity as a whole, after the existing ones.
    pub fn add_entity_error(&mut self, text: impl Into<String>) {
        let text = Some(FieldError::Text(text.into()));
        match self.0.get_mut(ENTITY) {
            Some(FieldError::List(list)) => list.push(text),
            _ => self.set(ENTITY, FieldError::List(vec![text])),
        }
    }

    /// The error of a field; nested fields are named by path.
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

    /// Sorted by field.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &FieldError)> {
        self.0.iter().map(|(field, error)| (field.as_str(), error))
    }

    /// As in the `fields` member of an error response.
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
