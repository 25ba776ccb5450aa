//! Compact in-memory storage of entities as JSON text, called "packed". A route takes eight times as much memory as a
//! tree of values, and a document can have many thousands of them.

use crate::members::{is_object, members};
use memchr::memmem;
use serde_json::Value;
use std::{collections::BTreeMap, fmt, sync::Arc};
use troop_schema::{Entity, Record};

/// An entity stored as JSON text. Its members are sorted by name, so equal entities have equal bytes.
#[derive(Clone, PartialEq)]
pub struct PackedRecord(Arc<str>);

/// Most entities fit into a buffer of this size, which then need not grow.
const USUAL_MAX_BYTES: usize = 1_024;

impl PackedRecord {
    pub(crate) fn new(record: &Record) -> Self {
        let mut json = Vec::with_capacity(USUAL_MAX_BYTES);
        serde_json::to_writer(&mut json, record).expect("invariant: names are strings");
        PackedRecord(str::from_utf8(&json).expect("invariant: JSON is text").into())
    }

    /// Takes the text that a node has stored. Returns `None` unless it is an object.
    pub fn of_json(json: &str) -> Option<Self> {
        is_object(json).then(|| PackedRecord(json.into()))
    }

    pub fn json(&self) -> &str {
        &self.0
    }

    pub fn unpack(&self) -> Record {
        // Parsing cannot exceed the depth limit, because documents and stored entities were read with the same or a
        // lower limit.
        serde_json::from_str(&self.0).expect("invariant: it was packed from a record")
    }

    /// Parses only these fields.
    pub fn only(&self, fields: &[&str]) -> Record {
        let mut record = Record::new();
        for (name, value) in members(&self.0)
            .filter(|(name, _)| fields.contains(name))
            .take(fields.len())
        {
            record.insert(
                name.to_owned(),
                serde_json::from_str(value).expect("invariant: a part of a record"),
            );
        }
        record
    }

    /// Returns whether this is the text of `record`, with whatever numbers this text has in the fields `times`.
    pub(crate) fn is_text_of(&self, record: &mut Record, times: impl Iterator<Item = &'static str>) -> bool {
        // A nested member with the same name may be found instead. The texts then differ, which is the safe result.
        let mut swapped = Vec::from_iter(times.filter_map(|field| Some((field, self.last_number(field)?))));
        let mut swap = |record: &mut Record| {
            for (field, value) in &mut swapped {
                record
                    .get_mut(*field)
                    .into_iter()
                    .for_each(|own| std::mem::swap(own, value));
            }
        };
        swap(record);
        let mut json = Vec::with_capacity(self.0.len());
        let is_same = serde_json::to_writer(&mut json, record).is_ok() && json == self.0.as_bytes();
        swap(record);
        is_same
    }

    fn last_number(&self, field: &str) -> Option<Value> {
        let start = memmem::rfind(self.0.as_bytes(), field.as_bytes())? + field.len();
        let value = self.0.get(start..)?.strip_prefix("\":")?;
        let number = value.split([',', '}']).next()?;
        number.parse().ok().map(Value::Number)
    }

    /// Returns whether one of the two is a clone of the other.
    pub(crate) fn is_clone_of(&self, other: &PackedRecord) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Returns whether the texts of two entities differ at most in the values of `fields`.
    pub(crate) fn is_same_except(&self, other: &PackedRecord, fields: &[&str]) -> bool {
        let compared = |(name, value)| (name, (!fields.contains(&name)).then_some(value));
        self.is_clone_of(other) || members(&self.0).map(compared).eq(members(&other.0).map(compared))
    }
}

/// Returns the fields by which an entity is named, and by which it refers to other entities.
pub(crate) fn key_fields(entity: &Entity) -> Vec<&'static str> {
    let together = entity.unique_together().into_iter().flatten().copied();
    let references = entity.foreigns().map(|foreign| foreign.field);
    entity
        .unique_fields()
        .chain(entity.endpoint_key())
        .chain(together)
        .chain(entity.key_extension())
        .chain(references)
        .collect()
}

impl fmt::Debug for PackedRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.unpack().fmt(f)
    }
}

/// The top-level lists of a document as JSON text, keyed by their member name.
pub(crate) type PackedLists = BTreeMap<String, PackedList>;

/// A list stored as JSON text, with one element per line.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct PackedList {
    lines: String,
    /// What the list contains at any depth. It is only counted if the list was parsed from text.
    pub(crate) counts: ValueCounts,
}

/// The numbers from which the memory of a tree of values follows.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) struct ValueCounts {
    pub(crate) objects: usize,
    /// The entries of lists and of large maps.
    pub(crate) entries: usize,
}

impl PackedList {
    pub(crate) fn push(&mut self, element: &Value) {
        let line = serde_json::to_string(element).expect("invariant: names are strings");
        self.lines.push_str(&line);
        self.lines.push('\n');
    }

    /// Parses the elements one at a time. Whole numbers are converted to integers.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Value> {
        self.lines.lines().map(|line| {
            let mut element: Value =
                serde_json::from_str(line).expect("invariant: it was packed from a value");
            troop_schema::tidy(&mut element);
            element
        })
    }

    /// Returns whether an element may have a member with this name, at any depth.
    pub(crate) fn may_have_member(&self, name: &str) -> bool {
        memmem::find(self.lines.as_bytes(), format!("\"{name}\":").as_bytes()).is_some()
    }

    /// Returns for each element whether it is an object. Kong: an empty list counts as an empty object.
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
