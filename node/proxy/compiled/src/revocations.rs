//! Finds the parts of changes that take access away: revoked credentials and consumers, and new blocks. They are safe to
//! enforce before the rest of their change is served.

use crate::{
    blocks::BlockRecord,
    deletions::{is_credential, names},
    records::CONFIG_ENTITIES,
};
use std::collections::{BTreeMap, HashSet};
use troop_schema::{CALLER_BLOCKS, Record, Registry, ttl::EXPIRES_AT};
use troop_store::{Event, EventBody, Key, Revision};
use uuid::Uuid;

/// The changes that were committed after a large change set and are not served yet.
#[derive(Default)]
pub(crate) struct Backlog {
    pub(crate) generation: u64,
    /// The revision up to which the history has been read.
    pub(crate) position: Revision,
    /// The events that the store has applied.
    pub(crate) applied: Vec<Event>,
    /// The predicted events of the entries that the store has not applied.
    pub(crate) waiting: Vec<Event>,
}

impl Backlog {
    pub(crate) fn is_empty(&self) -> bool {
        self.applied.is_empty() && self.waiting.is_empty()
    }
}

#[derive(Default)]
pub(crate) struct Revocations {
    pub(crate) deleted: HashSet<Uuid>,
    /// The records that were deleted, and the credentials that got another secret or have expired.
    pub(crate) outdated: HashSet<Key>,
    pub(crate) blocks: BTreeMap<Uuid, BlockRecord>,
}

impl Revocations {
    /// Adds the events of whole revisions.
    pub(crate) fn add(&mut self, registry: &Registry, events: &[Event], now_ms: u64) {
        for revision in events.chunk_by(|one, other| one.revision == other.revision) {
            let writes = revision.iter().filter_map(|event| match &event.body {
                EventBody::Crud {
                    schema,
                    id,
                    entity,
                    old_entity,
                    ..
                } if is_about_callers(event) => Some((
                    registry.entity(schema)?,
                    Uuid::from_slice(id).ok()?,
                    old_entity.as_deref(),
                    entity.as_deref(),
                )),
                _ => None,
            });
            let written = writes
                .clone()
                .filter_map(|(entity, _, _, new)| Some(names(entity, new?)));
            let written: HashSet<_> = written.flatten().collect();
            for (entity, id, old, new) in writes {
                let key = Key::record(entity.name(), id.as_bytes());
                match (old, new) {
                    _ if entity.name() == CALLER_BLOCKS => {
                        self.blocks.remove(&id);
                        self.blocks
                            .extend(new.and_then(|json| Some((id, serde_json::from_slice(json).ok()?))));
                    }
                    // A file without ids may replace an entity by an equal one, which revokes nothing.
                    (Some(old), None) if !names(entity, old).iter().any(|name| written.contains(name)) => {
                        self.deleted.insert(id);
                        self.outdated.insert(key);
                    }
                    (Some(old), Some(new))
                        if is_credential(entity) && admitted(old, now_ms) != admitted(new, now_ms) =>
                    {
                        self.outdated.insert(key);
                    }
                    (None, Some(_)) => _ = self.deleted.remove(&id),
                    _ => {}
                }
            }
        }
    }
}

pub(crate) fn is_about_callers(event: &Event) -> bool {
    matches!(&event.body, EventBody::Crud { schema, .. } if schema == CALLER_BLOCKS || !CONFIG_ENTITIES.contains(&schema.as_str()))
}

/// Returns the fields of a credential that decide whom it admits, or `None` if it has expired.
fn admitted(json: &[u8], now_ms: u64) -> Option<Record> {
    let mut record: Record = serde_json::from_slice(json).ok()?;
    let expiry = record.remove(EXPIRES_AT).and_then(|at_ms| at_ms.as_u64());
    record.retain(|field, _| !matches!(field.as_str(), "tags" | "ttl" | "created_at" | "updated_at"));
    expiry.is_none_or(|at_ms| now_ms < at_ms).then_some(record)
}
