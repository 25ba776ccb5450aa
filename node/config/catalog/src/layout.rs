//! The key layout of records and their index rows. A record is stored under its id, and has one index row per unique
//! value, composite unique key, parent, tag and expiry time. All index rows are derived from the record alone, so an
//! update writes the difference between the old and new rows. A unique index row holds the record's id and must be
//! absent before it is written. Other index keys end in the id, so lists are ordered by id.

use crate::expiry;
use serde_json::Value;
use std::collections::BTreeMap;
use troop_schema::{Entity, Record};
use troop_store::{
    Key, Space,
    key::{TOGETHER_INDEX, UNIQUE_INDEX},
};
use uuid::Uuid;

pub(crate) const ID_LEN: usize = 16;

pub(crate) fn record(entity: &str, id: Uuid) -> Key {
    Key::record(entity, id.as_bytes())
}

pub(crate) fn records(entity: &str) -> Key {
    Key::record(entity, &[])
}

/// Returns the key prefix of all index rows of an entity type. In each key, the name of the index follows this prefix.
pub(crate) fn indexes(entity: &str) -> Key {
    let space = Key::space(Space::Index);
    Key::from_bytes([space.as_bytes(), entity.as_bytes(), &[0]].concat())
}

pub(crate) fn unique(entity: &str, field: &str, value: &str) -> Key {
    Key::index(entity, &format!("{UNIQUE_INDEX}{field}"), value.as_bytes())
}

pub(crate) fn together(entity: &str, values: &[&Value]) -> Key {
    let mut tail = Vec::new();
    for value in values {
        match encode_value(value) {
            None => tail.push(0),
            Some(bytes) => {
                tail.push(1);
                tail.extend_from_slice(&(bytes.len() as u64).to_be_bytes());
                tail.extend_from_slice(&bytes);
            }
        }
    }
    Key::index(entity, TOGETHER_INDEX, &tail)
}

/// Encodes one value of a composite unique key. A foreign key is encoded as its id, and a string as its bytes.
fn encode_value(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone().into_bytes()),
        other => Some(match reference(other) {
            Some(id) => id.as_bytes().to_vec(),
            None => other.to_string().into_bytes(),
        }),
    }
}

/// Returns the key prefix of the whole index on the foreign key `field`, which covers the children of all parents.
pub(crate) fn all_children(entity: &str, field: &str) -> Key {
    Key::index(entity, &format!("by:{field}"), &[])
}

/// The prefix of the index rows of the records whose `field` refers to `parent`.
pub fn children(entity: &str, field: &str, parent: Uuid) -> Key {
    child(entity, field, parent, &[])
}

pub(crate) fn child(entity: &str, field: &str, parent: Uuid, id: &[u8]) -> Key {
    Key::index(entity, &format!("by:{field}"), &[parent.as_bytes(), id].concat())
}

/// Returns the key prefix of the index that lists the children of `parent` with the newest first.
pub(crate) fn newest(entity: &str, field: &str, parent: Uuid) -> Key {
    Key::index(entity, &format!("newest:{field}"), parent.as_bytes())
}

/// Returns a child's key in the newest-first index. Kong: newer records sort first, and ties are broken by descending
/// id.
pub(crate) fn newest_key(entity: &str, field: &str, parent: Uuid, created_ms: u64, id: Uuid) -> Key {
    let age = !created_ms;
    let tail = [
        parent.as_bytes().as_slice(),
        &age.to_be_bytes(),
        &(!id.as_u128()).to_be_bytes(),
    ];
    Key::index(entity, &format!("newest:{field}"), &tail.concat())
}

/// Decodes the creation time and the record id from a key in the [`newest`] index.
pub(crate) fn newest_position(key: &Key) -> Option<(u64, Uuid)> {
    let bytes = key.as_bytes();
    let age = bytes.get(bytes.len().checked_sub(ID_LEN + 8)?..bytes.len() - ID_LEN)?;
    let created_ms = !u64::from_be_bytes(age.try_into().ok()?);
    let id = tail_id(key).map(|id| Uuid::from_u128(!id.as_u128()))?;
    Some((created_ms, id))
}

/// Returns the key prefix of the index rows for one tag. A NUL byte terminates the tag, because tags cannot contain
/// NUL.
pub(crate) fn tagged(entity: &str, tag: &str) -> Key {
    tag_key(entity, tag, &[])
}

pub(crate) fn tag_key(entity: &str, tag: &str, id: &[u8]) -> Key {
    Key::index(entity, "tag", &[tag.as_bytes(), &[0], id].concat())
}

/// Returns the key prefix of the whole tag index of an entity type.
pub(crate) fn all_tagged(entity: &str) -> Key {
    Key::index(entity, "tag", &[])
}

/// Returns the key prefix of an entity type's expiry index, which is sorted with the earliest expiry first.
pub(crate) fn expiries(entity: &str) -> Key {
    Key::index(entity, "expires", &[])
}

fn expiry_key(entity: &str, at_ms: u64, id: Uuid) -> Key {
    Key::index(
        entity,
        "expires",
        &[&at_ms.to_be_bytes()[..], id.as_bytes()].concat(),
    )
}

pub(crate) fn tail_id(key: &Key) -> Option<Uuid> {
    let bytes = key.as_bytes();
    Uuid::from_slice(&bytes[bytes.len().checked_sub(ID_LEN)?..]).ok()
}

pub(crate) fn reference(value: &Value) -> Option<Uuid> {
    value.get("id")?.as_str()?.parse().ok()
}

/// The id of the record that `field` refers to.
pub fn parent_id(record: &Record, field: &str) -> Option<Uuid> {
    reference(record.get(field)?)
}

pub fn id_of(record: &Record) -> Option<Uuid> {
    record.get("id")?.as_str()?.parse().ok()
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum IndexRow {
    /// A row of a unique index, which stores the record's id and must not exist yet when it is written. The unique
    /// values are kept for error messages, with secrets masked.
    UniqueKey(Record),
    Listing,
}

/// Returns all index rows of a record. Composite unique keys normally come first, because Kong reports their violations
/// first.
pub(crate) fn index_rows(entity: &Entity, record: &Record) -> Vec<(Key, IndexRow)> {
    let Some(id) = id_of(record) else {
        return Vec::new();
    };
    let mut index_rows = Vec::new();
    unique_keys(entity, record, &mut index_rows);
    let listings = parents(entity, record, id)
        .into_iter()
        .chain(listed_parents(entity, record, id))
        .chain(tags(entity, record, id))
        .chain(expiry::at_ms(record).map(|at_ms| expiry_key(entity.name(), at_ms, id)));
    index_rows.extend(listings.map(|key| (key, IndexRow::Listing)));
    index_rows
}

/// The index rows that a write removes, and those that it adds.
pub(crate) type IndexChanges = (Vec<Key>, Vec<(Key, IndexRow)>);

pub(crate) fn index_changes(entity: &Entity, old: Option<&Record>, new: &Record) -> IndexChanges {
    let old = old.map(|old| index_rows(entity, old)).unwrap_or_default();
    difference(old, index_rows(entity, new))
}

fn unique_keys(entity: &Entity, record: &Record, index_rows: &mut Vec<(Key, IndexRow)>) {
    if entity.has_names_first() {
        unique_keys_alone(entity, record, index_rows);
        unique_keys_together(entity, record, index_rows);
    } else {
        unique_keys_together(entity, record, index_rows);
        unique_keys_alone(entity, record, index_rows);
    }
}

fn unique_keys_together(entity: &Entity, record: &Record, index_rows: &mut Vec<(Key, IndexRow)>) {
    if let Some(fields) = entity.unique_together_in(record) {
        // A change set may leave out a field that is null.
        let value_of = |field: &str| record.get(field).unwrap_or(&Value::Null);
        let values: Vec<_> = fields.iter().map(|field| value_of(field)).collect();
        let key = fields
            .iter()
            .map(|field| ((*field).to_owned(), entity.quoted_key(field, value_of(field))))
            .collect();
        index_rows.push((together(entity.name(), &values), IndexRow::UniqueKey(key)));
    }
}

fn unique_keys_alone(entity: &Entity, record: &Record, index_rows: &mut Vec<(Key, IndexRow)>) {
    for field in entity.unique_fields() {
        if let Some((value, text)) = record
            .get(field)
            .and_then(|value| Some((value, unique_text(value)?)))
        {
            let key = crate::error::one(field, entity.quoted_key(field, value));
            index_rows.push((unique(entity.name(), field, &text), IndexRow::UniqueKey(key)));
        }
    }
}

/// Returns a unique value in the form used in its index key. Returns `None` for null, which is not indexed because any
/// number of records may have it.
pub(crate) fn unique_text(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(reference(other).map_or_else(|| other.to_string(), |id| id.to_string())),
    }
}

fn parents(entity: &Entity, record: &Record, id: Uuid) -> Vec<Key> {
    let mut keys = Vec::new();
    for foreign in entity.foreigns() {
        let Some(parent) = record.get(foreign.field).and_then(reference) else {
            continue;
        };
        keys.push(child(entity.name(), foreign.field, parent, id.as_bytes()));
        if entity.is_newest_first() {
            let created_ms = created_ms(record);
            keys.push(newest_key(entity.name(), foreign.field, parent, created_ms, id));
        }
    }
    keys
}

/// Returns the index keys that register `record` as a child of each record in its id lists. This prevents those records
/// from being deleted.
fn listed_parents(entity: &Entity, record: &Record, id: Uuid) -> Vec<Key> {
    let mut keys = Vec::new();
    for (field, _) in entity.soft_references() {
        let named = record.get(field).and_then(Value::as_array).into_iter().flatten();
        let ids = named.filter_map(|value| value.as_str()?.parse().ok());
        keys.extend(ids.map(|parent| child(entity.name(), field, parent, id.as_bytes())));
    }
    keys
}

pub(crate) fn created_ms(record: &Record) -> u64 {
    let seconds = record
        .get("created_at")
        .and_then(Value::as_f64)
        .unwrap_or_default();
    (seconds * 1000.0).round().max(0.0) as u64
}

fn tags(entity: &Entity, record: &Record, id: Uuid) -> Vec<Key> {
    let tags = record.get("tags").and_then(Value::as_array).into_iter().flatten();
    tags.filter_map(Value::as_str)
        .map(|tag| tag_key(entity.name(), tag, id.as_bytes()))
        .collect()
}

/// Compares a record's old and new index rows. Returns the keys to delete and the rows to write.
pub(crate) fn difference(
    old: Vec<(Key, IndexRow)>,
    new: Vec<(Key, IndexRow)>,
) -> (Vec<Key>, Vec<(Key, IndexRow)>) {
    // A new record has no old rows to compare with.
    if old.is_empty() {
        return (Vec::new(), new);
    }
    let new_keys: BTreeMap<_, _> = new.iter().map(|(key, _)| (key.clone(), ())).collect();
    let old_keys: BTreeMap<_, _> = old.iter().map(|(key, _)| (key.clone(), ())).collect();
    let removed = old
        .into_iter()
        .map(|(key, _)| key)
        .filter(|key| !new_keys.contains_key(key));
    let written = new.into_iter().filter(|(key, _)| !old_keys.contains_key(key));
    (removed.collect(), written.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn composite_unique_keys_are_unambiguous() {
        let key = |a: Value, b: Value| together("plugins", &[&a, &b]);
        assert_ne!(key(json!("ab"), json!("c")), key(json!("a"), json!("bc")));
        assert_ne!(key(json!(null), json!("a")), key(json!("a"), json!(null)));
        assert_ne!(key(json!(""), json!("a")), key(json!(null), json!("a")));
    }

    #[test]
    fn a_tag_is_not_the_prefix_of_a_longer_one() {
        let index_row = tag_key("services", "ab", &[1; 16]);
        assert!(index_row.strip_prefix(&tagged("services", "a")).is_none());
        assert!(index_row.strip_prefix(&tagged("services", "ab")).is_some());
        assert_eq!(tail_id(&index_row), Some(Uuid::from_bytes([1; 16])));
    }

    #[test]
    fn the_newest_comes_first() {
        let parent = Uuid::from_u128(9);
        let index_row = |created, id| newest_key("targets", "upstream", parent, created, Uuid::from_u128(id));
        assert!(index_row(5, 1) < index_row(4, 1));
        assert!(index_row(5, 2) < index_row(5, 1));
        assert_eq!(newest_position(&index_row(5, 7)), Some((5, Uuid::from_u128(7))));
    }
}
