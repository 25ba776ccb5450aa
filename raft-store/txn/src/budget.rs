//! The memory that records take once a node has compiled them, as an estimate that writers and the proxy share. It is
//! local to a node: it decides what the node proposes and loads, never what it applies.

use crate::{
    event::{Event, EventBody},
    revision::Revision,
};
use std::sync::{Mutex, PoisonError, atomic::AtomicU64};
use tokio::sync::watch;

/// Bytes of memory for a record of an entity.
pub type Estimate = Box<dyn Fn(&str, &[u8]) -> u64 + Send + Sync>;

pub struct ConfigBudget {
    /// All the memory of the smallest node that is known.
    pub memory_bytes: AtomicU64,
    /// For changes that this node is proposing.
    pub reserved_bytes: AtomicU64,
    /// The last revision that the proxy has seen and not loaded, so that nobody waits for it.
    pub skipped: watch::Sender<Option<Revision>>,
    pub(crate) entities: &'static [&'static str],
    estimate: Estimate,
    /// The total at the latest revision for which somebody has computed it.
    pub(crate) known: Mutex<Option<(Revision, u64)>>,
}

impl ConfigBudget {
    /// Records of other entities take no memory.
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

    pub fn remember(&self, revision: Revision, total: u64) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        *known = Option::max(*known, Some((revision, total)));
    }
}
