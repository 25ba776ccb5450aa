//! Finds the entities that changed in a range of revisions, each with the positions of its first and last event in that
//! range. Values stay in the store until they are needed, so 100,000 entities take only a few megabytes.

use crate::error::ApiError;
use crate::history_events::each_event_of;
use std::collections::{BTreeMap, HashMap};
use troop_catalog::{Catalog, parent_id};
use troop_schema::{CALLER_BLOCKS, MEMBERSHIPS, Record, Registry, managed};
use troop_store::{Event, EventBody, History, ReadView, Revision};
use uuid::Uuid;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) revision: Revision,
    pub(crate) ordinal: u32,
}

impl Position {
    fn of(event: &Event) -> Self {
        Position {
            revision: event.revision,
            ordinal: event.ordinal,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ChangedRecord {
    pub(crate) entity: &'static str,
    pub(crate) id: Uuid,
    pub(crate) first: Position,
    pub(crate) last: Position,
}

/// Selects the entities that a history query considers.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecordFilter {
    /// The selected entity types, each with the id of one entity or `None` for all entities of the type. An empty list
    /// selects everything.
    pub(crate) named: Vec<(&'static str, Option<Uuid>)>,
    /// Whether to include runtime data that is not configuration: tokens, sessions and caller blocks.
    pub(crate) run_time: bool,
}

impl RecordFilter {
    pub(crate) fn has(&self, entity: &str, id: Uuid) -> bool {
        let named = |(name, one): &(&str, Option<Uuid>)| *name == entity && one.is_none_or(|one| one == id);
        self.named.is_empty() || self.named.iter().any(named)
    }
}

#[derive(Debug, Default)]
pub(crate) struct ChangedRecords {
    /// The changed entities, with parents ordered before their children.
    pub(crate) records: Vec<ChangedRecord>,
    /// The number of omitted changes per entity type. These are changes to runtime data and to types whose schema this
    /// node lacks. The numbers may be too low, because long runs of runtime events are skipped unread.
    pub(crate) left_out: BTreeMap<String, u64>,
    /// The deletions of caller blocks, whatever the filter selects. Those that came with a deleted consumer are all
    /// listed, but blocks that were lifted or have expired may be missing.
    deleted_blocks: Vec<ChangedRecord>,
}

impl ChangedRecords {
    /// Collects the entities that changed after revision `after`, up to and including revision `upto`.
    pub(crate) fn between(
        history: History<'_>,
        registry: &Registry,
        (after, upto): (Revision, Revision),
        filter: &RecordFilter,
    ) -> Result<Self, ApiError> {
        let floor = history.floor()?;
        if floor.get() > after.get() + 1 {
            return Err(ApiError::Compacted { after, floor });
        }
        let entities: HashMap<&str, _> = registry
            .entities()
            .enumerate()
            .map(|(at, e)| (e.name(), (at, e)))
            .collect();
        let mut found: BTreeMap<(usize, Uuid), ChangedRecord> = BTreeMap::new();
        let mut left_out = BTreeMap::new();
        let mut deleted_blocks = Vec::new();
        each_event_of(history, filter.run_time, (after, upto), &mut |event| {
            let EventBody::Crud {
                schema,
                id,
                entity: after,
                ..
            } = &event.body
            else {
                return;
            };
            let id = Uuid::from_slice(id).unwrap_or_default();
            if schema == CALLER_BLOCKS && after.is_none() {
                deleted_blocks.push(ChangedRecord::of(CALLER_BLOCKS, id, event));
            }
            if !filter.has(schema, id) {
                return;
            }
            let entity = entities.get(schema.as_str());
            let Some((at, entity)) =
                entity.filter(|(_, entity)| filter.run_time || entity.is_configuration())
            else {
                *left_out.entry(schema.clone()).or_default() += 1;
                return;
            };
            let record = found
                .entry((*at, id))
                .or_insert(ChangedRecord::of(entity.name(), id, event));
            record.last = Position::of(event);
        })?;
        Ok(ChangedRecords {
            records: found.into_values().collect(),
            left_out,
            deleted_blocks,
        })
    }

    /// Removes the entities that the Kubernetes controller manages from the list, because their state follows
    /// Kubernetes resources.
    pub(crate) fn leave_out_managed(&mut self, history: History<'_>) -> Result<(), ApiError> {
        for record in std::mem::take(&mut self.records) {
            let is_managed = if record.entity == MEMBERSHIPS {
                let version = record.before(history)?.or(record.after(history)?);
                version.is_some_and(|version| managed::is_managed(record.entity, &version))
            } else {
                managed::is_id(record.id)
            };
            if is_managed {
                let name = format!("{} from Kubernetes", record.entity);
                *self.left_out.entry(name).or_default() += 1;
            } else {
                self.records.push(record);
            }
        }
        Ok(())
    }

    /// Adds the block of each consumer that undoing these changes brings back, if the consumer was deleted together with
    /// that block. Without its block, the consumer's restored keys would be accepted again.
    pub(crate) fn add_blocks_of_returning_consumers(
        &mut self,
        catalog: &Catalog,
        view: &dyn ReadView,
        now_ms: u64,
    ) -> Result<(), ApiError> {
        let history = view.history();
        let mut blocks = HashMap::new();
        for block in std::mem::take(&mut self.deleted_blocks) {
            let consumer = block
                .before(history)?
                .and_then(|block| parent_id(&block, "consumer"));
            blocks.extend(consumer.map(|consumer| ((consumer, block.last.revision), block)));
        }
        let mut returning = Vec::new();
        for consumer in self.records.iter().filter(|record| record.entity == "consumers") {
            if let Some(block) = blocks.get(&(consumer.id, consumer.last.revision))
                && consumer.before(history)?.is_some()
                && consumer.after(history)?.is_none()
                && catalog
                    .stored(view, consumer.entity, consumer.id, now_ms)?
                    .is_none()
            {
                returning.push(*block);
            }
        }
        let omitted = self.left_out.remove(CALLER_BLOCKS).unwrap_or_default();
        if let omitted @ 1.. = omitted.saturating_sub(returning.len() as u64) {
            self.left_out.insert(CALLER_BLOCKS.to_owned(), omitted);
        }
        self.records.extend(returning);
        Ok(())
    }
}

impl ChangedRecord {
    /// Returns the entity with `event` as its only change.
    fn of(entity: &'static str, id: Uuid, event: &Event) -> Self {
        let position = Position::of(event);
        ChangedRecord {
            entity,
            id,
            first: position,
            last: position,
        }
    }

    /// Returns the same entity with `event` as its only change.
    pub(crate) fn at(self, event: &Event) -> Self {
        ChangedRecord::of(self.entity, self.id, event)
    }

    /// Returns the entity as it was stored before its first event in the range, or `None` if it did not exist.
    pub(crate) fn before(&self, history: History<'_>) -> Result<Option<Record>, ApiError> {
        let old = |body| match body {
            EventBody::Crud { old_entity, .. } => old_entity,
            EventBody::Broadcast { .. } => None,
        };
        decoded(self.entity, old(body_at(history, self.first)?))
    }

    /// Returns the entity as it was stored after its last event in the range, or `None` if it was deleted.
    pub(crate) fn after(&self, history: History<'_>) -> Result<Option<Record>, ApiError> {
        let new = |body| match body {
            EventBody::Crud { entity, .. } => entity,
            EventBody::Broadcast { .. } => None,
        };
        decoded(self.entity, new(body_at(history, self.last)?))
    }
}

/// The records that one revision has changed.
pub(crate) fn changed_at(
    catalog: &Catalog,
    view: &dyn ReadView,
    revision: Revision,
) -> Result<ChangedRecords, ApiError> {
    let range = (Revision::new(revision.get().saturating_sub(1)), revision);
    ChangedRecords::between(
        view.history(),
        catalog.registry(),
        range,
        &RecordFilter::default(),
    )
}

/// Reads the event at `position`. Fails with `Compacted` if the event was purged after its position was found.
fn body_at(history: History<'_>, position: Position) -> Result<EventBody, ApiError> {
    let event = history.event(position.revision, position.ordinal)?;
    let Some(event) = event else {
        return Err(ApiError::Compacted {
            after: Revision::new(position.revision.get().saturating_sub(1)),
            floor: history.floor()?,
        });
    };
    Ok(event.body)
}

fn decoded(entity: &str, stored: Option<bytes::Bytes>) -> Result<Option<Record>, ApiError> {
    Ok(stored
        .map(|bytes| troop_catalog::decode(entity, &bytes))
        .transpose()?)
}
