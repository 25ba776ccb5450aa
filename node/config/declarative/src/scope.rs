//! The records that a document manages: all, or those that its selection by tags contains. Consumers and what belongs to them
//! can be left out.
//!
//! A document that has an existing record outside its selection is refused, unless it adopts that record. Otherwise two
//! documents would overwrite each other's records at every apply.

use crate::{
    change::{ChangeSet, ChangeStep, diff},
    load::Document,
    match_ids::names,
    order::parents_first,
    records::{Records, referred_id},
    scope_error::{ScopeError, ScopeErrors},
    selection::{Selection, tags_of},
};
use serde_json::Value;
use std::collections::{HashMap, HashSet};
use troop_schema::{Entity, MASK, Record, Registry, WriteContext};
use uuid::Uuid;

impl Document {
    /// Lets the document take over those of its records that exist outside its selection. They get its tags.
    #[must_use]
    pub fn adopting(mut self, adopts: bool) -> Self {
        self.adopts = adopts;
        self
    }

    /// The changes that the document makes to `current`.
    ///
    /// # Errors
    /// The first conflict with a record that others manage.
    pub fn changes(
        self,
        registry: &Registry,
        current: &Records,
        context: &mut WriteContext<'_>,
    ) -> Result<ChangeSet, ScopeError> {
        self.filtered_changes(registry, current, context, |changes| changes)
    }

    /// The same, but consumers and what belongs to them stay as they are, also those in the document. Only a plugin for
    /// a consumer and a deleted service or route is deleted with that.
    ///
    /// # Errors
    /// As for [`Document::changes`].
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
        if self.selection.is_everything() {
            let wanted = self.matching_ids(registry, current, context).into_records();
            return Ok(filter(diff(registry, current, &wanted)));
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
        let mut own = current.selected(&selection);
        if self.adopts {
            let candidates = with_selected_tags(registry, current, &selection);
            let adopted = self
                .clone()
                .matching_ids(registry, &candidates, context)
                .into_records();
            for (entity, id, _) in adopted.iter() {
                if let Some(record) = current.get(entity, id) {
                    own.put(entity, *id, &record);
                }
            }
        }
        own.add_runtime_children(registry, current);
        // A record without a name is found by its content, which includes the tags.
        let retagged = self
            .adopts
            .then(|| with_selected_tags(registry, &own, &selection));
        let wanted = self.matching_ids(registry, retagged.as_ref().unwrap_or(&own), context);
        let wanted = wanted.into_records();
        if let Some((entity, id)) = foreign(registry, current, &own, &wanted) {
            return Err(errors.foreign(entity, id));
        }
        let changes = filter(diff(registry, &own, &wanted));
        if !keeps_others {
            refuse_orphans(errors, &own, &changes)?;
        }
        Ok(changes)
    }
}

impl Records {
    /// Removes consumers and what belongs to them: credentials, tokens, groups, and plugins for a consumer or a group.
    pub fn drop_consumers(&mut self, registry: &Registry) {
        let consumers = ConsumerRecords::new(registry);
        let found = self.iter();
        let found = found.filter(|(entity, _, record)| consumers.contain(entity, record));
        let found: Vec<_> = found.map(|(entity, id, _)| (entity, *id)).collect();
        for (entity, id) in found {
            self.remove(entity, &id);
        }
    }
}

/// Tells which records are consumers or belong to one.
struct ConsumerRecords<'r> {
    registry: &'r Registry,
    /// Consumers, their groups, and the schemas whose records need one: credentials, and tokens for these.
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

    /// Whether the record also refers to one of the `deleted` ones that belongs to no consumer.
    fn loses_other_parent(
        &self,
        entity: &str,
        record: &Record,
        deleted: &HashSet<(&'static str, Uuid)>,
    ) -> bool {
        let mut parents = self.parents(entity, record).into_iter();
        parents.any(|parent| !self.schemas.contains(parent.0) && deleted.contains(&parent))
    }

    /// The records that this one refers to, by schema and id.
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

/// The records with the tags that they would have in the document: with its select tags, and without the ignored ones.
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

/// Refuses a record of the document that has an ignored tag: the next apply would take it for that of others.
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

/// Refuses to delete a record to which one of others refers. The node would refuse it too, but knows nothing of the tags.
fn refuse_orphans(errors: ScopeErrors<'_>, own: &Records, changes: &ChangeSet) -> Result<(), ScopeError> {
    let (registry, deleted) = (errors.registry, deleted_by(changes));
    let kinds: HashSet<_> = deleted.iter().map(|(entity, _)| *entity).collect();
    for table in registry.entities().filter(|table| table.is_configuration()) {
        for foreign in table
            .foreigns()
            .filter(|foreign| kinds.contains(foreign.reference))
        {
            let mut others = errors
                .records
                .of(table.name())
                .filter(|(id, _)| !own.has(table.name(), id));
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

/// A record that others manage and the document has too, under the same id or under the same name.
fn foreign<'r>(
    registry: &'r Registry,
    current: &Records,
    own: &Records,
    wanted: &Records,
) -> Option<(&'r Entity, Uuid)> {
    // Who sees no secrets sees the same in place of all of them.
    let is_hidden = |name: &String| name.ends_with(&format!("={MASK}"));
    registry.entities().find_map(|table| {
        let entity = table.name();
        let mut by_name = HashMap::new();
        for (id, record) in current.of(entity).filter(|(id, _)| !own.has(entity, id)) {
            let names = names(table, &record, &[]).into_iter();
            by_name.extend(names.filter(|name| !is_hidden(name)).map(|name| (name, *id)));
        }
        let id = wanted.of(entity).find_map(|(id, record)| {
            if current.has(entity, id) && !own.has(entity, id) {
                return Some(*id);
            }
            let names = names(table, &record, &[]);
            names.iter().find_map(|name| by_name.get(name).copied())
        })?;
        Some((table, id))
    })
}
