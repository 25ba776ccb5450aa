//! A bounded cache for values that are derived from secrets, such as the claims of a token. Keys are salted hashes, so
//! the secrets are not stored. The cache is set-associative: a new entry replaces the entry of its set that expires
//! first. Every request with a token reads it, so it does not use `quick_cache`, whose reads take a lock.
//!
//! A node has one table for each purpose. The plugin instances that share it have salts of their own, so none of them finds the
//! entries of another.

use arc_swap::ArcSwapOption;
use aws_lc_rs::digest::{Context, SHA256};
use std::sync::{Arc, OnceLock};
use troop_stdx::{
    clock::Deadline,
    memory::{self, Part},
};

/// The number of entries in a set. Each key maps to exactly one set.
const GROUP: usize = 4;
/// The most entries of a table, however much memory the node has. Its empty slots take 2 MiB, and each scrape of the metrics
/// counts them.
const ENTRIES_MAX: usize = 1 << 18;

/// The salted hash of a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SecretHash([u8; 32]);

/// The entries of one purpose on a node. It is meant for a `static`, and takes no memory before its first entry.
pub struct SecretTable<T> {
    size: Size,
    slots: OnceLock<Arc<Slots<T>>>,
}

#[derive(Clone, Copy)]
enum Size {
    Entries(usize),
    InBudget(Part),
}

struct Slots<T> {
    entries: Box<[ArcSwapOption<Entry<T>>]>,
    entry_bytes: usize,
}

/// One user's view of a [`SecretTable`].
pub struct SecretCache<T: 'static> {
    salt: [u8; 32],
    table: &'static SecretTable<T>,
}

pub struct Entry<T> {
    key: SecretHash,
    ends: Deadline,
    pub value: T,
}

impl<T: Send + Sync + 'static> SecretTable<T> {
    /// Declares a table with room for `max` entries, rounded down to a power of two.
    pub const fn new(max: usize) -> Self {
        SecretTable {
            size: Size::Entries(max),
            slots: OnceLock::new(),
        }
    }

    /// Declares a table whose size follows the node's memory budget.
    pub const fn in_budget(part: Part) -> Self {
        SecretTable {
            size: Size::InBudget(part),
            slots: OnceLock::new(),
        }
    }

    /// Returns a cache that starts empty.
    pub fn cache(&'static self) -> SecretCache<T> {
        SecretCache {
            salt: rand::random(),
            table: self,
        }
    }

    fn slots(&self) -> &Slots<T> {
        self.slots.get_or_init(|| match self.size {
            Size::Entries(max) => Slots::new(max, 1),
            Size::InBudget(part) => {
                let slots = Slots::new(memory::usual_bytes(part) / part.entry_bytes(), part.entry_bytes());
                memory::track_resizable(part, &slots, Slots::held_bytes, Slots::evict_beyond);
                slots
            }
        })
    }
}

impl<T: Send + Sync + 'static> SecretCache<T> {
    /// Computes the cache key for `parts`. `kind` is a namespace, so that equal texts with different meanings get
    /// different keys.
    pub fn hash(&self, kind: &str, parts: &[&str]) -> SecretHash {
        self.hash_bytes(kind, parts.iter().map(|part| part.as_bytes()))
    }

    pub fn hash_bytes<'p>(&self, kind: &'p str, parts: impl IntoIterator<Item = &'p [u8]>) -> SecretHash {
        let mut context = Context::new(&SHA256);
        context.update(&self.salt);
        for part in std::iter::once(kind.as_bytes()).chain(parts) {
            context.update(&(part.len() as u64).to_be_bytes());
            context.update(part);
        }
        let mut hash = [0; 32];
        hash.copy_from_slice(context.finish().as_ref());
        SecretHash(hash)
    }

    pub fn get(&self, key: SecretHash) -> Option<Arc<Entry<T>>> {
        let found = self.table.slots.get()?.group(key).iter().find_map(|entry| {
            let entry = entry.load();
            entry.as_ref().filter(|entry| entry.key == key).cloned()
        });
        found.filter(|entry| !entry.ends.has_passed())
    }

    /// `ends_s` is when the entry expires, in seconds since 1970.
    pub fn put(&self, key: SecretHash, value: T, ends_s: u64) {
        let ends = Deadline::at_s(ends_s);
        if ends.has_passed() {
            return;
        }
        let group = self.table.slots().group(key);
        // Expired entries are freed here, so that a large table holds little more than what is in use.
        let has_expired = |entry: &&ArcSwapOption<Entry<T>>| {
            entry.load().as_ref().is_some_and(|entry| entry.ends.has_passed())
        };
        group
            .iter()
            .filter(has_expired)
            .for_each(|entry| entry.store(None));
        let rank = |entry: &&ArcSwapOption<Entry<T>>| match &*entry.load() {
            Some(entry) if entry.key != key => Some(entry.ends),
            _ => None,
        };
        // An existing entry with the same key is replaced, so that it cannot shadow the new entry.
        let same = group.iter().find(|entry| {
            let entry = entry.load();
            entry.as_ref().is_some_and(|entry| entry.key == key)
        });
        if let Some(place) = same.or_else(|| group.iter().min_by_key(rank)) {
            place.store(Some(Arc::new(Entry { key, ends, value })));
        }
    }
}

impl<T> Slots<T> {
    fn new(max: usize, entry_bytes: usize) -> Arc<Self> {
        let groups = (max.min(ENTRIES_MAX) / GROUP).max(1).ilog2();
        Arc::new(Slots {
            entries: (0..GROUP << groups).map(|_| ArcSwapOption::empty()).collect(),
            entry_bytes,
        })
    }

    fn group(&self, key: SecretHash) -> &[ArcSwapOption<Entry<T>>] {
        let groups = self.entries.len() / GROUP;
        let number = u32::from_be_bytes([key.0[0], key.0[1], key.0[2], key.0[3]]) as usize;
        let start = number % groups * GROUP;
        &self.entries[start..start + GROUP]
    }

    fn used(&self) -> impl Iterator<Item = &ArcSwapOption<Entry<T>>> {
        self.entries.iter().filter(|entry| entry.load().is_some())
    }

    fn held_bytes(&self) -> usize {
        self.used().count() * self.entry_bytes
    }

    fn evict_beyond(&self, max_bytes: usize) {
        let excess = self.used().skip(max_bytes / self.entry_bytes);
        excess.for_each(|entry| entry.store(None));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use troop_stdx::clock::now_s;

    #[test]
    fn an_entry_is_found_by_its_secret_until_it_ends() {
        static TABLE: SecretTable<u32> = SecretTable::new(64);
        let cache = TABLE.cache();
        let (key, other) = (cache.hash("token", &["a", "b"]), cache.hash("token", &["ab", ""]));
        cache.put(key, 1, now_s() + 60);
        assert_eq!(cache.get(key).map(|entry| entry.value), Some(1));
        assert!(cache.get(other).is_none());
        assert!(cache.get(cache.hash("user", &["a", "b"])).is_none());
        cache.put(key, 2, now_s() + 60);
        assert_eq!(cache.get(key).map(|entry| entry.value), Some(2));
        cache.put(other, 3, now_s());
        assert!(cache.get(other).is_none());
    }

    #[test]
    fn a_table_is_created_by_its_first_entry_and_its_users_see_only_their_own() {
        static TABLE: SecretTable<u32> = SecretTable::new(64);
        let (ours, theirs) = (TABLE.cache(), TABLE.cache());
        assert!(ours.get(ours.hash("token", &["a"])).is_none() && TABLE.slots.get().is_none());
        ours.put(ours.hash("token", &["a"]), 1, now_s() + 60);
        assert!(ours.get(ours.hash("token", &["a"])).is_some());
        assert!(theirs.get(theirs.hash("token", &["a"])).is_none());
    }

    #[test]
    fn a_cache_in_the_budget_evicts_what_exceeds_its_size() {
        static TABLE: SecretTable<u32> = SecretTable::in_budget(Part::OpenidResults);
        let cache = TABLE.cache();
        for number in 0..100 {
            cache.put(cache.hash("token", &[&number.to_string()]), number, now_s() + 60);
        }
        let (share, max_bytes) = (TABLE.slots(), 10 * Part::OpenidResults.entry_bytes());
        assert!(share.held_bytes() > max_bytes);
        share.evict_beyond(max_bytes);
        assert_eq!(share.held_bytes(), max_bytes);
    }

    #[test]
    fn the_number_of_entries_is_limited() {
        static TABLE: SecretTable<u32> = SecretTable::new(64);
        let cache = TABLE.cache();
        for number in 0..10_000 {
            cache.put(cache.hash("token", &[&number.to_string()]), number, now_s() + 60);
        }
        let used = TABLE.slots().used().count();
        assert!(used <= 64, "{used}");
        assert!(cache.get(cache.hash("token", &["9999"])).is_some());
    }
}
