//! Computes the changes between two sets of entities, in an order in which they can be applied one by one.
//!
//! Unreferenced entities are deleted first. Then entities are created and updated, parents first, and then the
//! remaining deletions follow. No step leaves a dangling reference. Two entities that swap a unique name conflict
//! between steps, but not if the changes are applied as one transaction.

use crate::{
    order::parents_first,
    packed::PackedRecord,
    record_name::record_name,
    records::{Records, referred_id},
};
use std::collections::{BTreeMap, HashSet};
use troop_schema::{Entity, Foreign, Record, Registry};
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// The name of the entity type, such as `services`.
    pub entity: &'static str,
    pub id: Uuid,
    pub step: ChangeStep,
}

#[derive(Clone, Debug, PartialEq)]
pub enum ChangeStep {
    Create { after: Record },
    Update { before: Record, after: Record },
    Delete { before: Record },
}

/// A list of changes, in the order in which they must be applied.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChangeSet {
    changes: Vec<Change>,
    /// The names of the entities that an update starts or stops referring to.
    names: BTreeMap<(&'static str, Uuid), String>,
    notes: Vec<String>,
}

impl ChangeSet {
    pub fn changes(&self) -> &[Change] {
        &self.changes
    }

    /// Returns sentences about the parts of the document that are not applied as they are written.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    pub(crate) fn with_notes(self, notes: Vec<String>) -> Self {
        ChangeSet { notes, ..self }
    }

    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    pub(crate) fn referred_name(&self, entity: &'static str, id: &str) -> Option<String> {
        self.names.get(&(entity, id.parse().ok()?)).cloned()
    }

    /// Returns how many entities are created, updated and deleted, in that order.
    pub fn counts(&self) -> (usize, usize, usize) {
        let mut counts = (0, 0, 0);
        for change in &self.changes {
            match change.step {
                ChangeStep::Create { .. } => counts.0 += 1,
                ChangeStep::Update { .. } => counts.1 += 1,
                ChangeStep::Delete { .. } => counts.2 += 1,
            }
        }
        counts
    }

    /// Returns the change set without its deletions.
    #[must_use]
    pub fn without_deletions(mut self) -> Self {
        self.changes
            .retain(|change| !matches!(change.step, ChangeStep::Delete { .. }));
        self
    }

    /// Returns only the changes for which `keep` returns true.
    #[must_use]
    pub fn retain(mut self, keep: impl FnMut(&Change) -> bool) -> Self {
        self.changes.retain(keep);
        self
    }

    pub fn apply(&self, records: &mut Records) {
        self.changes.iter().for_each(|change| change.apply(records));
    }
}

impl ChangeStep {
    /// Returns the record as it is after the change, or `None` for a deletion.
    pub fn into_after(self) -> Option<Record> {
        match self {
            ChangeStep::Create { after } | ChangeStep::Update { after, .. } => Some(after),
            ChangeStep::Delete { .. } => None,
        }
    }
}

impl Change {
    pub fn apply(&self, records: &mut Records) {
        match &self.step {
            ChangeStep::Create { after } | ChangeStep::Update { after, .. } => {
                records.put(self.entity, self.id, after);
            }
            ChangeStep::Delete { .. } => records.remove(self.entity, &self.id),
        }
    }
}

/// Returns the changes that turn `current` into `wanted`. Entities are matched by id, so call
/// [`crate::Document::matching_ids`] on a document first.
///
/// Entities that the gateway creates at run time, such as tokens and sessions, are not configuration. They are kept
/// unless `wanted` contains entities of the same type, or their parent is deleted.
pub fn diff(registry: &Registry, current: &Records, wanted: &Records) -> ChangeSet {
    let changes = Vec::from_iter(each_change(registry, current, wanted));
    let referred = changes
        .iter()
        .flat_map(|change| changed_references(registry, change));
    let names = referred.filter_map(|(entity, id)| {
        let record = wanted.get(entity, &id).or_else(|| current.get(entity, &id))?;
        Some((
            (entity, id),
            record_name(registry, registry.entity(entity)?, &record)?,
        ))
    });
    ChangeSet {
        names: names.collect(),
        notes: Vec::new(),
        changes,
    }
}

/// Returns the entities that an update starts or stops referring to.
fn changed_references(registry: &Registry, change: &Change) -> Vec<(&'static str, Uuid)> {
    let (ChangeStep::Update { before, after }, Some(entity)) = (&change.step, registry.entity(change.entity))
    else {
        return Vec::new();
    };
    let changed = entity
        .foreigns()
        .filter(|foreign| before.get(foreign.field) != after.get(foreign.field));
    let ids = changed.flat_map(|foreign| {
        [before, after].map(|record| Some((foreign.reference, referred_id(record.get(foreign.field)?)?)))
    });
    ids.flatten().collect()
}

/// Iterates over the changes of [`diff`] lazily, so that each entity is parsed only when it is needed.
pub fn each_change<'a>(
    registry: &'a Registry,
    current: &'a Records,
    wanted: &'a Records,
) -> impl Iterator<Item = Change> {
    let order = parents_first(registry);
    let children_first = order.iter().rev();
    let mut gone = children_first
        .flat_map(|entity| deleted(entity, current, wanted))
        .peekable();
    let late = gone
        .peek()
        .map(|_| late_deletions(&order, current, wanted))
        .unwrap_or_default();
    let (late, early): (Vec<_>, Vec<_>) = gone.partition(|name| late.contains(name));
    let deletions = move |names: Vec<(&'static str, Uuid)>| {
        names.into_iter().filter_map(move |(entity, id)| {
            let before = current.get(entity, &id)?;
            let step = ChangeStep::Delete { before };
            Some(Change { entity, id, step })
        })
    };
    let written = order
        .into_iter()
        .flat_map(move |entity| written(entity.name(), current, wanted));
    deletions(early).chain(written).chain(deletions(late))
}

fn written<'a>(
    entity: &'static str,
    current: &'a Records,
    wanted: &'a Records,
) -> impl Iterator<Item = Change> {
    wanted.packed_of(entity).filter_map(move |(id, after)| {
        let step = match current.packed(entity, id) {
            None => ChangeStep::Create {
                after: after.unpack(),
            },
            Some(before) if before.is_clone_of(after) || before == after => return None,
            // The text from a node may spell an equal entity differently.
            Some(before) => match (before.unpack(), after.unpack()) {
                (before, after) if before == after => return None,
                (before, after) => ChangeStep::Update { before, after },
            },
        };
        Some(Change {
            entity,
            id: *id,
            step,
        })
    })
}

fn deleted(table: &Entity, current: &Records, wanted: &Records) -> Vec<(&'static str, Uuid)> {
    let entity = table.name();
    let gone = current
        .packed_of(entity)
        .filter(|(id, _)| !wanted.has(entity, id));
    let gone = gone.filter(|(_, record)| !is_kept_implicitly(table, record, current, wanted));
    gone.map(|(id, _)| (entity, *id)).collect()
}

/// Returns whether an entity is kept although `wanted` does not contain it, because it is not configuration.
fn is_kept_implicitly(table: &Entity, record: &PackedRecord, current: &Records, wanted: &Records) -> bool {
    let parent_goes = |foreign: Foreign| {
        let parent = record.unpack().get(foreign.field).and_then(referred_id);
        let is_gone = |id| current.has(foreign.reference, &id) && !wanted.has(foreign.reference, &id);
        parent.is_some_and(is_gone)
    };
    // Caller blocks are never replaced. A file that contains some blocks must not remove a block that was added after
    // the file was written.
    let is_replaced = table.is_made_at_run_time() && wanted.has_any(table.name());
    !table.is_configuration() && !is_replaced && !table.foreigns().any(parent_goes)
}

/// Returns the entities that are referenced by an entity which stays or is itself deleted late. If they are deleted,
/// that must happen after the updates.
fn late_deletions(order: &[&Entity], current: &Records, wanted: &Records) -> HashSet<(&'static str, Uuid)> {
    let mut late = HashSet::new();
    for entity in order
        .iter()
        .rev()
        .filter(|entity| entity.foreigns().next().is_some())
    {
        for (id, record) in current.keys_of(entity) {
            if !wanted.has(entity.name(), id) && !late.contains(&(entity.name(), *id)) {
                continue;
            }
            for foreign in entity.foreigns() {
                let parent = record.get(foreign.field).and_then(referred_id);
                late.extend(parent.map(|parent| (foreign.reference, parent)));
            }
        }
    }
    late
}
