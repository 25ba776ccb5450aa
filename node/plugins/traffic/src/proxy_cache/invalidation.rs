//! Invalidation after a write (RFC 9111 §4.4). The responses for one URL have a key for each caller, method and route,
//! so they share a flag instead of being searched for. A URL is known only while a response or a request refers to it.

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

/// Parts with a lock each, so that workers seldom meet. Hits take none of them.
const SHARDS: usize = 32;

/// By the hash of the URL.
type Shard = HashMap<u64, Weak<AtomicBool>>;

/// The state of a resource between two writes.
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
            // So that as many insertions pay for the next sweep.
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
