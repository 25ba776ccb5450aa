//! Reads the entities that are not in the model, such as consumers and their credentials, from a store or from a file.

use crate::change::Change;
use std::{
    cell::{Cell, OnceCell},
    collections::HashMap,
};
use troop_catalog::{Catalog, CatalogError, Selector, parent_id};
use troop_declarative::Records;
use troop_model::{ENTITIES, Model};
use troop_schema::{Record, Registry};
use troop_store::ReadView;
use uuid::Uuid;

pub trait Entities {
    fn get(&self, entity: &str, id: Uuid) -> Option<Record>;

    fn consumer_named(&self, username: &str) -> Option<Uuid>;

    /// Returns the type and id of each entity that belongs to the consumer. It may return other entities too.
    fn of_consumer(&self, consumer: Uuid) -> Vec<(String, Uuid)>;

    /// Returns whether a read has failed. The other methods report such an entity as missing.
    fn has_failed(&self) -> bool {
        false
    }
}

pub struct StoredEntities<'a> {
    catalog: &'a Catalog,
    view: &'a dyn ReadView,
    now_ms: u64,
    has_failed: Cell<bool>,
}

impl<'a> StoredEntities<'a> {
    pub fn new(catalog: &'a Catalog, view: &'a dyn ReadView, now_ms: u64) -> Self {
        StoredEntities {
            catalog,
            view,
            now_ms,
            has_failed: Cell::new(false),
        }
    }

    fn checked<T>(&self, read: Result<T, CatalogError>) -> Option<T> {
        read.inspect_err(|_| self.has_failed.set(true)).ok()
    }
}

impl Entities for StoredEntities<'_> {
    fn get(&self, entity: &str, id: Uuid) -> Option<Record> {
        self.checked(self.catalog.stored(self.view, entity, id, self.now_ms))?
    }

    fn consumer_named(&self, username: &str) -> Option<Uuid> {
        let selector = Selector::Unique {
            field: "username",
            value: username.into(),
        };
        Some(
            self.checked(self.catalog.find(self.view, "consumers", &selector, self.now_ms))??
                .id,
        )
    }

    fn of_consumer(&self, consumer: Uuid) -> Vec<(String, Uuid)> {
        let referrers = self.checked(self.catalog.referrers(self.view, "consumers", consumer));
        referrers
            .into_iter()
            .flatten()
            .map(|one| (one.entity.to_owned(), one.id))
            .collect()
    }

    fn has_failed(&self) -> bool {
        self.has_failed.get()
    }
}

/// Returns the model of the entities in a file or in a download.
pub fn model_of(registry: &Registry, records: &Records) -> Model {
    let mut model = Model::new(registry.descriptors().clone());
    for entity in ENTITIES {
        for (id, record) in records.packed_of(entity) {
            model.apply(entity, *id, Some(record.json().as_bytes()), 0);
        }
    }
    model
}

impl Entities for Records {
    fn get(&self, entity: &str, id: Uuid) -> Option<Record> {
        Records::get(self, entity, &id)
    }

    fn consumer_named(&self, username: &str) -> Option<Uuid> {
        let found = self
            .of("consumers")
            .find(|(_, record)| is_named(record, username));
        found.map(|(id, _)| *id)
    }

    fn of_consumer(&self, consumer: Uuid) -> Vec<(String, Uuid)> {
        let found = self
            .iter()
            .filter(|(.., record)| parent_id(record, "consumer") == Some(consumer));
        found.map(|(entity, id, _)| (entity.to_owned(), *id)).collect()
    }
}

/// The entities as they would be after a change.
pub struct ChangedEntities<'a> {
    before: &'a dyn Entities,
    changes: HashMap<(&'a str, Uuid), &'a Change>,
    /// The written entities by their consumer. Few changes need this index, so it is built on first use.
    by_consumer: OnceCell<HashMap<Uuid, Vec<&'a Change>>>,
}

impl<'a> ChangedEntities<'a> {
    pub fn new(before: &'a dyn Entities, changes: &'a [Change]) -> Self {
        ChangedEntities {
            before,
            changes: changes
                .iter()
                .map(|one| ((one.entity.as_str(), one.id), one))
                .collect(),
            by_consumer: OnceCell::new(),
        }
    }

    pub(crate) fn is_changed(&self, entity: &str, id: Uuid) -> bool {
        self.changes.contains_key(&(entity, id))
    }
}

impl Entities for ChangedEntities<'_> {
    fn get(&self, entity: &str, id: Uuid) -> Option<Record> {
        match self.changes.get(&(entity, id)) {
            Some(change) => change.record(),
            None => self.before.get(entity, id),
        }
    }

    fn consumer_named(&self, username: &str) -> Option<Uuid> {
        let written = self.changes.values().filter(|one| one.entity == "consumers");
        let mut candidates = self
            .before
            .consumer_named(username)
            .into_iter()
            .chain(written.map(|one| one.id));
        candidates.find(|id| {
            self.get("consumers", *id)
                .is_some_and(|record| is_named(&record, username))
        })
    }

    fn of_consumer(&self, consumer: Uuid) -> Vec<(String, Uuid)> {
        let index = self.by_consumer.get_or_init(|| {
            let mut index = HashMap::<_, Vec<_>>::new();
            for change in self.changes.values() {
                if let Some(id) = change.record().and_then(|record| parent_id(&record, "consumer")) {
                    index.entry(id).or_default().push(*change);
                }
            }
            index
        });
        let mut found = self.before.of_consumer(consumer);
        found.extend(
            index
                .get(&consumer)
                .into_iter()
                .flatten()
                .map(|one| (one.entity.clone(), one.id)),
        );
        found
    }
}

fn is_named(consumer: &Record, username: &str) -> bool {
    consumer.get("username").is_some_and(|name| name == username)
}
