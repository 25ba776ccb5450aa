//! The text of one entity that a search compares with its words, and the rank of a match.

use serde::de::{Deserializer as _, IgnoredAny, MapAccess, Visitor};
use serde_json::Value;
use std::{cmp::Reverse, fmt};
use troop_api_types::search::Hit;
use troop_schema::{Entity, Record};
use uuid::Uuid;

/// The entity fields that are searched. Secrets in these fields, such as an API key in a route expression, are masked
/// before they are compared.
const FIELDS: [&str; 14] = [
    "name",
    "username",
    "custom_id",
    "hosts",
    "paths",
    "methods",
    "host",
    "path",
    "target",
    "snis",
    "expression",
    "group",
    "kid",
    "tags",
];
/// The maximum length of the searched text of one entity. Only the beginning of a longer text, such as a long
/// expression, can be found.
const TEXT_MAX_BYTES: usize = 400;

/// Sorts matches in the order in which they are shown: equal names first, then names that begin with the search text.
pub(super) type Rank = (Reverse<(bool, bool, bool)>, String, String);

pub(super) struct Line {
    pub(super) hit: Hit,
    /// The string that searches match against: the name, the text and the id, in lower case.
    key: String,
    /// The byte offset in `key` at which the name ends.
    name_end: usize,
}

impl Line {
    pub(super) fn new(entity: &Entity, id: Uuid, record: &Record) -> Self {
        let values = FIELDS.iter().filter_map(|field| record.get(*field));
        let rules = record
            .get("match")
            .and_then(|matcher| matcher["rules"].as_array());
        let paths = rules
            .into_iter()
            .flatten()
            .filter_map(|rule| rule["path"].as_object());
        let mut text = String::new();
        for value in values.chain(paths.flat_map(Record::values)).flat_map(texts) {
            if !text.is_empty() {
                text.push(' ');
            }
            text.push_str(value);
        }
        text.truncate(text.floor_char_boundary(TEXT_MAX_BYTES));
        let names = entity
            .endpoint_key()
            .into_iter()
            .chain(["name"])
            .filter(|field| FIELDS.contains(field));
        let name = names.filter_map(|field| record.get(field)?.as_str()).next();
        let name = name.map_or_else(|| id.to_string(), str::to_owned);
        let lower_name = name.to_lowercase();
        Line {
            name_end: lower_name.len(),
            key: format!("{lower_name} {} {id}", text.to_lowercase()),
            hit: Hit {
                entity: entity.name().to_owned(),
                id,
                name,
                text,
            },
        }
    }

    /// Returns `None` unless the line has all words of `wanted`, which is in lower case.
    pub(super) fn rank(&self, wanted: &str) -> Option<Rank> {
        let name = &self.key[..self.name_end];
        let is_match = wanted.split_whitespace().all(|word| self.key.contains(word));
        is_match.then(|| {
            let closeness = (name == wanted, name.starts_with(wanted), name.contains(wanted));
            (Reverse(closeness), self.key.clone(), self.hit.entity.clone())
        })
    }
}

/// Decodes the id and the searched fields of a stored record, and skips the other fields.
pub(super) fn searched_part(stored: &[u8]) -> serde_json::Result<Record> {
    serde_json::Deserializer::from_slice(stored).deserialize_map(SearchedPart)
}

struct SearchedPart;

impl<'de> Visitor<'de> for SearchedPart {
    type Value = Record;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a record")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Record, A::Error> {
        let mut part = Record::new();
        while let Some(name) = fields.next_key::<String>()? {
            if FIELDS.contains(&name.as_str()) || name == "id" || name == "match" {
                part.insert(name, fields.next_value()?);
            } else {
                fields.next_value::<IgnoredAny>()?;
            }
        }
        Ok(part)
    }
}

fn texts(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) => vec![text],
        Value::Array(values) => values.iter().filter_map(Value::as_str).collect(),
        _ => Vec::new(),
    }
}
