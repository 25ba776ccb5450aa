//! Lists revisions, newest first, each with its author and the names of the first few entities that it changed.
//! Revisions that only created or removed tokens and sessions are omitted unless the client asks for them.

use super::{
    changed_records::RecordFilter,
    document::{revision_head, shown_name},
};
use crate::error::ApiError;
use crate::history_events::{EVENTS_PER_READ, each_event_of, skip_ranges};
use serde_json::Value;
use std::collections::VecDeque;
use troop_api_types::history::{Entry, EntryRecord, Operation, ParentRecord};
use troop_catalog::{PLUGIN_CODE, decode};
use troop_schema::ownership::is_parent;
use troop_schema::{Entity, Record, Registry};
use troop_store::{ChangeNote, Event, EventBody, History, ReadView, Revision};
use uuid::Uuid;

/// The maximum number of changed entities that one history entry lists by name.
const NAMED_MAX: usize = 10;
/// The maximum number of revisions examined for one page, since most of them may be filtered out. Examining this many
/// takes about a tenth of a second.
const SCANNED_REVISIONS_MAX: usize = 2_000;

pub(crate) struct EntryQuery {
    pub(crate) filter: RecordFilter,
    /// The exclusive lower bound of the revisions to list.
    pub(crate) after: Revision,
    /// The exclusive upper bound of the revisions to list.
    pub(crate) before: Revision,
    pub(crate) size: usize,
}

pub(crate) struct EntryPage {
    pub(crate) entries: Vec<Entry>,
    /// The `before` value that requests the next page, or `None` if there are no more pages.
    pub(crate) before: Option<Revision>,
}

impl EntryQuery {
    pub(crate) fn read(&self, registry: &Registry, view: &dyn ReadView) -> Result<EntryPage, ApiError> {
        let history = view.history();
        if !self.filter.named.is_empty() {
            return self.read_named(registry, history);
        }
        let (mut entries, mut before) = (Vec::new(), self.before);
        let skipped = skip_ranges(history, self.filter.run_time)?;
        for _ in 0..SCANNED_REVISIONS_MAX {
            let revision = history.revision_before(before)?;
            let Some(revision) = revision.filter(|revision| *revision > self.after) else {
                return Ok(EntryPage {
                    entries,
                    before: None,
                });
            };
            if let Some((first, _)) = skipped.around(revision) {
                before = first;
                continue;
            }
            if entries.len() == self.size {
                break;
            }
            before = revision;
            entries.extend(entry(registry, history, revision, self.filter.run_time)?);
        }
        Ok(EntryPage {
            entries,
            before: Some(before),
        })
    }

    /// Reads a page for a query that names specific entities. Matching events are rare, so this scans all events from
    /// oldest to newest and keeps only the latest matches.
    fn read_named(&self, registry: &Registry, history: History<'_>) -> Result<EntryPage, ApiError> {
        let after = self.after.max(Revision::new(history.floor()?.get() - 1));
        let upto = Revision::new(self.before.get().saturating_sub(1));
        let mut matching: VecDeque<Revision> = VecDeque::new();
        let mut entities = self
            .filter
            .named
            .iter()
            .filter_map(|(name, _)| registry.entity(name));
        let run_time = entities.any(|entity| entity.is_made_at_run_time());
        each_event_of(history, run_time, (after, upto), &mut |event| {
            if matches_filter(&self.filter, event) && matching.back() != Some(&event.revision) {
                matching.push_back(event.revision);
                // Keep one match more than the page size, to find out whether there is another page.
                if matching.len() > self.size + 1 {
                    matching.pop_front();
                }
            }
        })?;
        let has_more = matching.len() > self.size;
        let page: Vec<_> = matching.into_iter().rev().take(self.size).collect();
        let entries = page
            .iter()
            .map(|revision| entry(registry, history, *revision, true));
        let entries: Vec<_> = entries.collect::<Result<_, _>>()?;
        Ok(EntryPage {
            entries: entries.into_iter().flatten().collect(),
            before: page.last().copied().filter(|_| has_more),
        })
    }
}

fn matches_filter(filter: &RecordFilter, event: &Event) -> bool {
    match &event.body {
        EventBody::Crud { schema, id, .. } => filter.has(schema, Uuid::from_slice(id).unwrap_or_default()),
        EventBody::Broadcast { .. } => false,
    }
}

/// Builds the history entry for `revision`. Returns `None` if the revision changed no entities, or if it changed only
/// runtime data (tokens, sessions) and `run_time` is false.
pub(crate) fn entry(
    registry: &Registry,
    history: History<'_>,
    revision: Revision,
    run_time: bool,
) -> Result<Option<Entry>, ApiError> {
    let events = history.events_of(revision)?;
    let note = match events.checked_sub(1) {
        None => return Ok(None),
        Some(last) => history
            .event(revision, last)?
            .and_then(|last| ChangeNote::read(&last.body)),
    };
    let first = history.from(revision, 0, NAMED_MAX)?;
    let first: Vec<_> = first.iter().filter(|event| event.revision == revision).collect();
    let records: Vec<_> = first.iter().filter_map(|event| named(registry, event)).collect();
    if records.is_empty() || (!run_time && !is_configuration(registry, history, revision, events)?) {
        return Ok(None);
    }
    let has_more = first.last().is_some_and(|last| last.ordinal + 1 < events);
    let others = first.len() - records.len() + usize::from(has_more && note.is_some());
    Ok(Some(Entry {
        head: revision_head(revision, note),
        changes: (events as usize - others) as u64,
        records,
    }))
}

/// Returns whether a revision changed configuration, as opposed to only tokens and sessions.
fn is_configuration(
    registry: &Registry,
    history: History<'_>,
    revision: Revision,
    events: u32,
) -> Result<bool, ApiError> {
    let is_configured = |event: &Event| match &event.body {
        EventBody::Crud { schema, .. } => registry
            .entity(schema)
            .is_none_or(|entity| !entity.is_made_at_run_time()),
        EventBody::Broadcast { .. } => false,
    };
    for ordinal in (0..events).step_by(EVENTS_PER_READ) {
        let page = history.from(revision, ordinal, EVENTS_PER_READ)?;
        if page
            .iter()
            .any(|event| event.revision == revision && is_configured(event))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn named(registry: &Registry, event: &Event) -> Option<EntryRecord> {
    let EventBody::Crud {
        schema,
        operation,
        id,
        entity,
        old_entity,
    } = &event.body
    else {
        return None;
    };
    let record = entity.as_ref().or(old_entity.as_ref());
    let record = record
        .and_then(|bytes| decode(schema, bytes).ok())
        .unwrap_or_default();
    let name = match registry.entity(schema) {
        Some(entity) => shown_name(registry, entity, &record),
        None if schema == PLUGIN_CODE => record.get("name").and_then(Value::as_str).map(str::to_owned),
        None => None,
    };
    Some(EntryRecord {
        operation: match operation {
            troop_store::Operation::Create => Operation::Create,
            troop_store::Operation::Update => Operation::Update,
            troop_store::Operation::Delete => Operation::Delete,
        },
        entity: schema.clone(),
        id: Uuid::from_slice(id).ok().map(|id| id.to_string()),
        name,
        parents: registry
            .entity(schema)
            .map_or_else(Vec::new, |entity| parents(entity, &record)),
    })
}

fn parents(entity: &Entity, record: &Record) -> Vec<ParentRecord> {
    let parents = entity.foreigns().filter(is_parent).filter_map(|foreign| {
        Some(ParentRecord {
            entity: foreign.reference.to_owned(),
            id: record.get(foreign.field)?["id"].as_str()?.to_owned(),
        })
    });
    parents.collect()
}
