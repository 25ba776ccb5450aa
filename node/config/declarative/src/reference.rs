//! Resolves the references between the entities of a document, first by name and then by id. Entities outside the
//! document are found only if they were added to the index.

use crate::{
    item::{Id, Item},
    records::Records,
};
use serde_json::{Value, json};
use std::collections::{BTreeSet, HashMap, HashSet};
use troop_schema::{Entity, Record, Registry};
use uuid::Uuid;

/// The id that is used for a reference that could not be resolved, so that the rest of the referring entity can still
/// be validated.
pub(crate) const PLACEHOLDER_ID: &str = "00000000-0000-0000-0000-000000000000";

/// The names and ids of all entities that a document can refer to, keyed by entity type.
#[derive(Default)]
pub(crate) struct Index {
    /// For each entity type, a map from an entity's name to its id.
    by_name: HashMap<&'static str, HashMap<String, String>>,
    ids: HashMap<&'static str, HashSet<String>>,
}

/// A reference to an entity that the document does not contain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Dangling {
    pub(crate) field: &'static str,
    pub(crate) reference: &'static str,
    /// The name or id in the reference.
    pub(crate) key: String,
    pub(crate) written: String,
}

impl Dangling {
    /// Returns Kong's error message for this dangling reference.
    pub(crate) fn text(&self) -> String {
        format!(
            "invalid reference '{}: {}' (no such entry in '{}')",
            self.field, self.written, self.reference
        )
    }
}

impl Index {
    /// Adds an item and all its nested items to the index.
    pub(crate) fn add(&mut self, item: &Item<'_>) {
        let (entity, id) = (item.entity, item.id.text());
        if let Some(name) = name(entity, &item.given) {
            let names = self.by_name.entry(entity.name()).or_default();
            names.insert(name.to_owned(), id.to_owned());
        }
        // Random ids are not indexed, because nothing can refer to them.
        if !matches!(item.id, Id::Random(_)) {
            self.ids.entry(entity.name()).or_default().insert(id.to_owned());
        }
        for (_, list) in &item.children {
            list.iter().for_each(|item| self.add(item));
        }
    }

    /// Adds the cluster's entities for which `stays` returns true. The document's entities take precedence if they have
    /// the same name.
    pub(crate) fn add_existing(
        &mut self,
        registry: &Registry,
        records: &Records,
        stays: impl Fn(&'static str, Uuid, &Record) -> bool,
    ) {
        let foreigns = registry.entities().flat_map(|entity| entity.foreigns());
        let referred: BTreeSet<_> = foreigns.map(|foreign| foreign.reference).collect();
        for entity in referred.into_iter().filter_map(|entity| registry.entity(entity)) {
            for (id, record) in records
                .keys_of(entity)
                .filter(|(id, record)| stays(entity.name(), **id, record))
            {
                if let Some(name) = name(entity, &record) {
                    let names = self.by_name.entry(entity.name()).or_default();
                    names.entry(name.to_owned()).or_insert_with(|| id.to_string());
                }
                self.ids.entry(entity.name()).or_default().insert(id.to_string());
            }
        }
    }

    fn find(&self, reference: &str, key: &str) -> Option<&str> {
        let by_name = self.by_name.get(reference).and_then(|known| known.get(key));
        let by_id = || self.ids.get(reference)?.get(&key.to_ascii_lowercase());
        by_name.or_else(by_id).map(String::as_str)
    }

    /// Replaces each reference in `record` with `{"id": …}`, and returns those that could not be resolved. Values that
    /// cannot be references are left for validation to reject.
    pub(crate) fn resolve(&self, entity: &Entity, record: &mut Record) -> Vec<Dangling> {
        let mut dangling = Vec::new();
        for foreign in entity.foreigns() {
            let Some(value) = record.get_mut(foreign.field) else {
                continue;
            };
            let Some(key) = key(value) else {
                continue;
            };
            let id = self.find(foreign.reference, key).unwrap_or_else(|| {
                dangling.push(Dangling {
                    field: foreign.field,
                    reference: foreign.reference,
                    key: key.to_owned(),
                    written: written(value),
                });
                PLACEHOLDER_ID
            });
            *value = json!({ "id": id });
        }
        dangling
    }
}

/// Returns the entity's name, which is the value of the field that identifies it besides its id.
pub(crate) fn name<'r>(entity: &Entity, record: &'r Record) -> Option<&'r str> {
    record.get(entity.endpoint_key()?)?.as_str()
}

fn key(value: &Value) -> Option<&str> {
    match value {
        Value::String(key) => Some(key),
        Value::Object(table) => table.get("id")?.as_str(),
        _ => None,
    }
}

fn written(value: &Value) -> String {
    match value {
        Value::String(key) => key.clone(),
        other => other.to_string(),
    }
}
