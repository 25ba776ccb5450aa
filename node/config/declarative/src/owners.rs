//! Finds the entities that belong to a tag through their parents, as the routes and plugins of a tagged service do.

use crate::{
    order::parents_first,
    records::Records,
    selection::{Selection, tags_of},
};
use std::collections::HashSet;
use troop_schema::{
    Admission, Entity, Record, Registry,
    ownership::{Parent, parents},
};
use uuid::Uuid;

/// A set of entities, each by its type and id.
pub(crate) type Ids = HashSet<(&'static str, Uuid)>;

/// The entities of an owner that were found so far.
#[derive(Default)]
struct Owned {
    ids: Ids,
    /// The names and ids of the services, by which `backends` refer to them.
    services: HashSet<String>,
}

impl Records {
    /// Returns the entities that have all of these tags, together with the entities without tags that belong to them.
    pub fn owned_by(&self, registry: &Registry, tags: &[String]) -> Records {
        let selection = Selection {
            select_tags: tags.to_vec(),
            ignore_tags: Vec::new(),
        };
        let mut owned = self.selected(&selection);
        let mut inherited = self.of_selected_parents(registry, &selection);
        inherited.retain(|(entity, _)| registry.entity(entity).is_some_and(Entity::is_configuration));
        owned.copy_from(self, &inherited);
        owned
    }

    /// Returns the entities without tags whose parents all belong to the selection.
    pub(crate) fn of_selected_parents(&self, registry: &Registry, selection: &Selection) -> Ids {
        if selection.select_tags.is_empty() {
            return Ids::new();
        }
        self.inherited(
            registry,
            &|record| selection.contains(record),
            &|_, record, parents, owned| {
                tags_of(record).next().is_none() && parents.iter().all(|parent| owned.has(parent))
            },
        )
    }

    /// Returns the entities that have no ignored tag, but belong to an entity with one. An entity with the selected tags
    /// belongs to the selection, wherever it is.
    pub(crate) fn of_ignored_parents(&self, registry: &Registry, selection: &Selection) -> Ids {
        if selection.ignore_tags.is_empty() || !selection.select_tags.is_empty() {
            return Ids::new();
        }
        self.inherited(
            registry,
            &|record| selection.ignored_tag(record).is_some(),
            &|entity, _, parents, owned| {
                // Whoever owns a consumer must be able to take its credentials and groups away.
                let is_consumer = |parent: &&Parent<'_>| matches!(parent, Parent::Foreign("consumers", _));
                let consumer = parents
                    .iter()
                    .find(is_consumer)
                    .filter(|_| entity.admission() == Some(Admission::Grant));
                consumer.map_or_else(
                    || parents.iter().any(|parent| owned.has(parent)),
                    |parent| owned.has(parent),
                )
            },
        )
    }

    pub(crate) fn copy_from(&mut self, all: &Records, ids: &Ids) {
        for (entity, id) in ids {
            if let Some(record) = all.packed(entity, id) {
                self.put_packed(entity, *id, record.clone());
            }
        }
    }

    /// Returns the entities that lack the owner's tag, and that `inherits` gives to the owner because of their parents.
    fn inherited(&self, registry: &Registry, has_tag: &dyn Fn(&Record) -> bool, inherits: &Inherits) -> Ids {
        let (mut owned, mut inherited) = (Owned::default(), Ids::new());
        for entity in parents_first(registry) {
            for (id, record) in self.keys_of(entity) {
                let parents = parents(entity, &record);
                if has_tag(&record) {
                    owned.add(entity, *id, &record);
                } else if !parents.is_empty() && inherits(entity, &record, &parents, &owned) {
                    owned.add(entity, *id, &record);
                    inherited.insert((entity.name(), *id));
                }
            }
        }
        inherited
    }
}

type Inherits = dyn Fn(&Entity, &Record, &[Parent<'_>], &Owned) -> bool;

impl Owned {
    fn add(&mut self, entity: &Entity, id: Uuid, record: &Record) {
        self.ids.insert((entity.name(), id));
        if entity.name() == "services" {
            let name = record.get("name").and_then(|name| name.as_str());
            self.services
                .extend(name.map(str::to_owned).into_iter().chain([id.to_string()]));
        }
    }

    fn has(&self, parent: &Parent<'_>) -> bool {
        match *parent {
            Parent::Foreign(entity, id) => self.ids.contains(&(entity, id)),
            Parent::Backend(name) => self.services.contains(name),
        }
    }
}
