//! Records as JSON text. As a tree of values, a route takes eight times as much, and a document has many thousands.

use serde_json::Value;
use std::{collections::BTreeMap, fmt, sync::Arc};
use troop_schema::Record;

/// Members are in the order of their names, so equal records have equal bytes.
#[derive(Clone, PartialEq)]
pub(crate) struct PackedRecord(Arc<[u8]>);

impl PackedRecord {
    pub(crate) fn new(record: &Record) -> Self {
        PackedRecord(
            serde_json::to_vec(record)
                .expect("invariant: names are strings")
                .into(),
        )
    }

    pub(crate) fn unpack(&self) -> Record {
        // Documents and stored records were read with the same limit of depth, or a lower one.
        serde_json::from_slice(&self.0).expect("invariant: it was packed from a record")
    }
}

impl fmt::Debug for PackedRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.unpack().fmt(f)
    }
}

/// By the name of their member in a document.
pub(crate) type PackedLists = BTreeMap<String, PackedList>;

/// The elements of a list, one on each line.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct PackedList {
    lines: String,
    /// The objects in it, at any depth, if it was parsed from a text.
    pub(crate) objects: usize,
}

impl PackedList {
    pub(crate) fn push(&mut self, element: &Value) {
        let line = serde_json::to_string(element).expect("invariant: names are strings");
        self.lines.push_str(&line);
        self.lines.push('\n');
    }

    /// Whole numbers are integers in the result.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Value> {
        self.lines.lines().map(|line| {
            let mut element: Value =
                serde_json::from_str(line).expect("invariant: it was packed from a value");
            troop_schema::tidy(&mut element);
            element
        })
    }

    /// For each element, whether it is a record. Kong: an empty list is an empty table.
    pub(crate) fn are_records(&self) -> impl Iterator<Item = bool> {
        self.lines
            .lines()
            .map(|line| line.starts_with('{') || line == "[]")
    }

    pub(crate) fn write_json(&self, json: &mut String) {
        json.push('[');
        for (at, line) in self.lines.lines().enumerate() {
            json.push_str(if at == 0 { "" } else { "," });
            json.push_str(line);
        }
        json.push(']');
    }
}

impl FromIterator<Value> for PackedList {
    fn from_iter<I: IntoIterator<Item = Value>>(elements: I) -> Self {
        let mut list = PackedList::default();
        elements.into_iter().for_each(|element| list.push(&element));
        list
    }
}

impl fmt::Debug for PackedList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a list of {} bytes", self.lines.len())
    }
}
