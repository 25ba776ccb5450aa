//! The changes between two sets of records, in an order in which they can be applied one by one.
//!
//! Unreferenced records are deleted first, then records are created and updated, parents first, then the
//! remaining ones are deleted. No step leaves a dangling reference. Two records that swap a unique name still
//! conflict in between; applied as one transaction they do not.

use crate::{
    order::parents_first,
    packed::PackedRecord,
    records::{Records, referred_id},
};
use std::collections::HashSet;
use troop_schema::{Entity, Foreign, Record, Registry};
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// Name of the schema.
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

/// In the order in which they must be applied.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChangeSet {
    changes: Vec<Change>,
}

impl ChangeSet {
    pub fn changes(&self) -> &[Change] {
        &self.changes
    }

    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// How many records are created, updated and deleted.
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

    /// The same changes, but nothing is deleted.
    #[must_use]
    pub fn without_deletions(mut self) -> Self {
        self.changes
            .retain(|change| !matches!(change.step, ChangeStep::Delete { .. }));
        self
    }

    /// Only the changes for which `keep` holds.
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
    /// The record after the change; `None` if it is deleted.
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

/// The changes that turn `current` into `wanted`, compared by id. Call [`crate::Document::matching_ids`] on a
/// document first.
///
/// Records that the gateway creates at run time (tokens, sessions) are no configuration. They are kept unless
/// `wanted` contains records of the same schema, or their parent is deleted.
pub fn diff(registry: &Registry, current: &Records, wanted: &Records) -> ChangeSet {
    ChangeSet {
        changes: each_change(registry, current, wanted).collect(),
    }
}

/// The changes of [`diff`], each unpacked when it is asked for.
pub fn each_change<'a>(
    registry: &'a Registry,
    current: &'a Records,
    wanted: &'a Records,
) -> impl Iterator<Item = Change> {
    let order = parents_first(registry);
    let late = late_deletions(&order, current, wanted);
    let children_first = order.iter().rev();
    let gone = children_first.flat_map(|entity| deleted(entity, current, wanted));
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
            Some(before) if before == after => return None,
            Some(before) => ChangeStep::Update {
                before: before.unpack(),
                after: after.unpack(),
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
    let gone = gone.filter(|(_, record)| !stays_unnamed(table, record, current, wanted));
    gone.map(|(id, _)| (entity, *id)).collect()
}

/// Whether a record is kept although `wanted` does not contain it.
fn stays_unnamed(table: &Entity, record: &PackedRecord, current: &Records, wanted: &Records) -> bool {
    let parent_goes = |foreign: Foreign| {
        let parent = record.unpack().get(foreign.field).and_then(referred_id);
        let is_gone = |id| current.has(foreign.reference, &id) && !wanted.has(foreign.reference, &id);
        parent.is_some_and(is_gone)
    };
    // A file that has blocks of its own must not lift a block that was added after it was written.
    let is_replaced = table.is_made_at_run_time() && wanted.has_any(table.name());
    !table.is_configuration() && !is_replaced && !table.foreigns().any(parent_goes)
}

/// Records to delete that are still referenced by a record that stays or is itself deleted late.
fn late_deletions(order: &[&Entity], current: &Records, wanted: &Records) -> HashSet<(&'static str, Uuid)> {
    let mut late = HashSet::new();
    for entity in order
        .iter()
        .rev()
        .filter(|entity| entity.foreigns().next().is_some())
    {
        for (id, record) in current.packed_of(entity.name()) {
            if !wanted.has(entity.name(), id) && !late.contains(&(entity.name(), *id)) {
                continue;
            }
            let record = record.unpack();
            for foreign in entity.foreigns() {
                let parent = record.get(foreign.field).and_then(referred_id);
                late.extend(parent.map(|parent| (foreign.reference, parent)));
            }
        }
    }
    late
}
