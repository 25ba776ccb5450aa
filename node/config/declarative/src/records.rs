//! A set of entities of all types, keyed by type and id. It holds the current state of a cluster or the content of a
//! document.

use crate::{
    packed::{PackedRecord, key_fields},
    selection::Selection,
};
use serde_json::Value;
use std::collections::BTreeMap;
use thiserror::Error;
use troop_schema::{Entity, MEMBERSHIPS, Record, Registry, managed::is_managed, ttl::TTL};
use uuid::Uuid;

#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("a record of '{entity}' has no id")]
pub struct NoId {
    /// The name of the entity type.
    pub entity: &'static str,
}

/// A set of entities, keyed by type and id. They are kept as JSON text, and each access parses a copy.
///
/// Secrets are included. An entity that expires has its remaining seconds in `ttl`, its expiry time in `expires_at_ms`,
/// or both. Other entities have neither member.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Records(BTreeMap<&'static str, BTreeMap<Uuid, PackedRecord>>);

impl Records {
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an entity, replacing any entity of that type with the same id.
    ///
    /// # Errors
    /// Fails if the record has no id.
    pub fn insert(&mut self, entity: &Entity, mut record: Record) -> Result<(), NoId> {
        let entity_name = entity.name();
        let id = id_of(&record).ok_or(NoId { entity: entity_name })?;
        if entity.has_ttl() && record.get(TTL).is_some_and(Value::is_null) {
            record.remove(TTL);
        }
        self.put(entity_name, id, &record);
        Ok(())
    }

    /// Works like [`Records::insert`], for an entity that is still text.
    ///
    /// # Errors
    /// Fails if the record has no id.
    pub fn insert_packed(&mut self, entity: &Entity, record: PackedRecord) -> Result<(), NoId> {
        if entity.has_ttl() && record.only(&[TTL]).get(TTL).is_some_and(Value::is_null) {
            return self.insert(entity, record.unpack());
        }
        let id = id_of(&record.only(&["id"])).ok_or(NoId {
            entity: entity.name(),
        })?;
        self.put_packed(entity.name(), id, record);
        Ok(())
    }

    /// Works like [`Records::of`], but parses only the names, references and tags.
    pub(crate) fn keys_of(&self, entity: &Entity) -> impl Iterator<Item = (&Uuid, Record)> {
        let fields = [key_fields(entity), vec!["tags", "backends"]].concat();
        self.packed_of(entity.name())
            .map(move |(id, record)| (id, record.only(&fields)))
    }

    pub fn get(&self, entity: &str, id: &Uuid) -> Option<Record> {
        self.packed(entity, id).map(PackedRecord::unpack)
    }

    /// Iterates over the entities of one type, in the order of their ids.
    pub fn of(&self, entity: &str) -> impl Iterator<Item = (&Uuid, Record)> {
        self.packed_of(entity).map(|(id, record)| (id, record.unpack()))
    }

    /// Iterates over all entities, ordered by type and id.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, &Uuid, Record)> {
        self.0
            .iter()
            .flat_map(|(entity, records)| records.iter().map(|(id, record)| (*entity, id, record.unpack())))
    }

    pub fn len(&self) -> usize {
        self.0.values().map(BTreeMap::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the entities that have all of these tags. As in decK, a document with select tags is compared only with
    /// these, so that it does not touch entities that are managed elsewhere. Group memberships have no tags, and are
    /// selected with their consumer.
    pub fn tagged(&self, tags: &[String]) -> Records {
        self.selected(&Selection {
            select_tags: tags.to_vec(),
            ignore_tags: Vec::new(),
        })
    }

    pub(crate) fn selected(&self, selection: &Selection) -> Records {
        if selection.is_everything() {
            return self.clone();
        }
        let mut chosen = Records::new();
        for (entity, records) in self.0.iter().filter(|(entity, _)| **entity != MEMBERSHIPS) {
            for (id, record) in records
                .iter()
                .filter(|(_, record)| selection.contains_packed(record))
            {
                chosen.put_packed(entity, *id, record.clone());
            }
        }
        for (id, membership) in self.of(MEMBERSHIPS) {
            let consumer = membership.get("consumer").and_then(referred_id);
            if consumer.is_some_and(|consumer| chosen.has("consumers", &consumer)) {
                chosen.put(MEMBERSHIPS, *id, &membership);
            }
        }
        chosen
    }

    /// Adds the run-time entities in `all` (tokens, sessions, blocks) whose parent is in `self`. They have no tags, but
    /// must be deleted with their parent.
    pub(crate) fn add_runtime_children(&mut self, registry: &Registry, all: &Records) {
        for table in registry.entities().filter(|table| !table.is_configuration()) {
            let belongs = |record: &Record| {
                let mut parents = table.foreigns().filter_map(|foreign| {
                    Some((
                        foreign.reference,
                        record.get(foreign.field).and_then(referred_id)?,
                    ))
                });
                parents.any(|(entity, id)| self.has(entity, &id))
            };
            let children: Vec<_> = all
                .of(table.name())
                .filter(|(_, record)| belongs(record))
                .collect();
            for (id, record) in children {
                self.put(table.name(), *id, &record);
            }
        }
    }

    /// Removes the entities that are not configuration: tokens, sessions, ACME certificates and caller blocks.
    pub fn drop_made_at_run_time(&mut self, registry: &Registry) {
        let is_configured = |entity: &str| {
            let table = registry.entity(entity);
            table.is_none_or(|table| table.is_configuration())
        };
        self.0.retain(|entity, _| is_configured(entity));
    }

    /// Removes the entities that the Kubernetes controller manages.
    pub fn drop_managed(&mut self) {
        for (entity, records) in &mut self.0 {
            records.retain(|_, record| !is_managed(entity, &record.unpack()));
        }
    }

    /// Renders the entities as `{"services": {"<id>": {…}}}`, which is the format of Kong's response after loading a
    /// document.
    pub fn to_json(&self) -> Value {
        self.0
            .iter()
            .map(|(entity, records)| {
                let records: Record = records
                    .iter()
                    .map(|(id, record)| (id.to_string(), Value::Object(record.unpack())))
                    .collect();
                ((*entity).to_owned(), Value::Object(records))
            })
            .collect()
    }

    pub fn put(&mut self, entity: &'static str, id: Uuid, record: &Record) {
        self.put_packed(entity, id, PackedRecord::new(record));
    }

    pub(crate) fn put_packed(&mut self, entity: &'static str, id: Uuid, record: PackedRecord) {
        self.0.entry(entity).or_default().insert(id, record);
    }

    pub(crate) fn packed(&self, entity: &str, id: &Uuid) -> Option<&PackedRecord> {
        self.0.get(entity)?.get(id)
    }

    pub fn packed_of(&self, entity: &str) -> impl Iterator<Item = (&Uuid, &PackedRecord)> {
        self.0.get(entity).into_iter().flatten()
    }

    /// Removes and returns all entities of one type.
    pub(crate) fn take(&mut self, entity: &str) -> BTreeMap<Uuid, PackedRecord> {
        self.0.remove(entity).unwrap_or_default()
    }

    pub(crate) fn remove(&mut self, entity: &str, id: &Uuid) {
        if let Some(records) = self.0.get_mut(entity) {
            records.remove(id);
            if records.is_empty() {
                self.0.remove(entity);
            }
        }
    }

    pub(crate) fn has_any(&self, entity: &str) -> bool {
        self.0.contains_key(entity)
    }

    pub fn has(&self, entity: &str, id: &Uuid) -> bool {
        self.packed(entity, id).is_some()
    }
}

pub(crate) fn id_of(record: &Record) -> Option<Uuid> {
    as_id(record.get("id")?)
}

/// Returns the id in a reference of the form `{"id": …}`.
pub(crate) fn referred_id(reference: &Value) -> Option<Uuid> {
    as_id(reference.get("id")?)
}

fn as_id(value: &Value) -> Option<Uuid> {
    Uuid::try_parse(value.as_str()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const ID: &str = "00000001-1111-4111-8111-111111111111";

    fn record(value: Value) -> Record {
        value.as_object().cloned().unwrap()
    }

    #[test]
    fn a_record_without_an_id_is_refused() {
        let registry = Registry::new(Vec::new()).unwrap();
        let services = registry.entity("services").unwrap();
        let mut records = Records::new();
        let error = records.insert(services, record(json!({"id": "x"})));
        assert_eq!(error, Err(NoId { entity: "services" }));
        records.insert(services, record(json!({ "id": ID }))).unwrap();
        assert_eq!(records.to_json(), json!({"services": {ID: {"id": ID}}}));
    }

    #[test]
    fn tagged_returns_records_with_all_tags() {
        let mut records = Records::new();
        let id = Uuid::nil();
        records.put("services", id, &record(json!({"tags": ["a", "b"]})));
        records.put("routes", id, &record(json!({"tags": null})));
        let chosen = |tags: &[&str]| {
            let tags: Vec<_> = tags.iter().map(|tag| (*tag).to_owned()).collect();
            records.tagged(&tags).len()
        };
        assert_eq!(chosen(&[]), 2);
        assert_eq!(chosen(&["a"]), 1);
        assert_eq!(chosen(&["a", "b"]), 1);
        assert_eq!(chosen(&["a", "c"]), 0);
    }
}
