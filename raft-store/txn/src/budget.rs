//! An estimate of the memory that stored entities take once a node has compiled them, shared by the writers and the
//! proxy. The budget is local to a node: it decides what the node proposes and loads, but never what it applies.

use crate::{
    event::{Event, EventBody},
    revision::Revision,
};
use std::sync::{Mutex, PoisonError, atomic::AtomicU64};
use tokio::sync::watch;

/// A function that estimates the memory for one stored entity, given its type name and its encoded value.
pub type Estimate = Box<dyn Fn(&str, &[u8]) -> u64 + Send + Sync>;

pub struct ConfigBudget {
    /// The total memory of the smallest known node.
    pub memory_bytes: AtomicU64,
    /// The memory that is reserved for changes that this node is currently proposing.
    pub reserved_bytes: AtomicU64,
    /// The last revision that the proxy has seen but not loaded. It is published so that clients do not wait for it to
    /// be served.
    pub skipped: watch::Sender<Option<Revision>>,
    pub(crate) entities: &'static [&'static str],
    estimate: Estimate,
    /// The latest revision for which the total has been computed, and that total.
    pub(crate) known: Mutex<Option<(Revision, u64)>>,
}

impl ConfigBudget {
    /// Creates a budget that counts the entity types in `entities`. Other types are assumed to take no memory.
    pub fn new(memory_bytes: u64, entities: &'static [&'static str], estimate: Estimate) -> Self {
        ConfigBudget {
            memory_bytes: AtomicU64::new(memory_bytes),
            reserved_bytes: AtomicU64::new(0),
            skipped: watch::Sender::new(None),
            entities,
            estimate,
            known: Mutex::new(None),
        }
    }

    pub fn counts(&self, entity: &str) -> bool {
        self.entities.contains(&entity)
    }

    pub fn bytes_of(&self, entity: &str, record: Option<&[u8]>) -> u64 {
        let record = record.filter(|_| self.counts(entity));
        record.map_or(0, |record| (self.estimate)(entity, record))
    }

    pub fn total_after(&self, mut total: u64, events: &[Event]) -> u64 {
        for event in events {
            if let EventBody::Crud {
                schema,
                entity,
                old_entity,
                ..
            } = &event.body
            {
                total += self.bytes_of(schema, entity.as_deref());
                total = total.saturating_sub(self.bytes_of(schema, old_entity.as_deref()));
            }
        }
        total
    }

    /// Returns the estimate for the latest revision whose total has been computed.
    pub fn known_bytes(&self) -> u64 {
        let known = *self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.map_or(0, |(_, total)| total)
    }

    pub fn remember(&self, revision: Revision, total: u64) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        *known = Option::max(*known, Some((revision, total)));
    }
}
