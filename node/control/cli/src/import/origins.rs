//! The cluster's record of which entities earlier imports have brought, and from which source. Only those entities are ever
//! deleted. A source is recognized by its address, or by its entities, because one Kong can be read through its Admin API and
//! through its database.

use super::kong_api::KongApi;
use crate::error::CommandError;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap};
use troop_api_types::import::{ImportedEntity, ORIGINS_PER_REQUEST_MAX, Origin};
use uuid::Uuid;

const PATH: &str = "/troop/imports";

pub(super) struct Origins<'a> {
    new: &'a KongApi,
    /// The hash of the address from which this import reads.
    source: Uuid,
    /// The origins as they were before this import, by entity type and id.
    stored: HashMap<String, BTreeMap<Uuid, Origin>>,
    /// For each earlier source, the number of its entities.
    sizes: HashMap<Uuid, usize>,
    /// For each earlier source, the number of its entities that the source of this import has listed.
    shared: HashMap<Uuid, usize>,
    listed: usize,
    unsaved: Vec<ImportedEntity>,
}

impl<'a> Origins<'a> {
    pub(super) fn read(new: &'a KongApi, address: &str) -> Result<Self, CommandError> {
        let mut origins = Origins {
            new,
            source: Uuid::new_v5(&Uuid::NAMESPACE_URL, address.trim_end_matches('/').as_bytes()),
            stored: HashMap::new(),
            sizes: HashMap::new(),
            shared: HashMap::new(),
            listed: 0,
            unsaved: Vec::new(),
        };
        new.each_page_of(PATH, &mut |rows| {
            for row in rows {
                let row = serde_json::from_value(Value::Object(row));
                let Ok(ImportedEntity {
                    entity,
                    id,
                    origin: Some(origin),
                }) = row
                else {
                    return Err(new.unexpected("GET /troop/imports lists something else"));
                };
                *origins.sizes.entry(origin.source).or_default() += 1;
                origins.stored.entry(entity).or_default().insert(id, origin);
            }
            Ok(())
        })?;
        Ok(origins)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.stored.is_empty()
    }

    /// Returns the ids of the entities of a type that earlier imports have brought, from any source.
    pub(super) fn ids(&self, entity: &str) -> impl Iterator<Item = Uuid> {
        self.stored
            .get(entity)
            .into_iter()
            .flat_map(|ids| ids.keys().copied())
    }

    pub(super) fn was_copied(&self, entity: &str, id: Uuid) -> bool {
        self.get(entity, id).is_some_and(|origin| origin.is_copied)
    }

    /// Notes that the source has an entity, whether or not this import selects it.
    pub(super) fn count_listed(&mut self, entity: &str, id: Uuid) {
        self.listed += 1;
        if let Some(origin) = self.get(entity, id) {
            *self.shared.entry(origin.source).or_default() += 1;
        }
    }

    /// Returns the number of entities that the source has listed.
    pub(super) fn listed(&self) -> usize {
        self.listed
    }

    /// Returns whether an entity came from the source of this import. Another address counts as the same source if at least half
    /// of the smaller one's entities are common to both, so the whole source must have been listed.
    pub(super) fn is_from_this_source(&self, entity: &str, id: Uuid) -> bool {
        self.get(entity, id).is_some_and(|Origin { source, .. }| {
            let smaller = self.sizes[&source].min(self.listed);
            source == self.source
                || self
                    .shared
                    .get(&source)
                    .is_some_and(|shared| 2 * shared >= smaller)
        })
    }

    /// Notes that an entity belongs to this source, and whether the cluster is known to have it.
    pub(super) fn note(&mut self, entity: &str, id: Uuid, is_copied: bool) {
        let origin = Origin {
            source: self.source,
            is_copied: is_copied || self.was_copied(entity, id),
        };
        if self.get(entity, id) != Some(origin) {
            self.push(entity, id, Some(origin));
        }
    }

    pub(super) fn forget(&mut self, entity: &str, id: Uuid) {
        self.push(entity, id, None);
    }

    /// Stores what was noted or forgotten since the last call.
    pub(super) fn save(&mut self) -> Result<(), CommandError> {
        for chunk in std::mem::take(&mut self.unsaved).chunks(ORIGINS_PER_REQUEST_MAX) {
            let response = self.new.post(PATH, &json!({ "data": chunk }))?;
            if !(200..300).contains(&response.status) {
                return Err(self.new.refused(&response));
            }
        }
        Ok(())
    }

    fn get(&self, entity: &str, id: Uuid) -> Option<Origin> {
        self.stored.get(entity)?.get(&id).copied()
    }

    fn push(&mut self, entity: &str, id: Uuid, origin: Option<Origin>) {
        let entity = entity.to_owned();
        self.unsaved.push(ImportedEntity { entity, id, origin });
    }
}
