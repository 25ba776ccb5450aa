//! Computes a document's changes within its scope, which is either all entities or those that its tags select.
//! Consumers and their dependent entities can be excluded.
//!
//! An entity without such a tag belongs to the owner of its parents. The document may change it, but never deletes it.
//! A document is rejected if one of its entities already exists outside its selection, unless it adopts that entity.
//! Otherwise two documents would overwrite each other's entities on every apply.

use crate::{
    change::{ChangeSet, ChangeStep, diff},
    load::Document,
    match_ids::names,
    order::parents_first,
    owners::Ids,
    records::{Records, referred_id},
    scope_error::{ScopeError, ScopeErrors},
    selection::{Selection, tags_of},
};
use serde_json::Value;
use std::collections::{HashMap, HashSet};
use troop_schema::{Entity, MASK, Record, Registry, WriteContext, ownership::parents};
use uuid::Uuid;

impl Document {
    /// Sets whether the document takes over its entities that already exist outside its tag selection. They then get
    /// its tags.
    #[must_use]
    pub fn adopting(mut self, adopts: bool) -> Self {
        self.adopts = adopts;
        self
    }

    /// Returns the changes that applying the document would make to `current`.
    ///
    /// # Errors
    /// Returns the first conflict with an entity that is managed elsewhere.
    pub fn changes(
        self,
        registry: &Registry,
        current: &Records,
        context: &mut WriteContext<'_>,
    ) -> Result<ChangeSet, ScopeError> {
        self.filtered_changes(registry, current, context, |changes| changes)
    }

    /// Like [`Document::changes`], but leaves consumers and their dependent entities unchanged, even those in the
    /// document. The exception is a plugin scoped to both a consumer and a deleted service or route, which is deleted
    /// too.
    ///
    /// # Errors
    /// Fails in the same cases as [`Document::changes`].
    pub fn changes_without_consumers(
        mut self,
        registry: &Registry,
        current: &Records,
        context: &mut WriteContext<'_>,
    ) -> Result<ChangeSet, ScopeError> {
        self.records.drop_consumers(registry);
        self.filtered_changes(registry, current, context, |changes| {
            let (deleted, consumers) = (deleted_by(&changes), ConsumerRecords::new(registry));
            changes.retain(|change| match &change.step {
                ChangeStep::Delete { before } if consumers.contain(change.entity, before) => {
                    consumers.loses_other_parent(change.entity, before, &deleted)
                }
                _ => true,
            })
        })
    }

    fn filtered_changes(
        self,
        registry: &Registry,
        current: &Records,
        context: &mut WriteContext<'_>,
        filter: impl FnOnce(ChangeSet) -> ChangeSet,
    ) -> Result<ChangeSet, ScopeError> {
        let excerpt = self.excerpt.clone();
        let changes_to = |current: &Records, wanted: Records| match &excerpt {
            Some(excerpt) => excerpt.changes(registry, current, wanted),
            None => diff(registry, current, &wanted),
        };
        if self.selection.is_everything() {
            let wanted = self.matching_ids(registry, current, context).into_records();
            return Ok(filter(changes_to(current, wanted)));
        }
        let (selection, keeps_others) = (self.selection.clone(), self.keeps_others);
        let errors = ScopeErrors {
            registry,
            selection: &selection,
            records: current,
        };
        refuse_ignored(ScopeErrors {
            records: &self.records,
            ..errors
        })?;
        let mut selected = current.selected(&selection);
        if self.adopts {
            let candidates = with_selected_tags(registry, current, &selection);
            let adopted = self
                .clone()
                .matching_ids(registry, &candidates, context)
                .into_records();
            for (entity, id, _) in adopted.iter() {
                if let Some(record) = current.get(entity, id) {
                    selected.put(entity, *id, &record);
                }
            }
        }
        let (of_others, untagged) = (
            current.of_ignored_parents(registry, &selection),
            current.of_selected_parents(registry, &selection),
        );
        let untagged = Ids::from_iter(untagged.into_iter().filter(|(entity, id)| {
            !selected.has(entity, id) && registry.entity(entity).is_some_and(Entity::is_configuration)
        }));
        selected.add_runtime_children(registry, current);
        selected.copy_from(current, &untagged);
        // Adopted entities are retagged first, because an entity without a name is matched by its content, which
        // includes its tags.
        let adopts = self.adopts;
        let retagged =
            (adopts || !untagged.is_empty()).then(|| with_selected_tags(registry, &selected, &selection));
        let wanted = self.matching_ids(registry, retagged.as_ref().unwrap_or(&selected), context);
        let mut wanted = wanted.into_records();
        for &(entity, id) in of_others.iter().chain(&untagged) {
            let versions = wanted
                .get(entity, &id)
                .zip(current.get(entity, &id))
                .zip(registry.entity(entity));
            let Some(((mut record, stored), table)) = versions else {
                selected.remove(entity, &id);
                continue;
            };
            if adopts {
                continue;
            }
            if parents(table, &record) != parents(table, &stored) && of_others.contains(&(entity, id)) {
                return Err(errors.foreign(table, id));
            }
            // The entity stays without tags, so that a document can be applied to the cluster that it was exported from.
            if untagged.contains(&(entity, id))
                && tags_of(&record).all(|tag| selection.select_tags.iter().any(|one| one == tag))
            {
                record.insert("tags".to_owned(), stored.get("tags").cloned().unwrap_or_default());
                wanted.put(entity, id, &record);
            }
        }
        if let Some((entity, id)) = foreign(registry, current, &selected, &wanted) {
            return Err(errors.foreign(entity, id));
        }
        let changes = filter(changes_to(&selected, wanted));
        if !keeps_others {
            refuse_orphans(errors, &selected, &changes)?;
        }
        Ok(changes)
    }
}

impl Records {
    /// Removes consumers and their dependent entities: credentials, tokens, consumer groups, and plugins scoped to a
    /// consumer or a group.
    pub fn drop_consumers(&mut self, registry: &Registry) {
        let consumers = ConsumerRecords::new(registry);
        let found = registry
            .entities()
            .flat_map(|table| self.keys_of(table).map(|(id, keys)| (table.name(), id, keys)));
        let found = found.filter(|(entity, _, record)| consumers.contain(entity, record));
        let found: Vec<_> = found.map(|(entity, id, _)| (entity, *id)).collect();
        for (entity, id) in found {
            self.remove(entity, &id);
        }
    }
}

/// Returns the entity types of consumers and of what belongs to them alone. A comparison that skips consumers never
/// changes such an entity.
pub fn types_of_consumers_alone(registry: &Registry) -> HashSet<&'static str> {
    let schemas = ConsumerRecords::new(registry).schemas;
    let alone = registry.entities().filter(|entity| {
        entity
            .foreigns()
            .all(|foreign| schemas.contains(foreign.reference))
    });
    alone
        .map(Entity::name)
        .filter(|name| schemas.contains(name) && *name != "consumer_groups")
        .collect()
}

/// Determines which entities are consumers or belong to a consumer.
struct ConsumerRecords<'r> {
    registry: &'r Registry,
    /// The entity types for consumers and consumer groups, and all types that require one of them directly or
    /// indirectly, such as credentials and tokens.
    schemas: HashSet<&'static str>,
}

impl<'r> ConsumerRecords<'r> {
    fn new(registry: &'r Registry) -> Self {
        let mut schemas = HashSet::from(["consumers", "consumer_groups"]);
        for entity in parents_first(registry) {
            let needs_one = entity.foreigns().any(|foreign| {
                let field = entity.field(foreign.field);
                schemas.contains(foreign.reference) && field.is_some_and(|field| field.is_required())
            });
            if needs_one {
                schemas.insert(entity.name());
            }
        }
        ConsumerRecords { registry, schemas }
    }

    fn contain(&self, entity: &str, record: &Record) -> bool {
        let is_consumers = |(parent, _): &(&'static str, Uuid)| self.schemas.contains(parent);
        self.schemas.contains(entity) || self.parents(entity, record).iter().any(is_consumers)
    }

    /// Returns whether the entity also refers to a `deleted` entity that is not consumer-related, such as a service or
    /// a route.
    fn loses_other_parent(
        &self,
        entity: &str,
        record: &Record,
        deleted: &HashSet<(&'static str, Uuid)>,
    ) -> bool {
        let mut parents = self.parents(entity, record).into_iter();
        parents.any(|parent| !self.schemas.contains(parent.0) && deleted.contains(&parent))
    }

    /// Returns the type and id of each entity that this entity refers to.
    fn parents(&self, entity: &str, record: &Record) -> Vec<(&'static str, Uuid)> {
        let foreigns = self.registry.entity(entity).into_iter();
        let foreigns = foreigns.flat_map(|table| table.foreigns());
        let parents = foreigns
            .filter_map(|foreign| Some((foreign.reference, referred_id(record.get(foreign.field)?)?)));
        parents.collect()
    }
}

fn deleted_by(changes: &ChangeSet) -> HashSet<(&'static str, Uuid)> {
    let deletions = changes.changes().iter();
    let deletions = deletions.filter(|change| matches!(change.step, ChangeStep::Delete { .. }));
    deletions.map(|change| (change.entity, change.id)).collect()
}

/// Returns a copy of `records` with the tags that they would have in the document: with its select tags added, and its
/// ignored tags removed.
fn with_selected_tags(registry: &Registry, records: &Records, selection: &Selection) -> Records {
    let mut retagged = Records::new();
    for (entity, id, mut record) in records.iter() {
        if !selection.contains(&record) && registry.entity(entity).is_some_and(Entity::has_tags) {
            let mut tags: Vec<&str> = tags_of(&record).filter(|tag| !selection.ignores(tag)).collect();
            let missing = selection.select_tags.iter().map(String::as_str);
            let missing: Vec<_> = missing.filter(|tag| !tags.contains(tag)).collect();
            tags.extend(missing);
            let tags = if tags.is_empty() { Value::Null } else { tags.into() };
            record.insert("tags".to_owned(), tags);
        }
        retagged.put(entity, *id, &record);
    }
    retagged
}

/// Rejects a document in which an entity has an ignored tag, because the next apply would treat that entity as managed
/// elsewhere.
fn refuse_ignored(errors: ScopeErrors<'_>) -> Result<(), ScopeError> {
    if errors.selection.ignore_tags.is_empty() {
        return Ok(());
    }
    for table in errors.registry.entities() {
        for (id, record) in errors.records.of(table.name()) {
            if let Some(tag) = errors.selection.ignored_tag(&record) {
                return Err(errors.ignored(table, *id, tag));
            }
        }
    }
    Ok(())
}

/// Rejects the deletion of an entity that is still referenced by an entity managed elsewhere. The node would reject it
/// too, but could not explain it in terms of tags.
fn refuse_orphans(
    errors: ScopeErrors<'_>,
    selected: &Records,
    changes: &ChangeSet,
) -> Result<(), ScopeError> {
    let (registry, deleted) = (errors.registry, deleted_by(changes));
    let kinds: HashSet<_> = deleted.iter().map(|(entity, _)| *entity).collect();
    for table in registry.entities().filter(|table| table.is_configuration()) {
        for foreign in table
            .foreigns()
            .filter(|foreign| kinds.contains(foreign.reference))
        {
            let mut others = errors
                .records
                .keys_of(table)
                .filter(|(id, _)| !selected.has(table.name(), id));
            let orphan = others.find_map(|(id, record)| {
                let parent = record.get(foreign.field).and_then(referred_id)?;
                deleted
                    .contains(&(foreign.reference, parent))
                    .then_some((parent, *id))
            });
            if let (Some((parent, id)), Some(parents)) = (orphan, registry.entity(foreign.reference)) {
                return Err(errors.in_use((parents, parent), (table, id)));
            }
        }
    }
    Ok(())
}

/// Finds an existing entity that is managed elsewhere but that the document also contains, under the same id or the
/// same name.
fn foreign<'r>(
    registry: &'r Registry,
    current: &Records,
    selected: &Records,
    wanted: &Records,
) -> Option<(&'r Entity, Uuid)> {
    // Masked names are skipped, because they all look the same to a user who may not see secrets.
    let is_hidden = |name: &String| name.ends_with(&format!("={MASK}"));
    registry.entities().find_map(|table| {
        let entity = table.name();
        let mut by_name = HashMap::new();
        for (id, record) in current.keys_of(table).filter(|(id, _)| !selected.has(entity, id)) {
            let names = names(table, &record, &[]).into_iter();
            by_name.extend(names.filter(|name| !is_hidden(name)).map(|name| (name, *id)));
        }
        let id = wanted.keys_of(table).find_map(|(id, record)| {
            if current.has(entity, id) && !selected.has(entity, id) {
                return Some(*id);
            }
            let names = names(table, &record, &[]);
            names.iter().find_map(|name| by_name.get(name).copied())
        })?;
        Some((table, id))
    })
}
