//! The routes, services and consumers that this node has read for scripts and log entries. It forgets a record
//! when it changes, before the change counts as served.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use troop_schema::Record;
use uuid::Uuid;

/// Records as they are stored. Ten thousand routes have some megabytes. If there is more, it begins anew.
const MAX_BYTES: usize = 16 << 20;

/// The entities of requests.
pub(super) const KINDS: [&str; 3] = ["routes", "services", "consumers"];

type Key = (&'static str, Uuid);

#[derive(Default)]
pub(crate) struct Entities(Mutex<Known>);

#[derive(Default)]
struct Known {
    records: HashMap<Key, Arc<Record>>,
    bytes: usize,
    /// Counts changes. What was read before one is not kept after it.
    changes: u64,
}

impl Entities {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// To be asked before a record is read that will be kept.
    pub fn changes(&self) -> u64 {
        self.known().changes
    }

    /// The record if it was read before.
    pub fn get(&self, kind: &'static str, id: Uuid) -> Option<Arc<Record>> {
        self.known().records.get(&(kind, id)).cloned()
    }

    /// A record has changed.
    pub fn forget(&self, kind: &str, id: &[u8]) {
        let kind = KINDS.into_iter().find(|own| *own == kind);
        if let (Some(kind), Ok(id)) = (kind, Uuid::from_slice(id)) {
            let mut known = self.known();
            known.changes += 1;
            known.records.remove(&(kind, id));
        }
    }

    pub fn forget_all(&self) {
        let mut known = self.known();
        *known = Known {
            changes: known.changes + 1,
            ..Known::default()
        };
    }

    pub fn keep(&self, key: Key, record: &Arc<Record>, bytes: usize, changes: u64) {
        let mut known = self.known();
        if known.changes != changes {
            return;
        }
        if known.bytes + bytes > MAX_BYTES {
            (known.records, known.bytes) = (HashMap::new(), 0);
        }
        known.bytes += bytes;
        known.records.insert(key, Arc::clone(record));
    }
}
