//! Lists of records and maps as rows of a form. The inputs of a row are named by its number, as in `backends.0.weight`.
//! A stored entry has its position as its number, and new rows have the numbers after those.

use crate::{
    form::Form,
    schema::{Field, KEY, Rows, Shape, VALUE},
};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Before the name of a row: the form has this row. The value is [`STORED`], or empty for a new row.
pub(crate) const ROW: &str = "row:";
pub(crate) const STORED: &str = "stored";
/// Before the name of a row: the position, counted from 1, to which the row is moved.
pub(crate) const POSITION: &str = "position:";

impl Rows {
    /// Returns the rows of a field with their stored entries, or `None` if the field has one input. A record that does
    /// not exist yet begins with the field's default, so that adding a row does not drop the default's entries.
    pub(crate) fn of<'f>(field: &'f Field, record: &Value) -> Option<(&'f Rows, Vec<Value>)> {
        let value = if record.is_null() {
            &field.default
        } else {
            &record[&field.name]
        };
        match &field.shape {
            // A text stands in for entries that this person may not see.
            Shape::Rows(rows) if !value.is_string() => Some((rows, rows.entries(value))),
            _ => None,
        }
    }

    pub(crate) fn entries(&self, value: &Value) -> Vec<Value> {
        match value {
            Value::Array(entries) => entries.clone(),
            Value::Object(map) if self.is_map => map
                .iter()
                .map(|(key, value)| json!({ KEY: key, VALUE: value }))
                .collect(),
            _ => Vec::new(),
        }
    }

    /// The reverse of [`Rows::entries`].
    pub(crate) fn value(&self, entries: Vec<Value>) -> Value {
        if !self.is_map {
            return Value::Array(entries);
        }
        let pair = |mut entry: Value| {
            (
                entry[KEY].as_str().unwrap_or_default().to_owned(),
                entry[VALUE].take(),
            )
        };
        Value::Object(entries.into_iter().map(pair).collect())
    }
}

/// The numbers of the rows that a form has for the field `name`.
pub(crate) fn numbers(form: &Form, name: &str) -> BTreeSet<usize> {
    let start = format!("{ROW}{name}.");
    let numbers = form
        .pairs()
        .filter_map(|(own, _)| own.strip_prefix(&start)?.parse::<u32>().ok());
    numbers.map(|number| number as usize).collect()
}
