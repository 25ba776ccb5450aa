//! Cache invalidation after an unsafe request (RFC 9111 §4.4). The responses for one URL have different keys for each
//! caller, method and route, so they share an invalidation flag instead of being searched for. A URL is tracked only
//! while a cached response or a running request refers to its flag.

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

/// The number of separately locked shards, which keeps contention between workers low. Cache hits take none of these
/// locks.
const SHARDS: usize = 32;

/// Maps the hash of a URL to its invalidation flag.
type Shard = HashMap<u64, Weak<AtomicBool>>;

/// A shared flag that stays current until the resource is next written or purged.
#[derive(Clone, Debug, Default)]
pub(super) struct Version {
    is_outdated: Arc<AtomicBool>,
}

#[derive(Default)]
pub(super) struct Versions {
    shards: [Mutex<Shard>; SHARDS],
    hasher: RandomState,
}

impl Version {
    pub fn is_current(&self) -> bool {
        !self.is_outdated.load(Relaxed)
    }
}

impl Versions {
    pub fn current(&self, url: &[u8]) -> Version {
        let (id, mut shard) = self.shard(url);
        if let Some(is_outdated) = shard.get(&id).and_then(Weak::upgrade) {
            return Version { is_outdated };
        }
        if shard.len() == shard.capacity() {
            shard.retain(|_, flag| flag.strong_count() > 0);
            // Reserve as much space again, so that the cost of the next sweep is amortized over that many insertions.
            let used = shard.len();
            shard.reserve(used);
        }
        let version = Version::default();
        shard.insert(id, Arc::downgrade(&version.is_outdated));
        version
    }

    pub fn invalidate(&self, url: &[u8]) {
        let (id, mut shard) = self.shard(url);
        if let Some(is_outdated) = shard.remove(&id).and_then(|flag| flag.upgrade()) {
            is_outdated.store(true, Relaxed);
        }
    }

    pub fn invalidate_all(&self) {
        for shard in &self.shards {
            let flags = std::mem::take(&mut *shard.lock().unwrap_or_else(PoisonError::into_inner));
            for is_outdated in flags.values().filter_map(Weak::upgrade) {
                is_outdated.store(true, Relaxed);
            }
        }
    }

    fn shard(&self, url: &[u8]) -> (u64, MutexGuard<'_, Shard>) {
        let id = self.hasher.hash_one(url);
        let shard = self.shards[id as usize % SHARDS].lock();
        (id, shard.unwrap_or_else(PoisonError::into_inner))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_urls_in_use_are_remembered() {
        let versions = Versions::default();
        let used = versions.current(b"/");
        for number in 0..10_000_u32 {
            versions.current(&number.to_be_bytes());
        }
        assert!(versions.shard(b"/").1.len() < 20);
        versions.invalidate(b"/");
        assert!(!used.is_current() && versions.current(b"/").is_current());
    }
}
