//! A cache of the routes, services and consumers that this node has read for scripts and log entries. A changed record
//! is evicted before the node reports that it serves the change. Each worker has a thread-local map of the records that
//! it has used, so that requests take no lock. A full cache is emptied.

use rustc_hash::FxHashMap;
use std::{
    cell::RefCell,
    collections::HashMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
};
use troop_schema::Record;
use troop_stdx::memory::{self, Part, Usage};
use uuid::Uuid;

/// The entity types that a request refers to, and that this cache holds.
pub(super) const KINDS: [&str; 3] = ["routes", "services", "consumers"];

type Key = (&'static str, Uuid);

/// A cached lookup result, `None` if the store has no such record. That happens when a client's token carries an id
/// that belongs to no consumer.
type Found = Option<Arc<Record>>;

/// The memory overhead of a cache entry, not counting its record.
const ENTRY_BYTES: usize = 64;

pub(crate) struct Entities {
    known: Mutex<CachedRecords>,
    /// A number that changes whenever a record is evicted. A record that was read under an earlier generation is not
    /// cached.
    generation: AtomicU64,
    usage: Usage,
}

#[derive(Default)]
struct CachedRecords {
    records: HashMap<Key, Found>,
    bytes: usize,
}

thread_local! {
    /// This worker's subset of the cached records, with the generation for which it is valid.
    static USED: RefCell<(u64, FxHashMap<Key, Found>)> = RefCell::default();
}

/// Returns a generation number that is unique in the process, even if the process runs several nodes.
fn new_generation() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, SeqCst) + 1
}

impl Default for Entities {
    fn default() -> Self {
        Entities {
            known: Mutex::default(),
            generation: AtomicU64::new(new_generation()),
            usage: Usage::new(Part::LuaEntities),
        }
    }
}

impl Entities {
    fn known(&self) -> MutexGuard<'_, CachedRecords> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the current generation. Call this before reading a record from the store, and pass the result to `keep`.
    pub fn generation(&self) -> u64 {
        self.generation.load(SeqCst)
    }

    /// Returns the cached lookup result, or `None` on a cache miss.
    pub fn get(&self, kind: &'static str, id: Uuid) -> Option<Found> {
        let now = self.generation();
        USED.with_borrow_mut(|(generation, used)| {
            if std::mem::replace(generation, now) != now {
                used.clear();
            }
            if let Some(found) = used.get(&(kind, id)) {
                return Some(found.clone());
            }
            let found = self.known().records.get(&(kind, id))?.clone();
            used.insert((kind, id), found.clone());
            Some(found)
        })
    }

    /// Evicts a record that has changed.
    pub fn forget(&self, kind: &str, id: &[u8]) {
        let kind = KINDS.into_iter().find(|cached_kind| *cached_kind == kind);
        if let (Some(kind), Ok(id)) = (kind, Uuid::from_slice(id)) {
            let mut known = self.known();
            known.records.remove(&(kind, id));
            self.generation.store(new_generation(), SeqCst);
        }
    }

    pub fn forget_all(&self) {
        let mut known = self.known();
        *known = CachedRecords::default();
        self.usage.set(0);
        self.generation.store(new_generation(), SeqCst);
    }

    pub fn keep(&self, key: Key, found: Found, bytes: usize, generation: u64) {
        let mut known = self.known();
        if self.generation() != generation {
            return;
        }
        if known.bytes + bytes > memory::max_bytes(Part::LuaEntities) {
            *known = CachedRecords::default();
            self.generation.store(new_generation(), SeqCst);
        }
        known.bytes += bytes + ENTRY_BYTES;
        known.records.insert(key, found);
        self.usage.set(known.bytes);
    }
}
