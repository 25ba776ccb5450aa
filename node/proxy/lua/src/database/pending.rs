//! Lets scripts read a change that is being rolled out, while their node serves that change to all requests. Writes by
//! scripts are never based on the pending change.

use super::{Database, Pending, ReadOver, cache_keys, caches::forget_cached};
use troop_catalog::decode;
use troop_store::{Key, ReadView, read};

impl Database {
    /// Sets the pending change that scripts see, or clears it if `change` is `None`. The keys are those of the records
    /// that the change writes.
    pub fn set_pending(&self, change: Option<(Vec<Key>, ReadOver)>) {
        let pending = change.map(|(records, read_over)| Pending {
            cached: self.cache_keys_of(&records, &read_over),
            read_over,
        });
        let before = self.pending.send_replace(pending.clone());
        self.entities.forget_all();
        for pending in before.into_iter().chain(pending) {
            match pending.cached {
                Some(keys) => keys.iter().for_each(|key| forget_cached(Some(key.as_str()))),
                None => forget_cached(None),
            }
        }
    }

    /// Returns the cache keys of the records, both before and after the pending change. Returns `None` if the store
    /// cannot be read.
    fn cache_keys_of(&self, records: &[Key], read_over: &ReadOver) -> Option<Vec<String>> {
        let (catalog, mut keys, mut is_complete) = (self.records.catalog.load(), Vec::new(), true);
        let mut collect = |view: &dyn ReadView| {
            for key in records {
                let row = view.get(key);
                is_complete &= row.is_ok();
                if let Ok(Some(row)) = row
                    && let Some(entity) = key
                        .as_record()
                        .and_then(|(name, _)| catalog.registry().entity(name))
                    && let Ok(record) = decode(entity.name(), &row.value)
                {
                    keys.extend(cache_keys::of(entity, &record));
                }
            }
        };
        read(&*self.records.store, |view| {
            collect(view);
            read_over(view, &mut collect);
        });
        is_complete.then_some(keys)
    }
}
