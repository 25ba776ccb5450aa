//! Validation errors in Kong's wording. Clients parse them, so all messages, and the way they are counted and joined,
//! are defined in this file. [`ValidationError::message`] lists errors about the whole entity first, and then field
//! errors by name. Each error at the first level of nesting is a separate item, written as `parent.child: …`. Anything
//! deeper is one item, printed as a Lua table.

use crate::{
    field_errors::{ENTITY, FieldError, FieldErrors},
    lua,
};
use serde_json::Value;
use std::fmt;

/// The errors of a record that violates its schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidationError(FieldErrors);

impl ValidationError {
    /// Creates a validation error for a single field.
    pub fn of(field: &str, error: impl Into<FieldError>) -> Self {
        ValidationError(FieldErrors::of(field, error))
    }

    pub fn errors(&self) -> &FieldErrors {
        &self.0
    }

    pub(crate) fn into_errors(self) -> FieldErrors {
        self.0
    }

    /// The `fields` member of the error response.
    pub fn fields(&self) -> Value {
        self.0.to_json()
    }

    /// The `message` member of the error response.
    pub fn message(&self) -> String {
        let items = items(&self.0);
        match items.len() {
            1 => format!("schema violation ({})", items[0]),
            n => format!("{n} schema violations ({})", items.join("; ")),
        }
    }
}

impl From<FieldErrors> for ValidationError {
    fn from(errors: FieldErrors) -> Self {
        ValidationError(errors)
    }
}

impl fmt::Display for ValidationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message())
    }
}

impl std::error::Error for ValidationError {}

fn items(errors: &FieldErrors) -> Vec<String> {
    let mut items = Vec::new();
    if let Some(FieldError::List(entity_errors)) = errors.at(ENTITY) {
        items.extend(entity_errors.iter().flatten().map(flat));
    }
    for (field, error) in errors.iter().filter(|(field, _)| *field != ENTITY) {
        match error {
            FieldError::Text(text) => items.push(format!("{field}: {text}")),
            FieldError::List(list) => items
                .extend(numbered(list).map(|(number, inner)| format!("{field}.{number}: {}", flat(inner)))),
            FieldError::Fields(inner) => {
                items.extend(
                    inner
                        .iter()
                        .map(|(name, inner)| format!("{field}.{name}: {}", flat(inner))),
                );
            }
        }
    }
    items
}

/// Returns the errors of the invalid list elements, with indexes that start at 1 as in Lua.
fn numbered(list: &[Option<FieldError>]) -> impl Iterator<Item = (usize, &FieldError)> {
    list.iter()
        .enumerate()
        .filter_map(|(at, error)| Some((at + 1, error.as_ref()?)))
}

fn flat(error: &FieldError) -> String {
    match error {
        FieldError::Text(text) => text.to_string(),
        deeper => lua::pretty(deeper),
    }
}

/// The texts of Kong's validation error messages.
pub(crate) mod text {
    use crate::{lua, message::Message};
    use serde_json::Value;

    pub(crate) const REQUIRED: &str = "required field missing";
    pub(crate) const UNKNOWN: &str = "unknown field";
    pub(crate) const MISSING_PRIMARY_KEY: &str = "missing primary key";
    pub(crate) const STRING: &str = "expected a string";
    pub(crate) const NUMBER: &str = "expected a number";
    pub(crate) const INTEGER: &str = "expected an integer";
    pub(crate) const BOOLEAN: &str = "expected a boolean";
    pub(crate) const ARRAY: &str = "expected an array";
    pub(crate) const SET: &str = "expected a set";
    pub(crate) const MAP: &str = "expected a map";
    pub(crate) const RECORD: &str = "expected a record";
    pub(crate) const UUID: &str = "expected a valid UUID";
    pub(crate) const TIMESTAMP: &str = "expected a valid timestamp";

    pub(crate) fn required_for_check(updating: bool) -> &'static str {
        if updating {
            "field required for entity check when updating"
        } else {
            "field required for entity check"
        }
    }

    pub(crate) fn eq(value: &Value) -> String {
        format!("value must be {}", lua::text(value))
    }

    pub(crate) fn ne(value: &Value) -> String {
        format!("value must not be {}", lua::text(value))
    }

    pub(crate) fn one_of(values: &[Value]) -> String {
        format!("expected one of: {}", joined(values))
    }

    pub(crate) fn not_one_of(values: &[Value]) -> String {
        format!("must not be one of: {}", joined(values))
    }

    pub(crate) fn gt(bound: f64) -> String {
        format!("value must be greater than {}", lua::number(bound))
    }

    /// Kong: the message shows the bounds without their fractional parts.
    pub(crate) fn between(low: f64, high: f64) -> String {
        format!(
            "value should be between {} and {}",
            lua::number(low.trunc()),
            lua::number(high.trunc())
        )
    }

    pub(crate) fn len_eq(len: usize) -> String {
        format!("length must be {len}")
    }

    pub(crate) fn len_min(len: usize) -> String {
        format!("length must be at least {len}")
    }

    pub(crate) fn len_max(len: usize) -> String {
        format!("length must be at most {len}")
    }

    pub(crate) fn starts_with(head: &str) -> String {
        format!("should start with: {head}")
    }

    pub(crate) fn invalid(value: &Value) -> Message {
        Message::quoting("invalid value: ", &lua::text(value), "")
    }

    pub(crate) fn not_a_regex(value: &Value) -> Message {
        Message::quoting("not a valid regex: ", &lua::text(value), "")
    }

    pub(crate) fn contains(value: &Value) -> String {
        format!("expected to contain: {}", lua::text(value))
    }

    pub(crate) fn unknown_type(key: &str) -> String {
        format!("unknown type: {key}")
    }

    /// Returns the message for two or more mutually exclusive groups that are used together.
    pub(crate) fn exclusive_sets(groups: &[&[&'static str]]) -> String {
        let groups: Vec<_> = groups
            .iter()
            .map(|group| format!("({})", quoted(group)))
            .collect();
        format!("these sets are mutually exclusive: {}", groups.join(", "))
    }

    pub(crate) fn at_least_one_of(fields: &[&'static str], updating: bool) -> String {
        let when = if updating { "when updating, " } else { "" };
        format!(
            "{when}at least one of these fields must be non-empty: {}",
            quoted(fields)
        )
    }

    pub(crate) fn only_one_of(fields: &[&'static str]) -> String {
        format!(
            "exactly one of these fields must be non-empty: {}",
            quoted(fields)
        )
    }

    pub(crate) fn mutually_required(fields: &[&'static str]) -> String {
        format!("all or none of these fields must be set: {}", quoted(fields))
    }

    pub(crate) fn mutually_exclusive(fields: &[&'static str]) -> String {
        format!("only one or none of these fields must be set: {}", quoted(fields))
    }

    pub(crate) fn distinct(fields: &[&'static str]) -> String {
        format!("values of these fields must be distinct: {}", quoted(fields))
    }

    pub(crate) fn names_disagree(old: (&str, &Value), new: (&str, &Value)) -> Message {
        Message::own("both deprecated and new field are used but their values mismatch: ")
            .words(&format!("{} = ", old.0))
            .value(&lua::text(old.1))
            .words(&format!(" vs {} = ", new.0))
            .value(&lua::text(new.1))
    }

    pub(crate) fn conditional(if_field: &str) -> String {
        format!("failed conditional validation given value of field '{if_field}'")
    }

    fn joined(values: &[Value]) -> String {
        values.iter().map(lua::text).collect::<Vec<_>>().join(", ")
    }

    pub(crate) fn quoted(names: &[&'static str]) -> String {
        names
            .iter()
            .map(|name| format!("'{name}'"))
            .collect::<Vec<_>>()
            .join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entity_errors_come_first_and_deeper_levels_are_one_item() {
        let mut errors = FieldErrors::of("name", "bad");
        errors.set_path("healthchecks.active.timeout", "a");
        errors.set_path("healthchecks.active.type", "b");
        errors.set("hosts", FieldError::List(vec![None, Some("c".into())]));
        errors.add_entity_error("whole");
        assert_eq!(
            ValidationError::from(errors).message(),
            "4 schema violations (whole; healthchecks.active: {\n  timeout = \"a\",\n  type = \"b\"\n}; hosts.2: c; name: bad)"
        );
    }
}
