//! Stores equal values once. Most entities differ only in their names and addresses, so they share their other settings.
//!
//! A pool does not keep its values alive, and dropping a value takes no lock.

use rustc_hash::{FxBuildHasher, FxHashMap};
use std::{
    hash::{BuildHasher, Hash},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

/// Values by the hash of their content. Of two different values with the same hash, only the newer one is found.
pub struct Pool<T>(Mutex<FxHashMap<u64, Weak<T>>>);

impl<T> Pool<T> {
    pub const fn new() -> Self {
        Pool(Mutex::new(FxHashMap::with_hasher(FxBuildHasher)))
    }

    /// Returns the pooled value that equals `value`, and adds `value` if there is none.
    pub fn share(&self, value: T) -> Arc<T>
    where
        T: Hash + PartialEq,
    {
        let hash = FxBuildHasher.hash_one(&value);
        self.with_hash(hash)
            .filter(|known| **known == value)
            .unwrap_or_else(|| self.add_with_hash(hash, value))
    }

    /// Returns the value that was added with `key`. `has_key` tells it from a value whose key merely has the same hash.
    pub fn find(&self, key: impl Hash, has_key: impl FnOnce(&T) -> bool) -> Option<Arc<T>> {
        self.with_hash(FxBuildHasher.hash_one(key))
            .filter(|known| has_key(known))
    }

    pub fn add(&self, key: impl Hash, value: T) -> Arc<T> {
        self.add_with_hash(FxBuildHasher.hash_one(key), value)
    }

    fn with_hash(&self, hash: u64) -> Option<Arc<T>> {
        self.values().get(&hash)?.upgrade()
    }

    fn add_with_hash(&self, hash: u64, value: T) -> Arc<T> {
        let value = Arc::new(value);
        let mut values = self.values();
        // Dropped values are removed only when the table is full. It then gets room for as many again, so that adding takes
        // constant time on average.
        if values.len() == values.capacity() {
            values.retain(|_, value| value.strong_count() > 0);
            let alive = values.len();
            values.reserve(alive);
        }
        values.insert(hash, Arc::downgrade(&value));
        value
    }

    fn values(&self) -> MutexGuard<'_, FxHashMap<u64, Weak<T>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Default for Pool<T> {
    fn default() -> Self {
        Pool::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_values_are_shared() {
        let pool = Pool::new();
        let (first, other) = (pool.share("a"), pool.share("b"));
        assert!(Arc::ptr_eq(&first, &pool.share("a")));
        assert_eq!((*first, *other), ("a", "b"));
        assert!(pool.find("a", |value| *value == "c").is_none());
    }

    #[test]
    fn dropped_values_do_not_accumulate() {
        let pool = Pool::new();
        let kept = Vec::from_iter((0..100).map(|number| pool.share(number)));
        (100..100_000).for_each(|number| drop(pool.share(number)));
        assert!(pool.values().capacity() < 1_000);
        assert!(kept.iter().all(|value| Arc::ptr_eq(value, &pool.share(**value))));
    }
}
