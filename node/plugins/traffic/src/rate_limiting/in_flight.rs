//! Counts the requests that each caller has in flight on this node, without a lock. The table has a fixed size, and a slot is
//! free again when its last request ends. If all slots of a caller's row belong to other callers, its request is admitted
//! without being counted. That is the case for about one caller in a million while 100,000 callers have requests in flight.

use std::{
    hash::{BuildHasher, Hash, RandomState},
    sync::{
        Arc, Once, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
};
use troop_plugin_api::shared::{self, Place as _};

/// A slot holds a count in these lower bits, and a part of the hash of the caller's key in the others.
pub(super) const COUNT_MAX: u32 = (1 << 20) - 1;
const COUNT: u64 = COUNT_MAX as u64;
/// The rows take 2 MiB together.
const ROWS: usize = 8_192;
const ROW: usize = 32;

#[derive(Default)]
pub(super) struct InFlight {
    /// The hash is keyed, so that a client cannot choose keys that fill a row.
    hasher: RandomState,
    /// The slots are allocated by the first request, so that validating a configuration allocates none.
    slots: OnceLock<Box<[AtomicU64]>>,
}

/// One request in flight. Dropping it ends the request.
pub(super) struct Place {
    table: Arc<InFlight>,
    slot: usize,
    is_held: AtomicBool,
}

impl InFlight {
    /// Counts a request, or returns `None` if the key already has `limit` requests in flight.
    pub fn take(self: &Arc<Self>, key: impl Hash, limit: u64) -> Option<Place> {
        let hash = self.hasher.hash_one(key);
        let (tag, start) = (hash & !COUNT, hash as usize % ROWS * ROW);
        let row = &self.slots()[start..start + ROW];
        let count = |word: u64| if word & !COUNT == tag { word & COUNT } else { 0 };
        let place = |at: usize, is_held: bool| Place {
            table: Arc::clone(self),
            slot: start + at,
            is_held: AtomicBool::new(is_held),
        };
        loop {
            let words: [u64; ROW] = std::array::from_fn(|at| row[at].load(SeqCst));
            if words.into_iter().map(count).sum::<u64>() >= limit {
                return None;
            }
            let own = words.iter().position(|word| count(*word) > 0);
            let Some(at) = own.or_else(|| words.iter().position(|word| word & COUNT == 0)) else {
                static WARNING: Once = Once::new();
                WARNING.call_once(|| {
                    tracing::warn!("too many callers have requests in flight; some are not counted")
                });
                return Some(place(0, false));
            };
            let counted = count(words[at]) + 1;
            if row[at]
                .compare_exchange(words[at], tag | counted, SeqCst, SeqCst)
                .is_err()
            {
                continue;
            }
            // Two workers may each have taken a free slot for the same key. At least one of them sees the other here.
            let others = (0..ROW)
                .filter(|other| *other != at)
                .map(|other| count(row[other].load(SeqCst)));
            let taken = place(at, true);
            return (counted + others.sum::<u64>() <= limit).then_some(taken);
        }
    }

    fn slots(&self) -> &[AtomicU64] {
        self.slots
            .get_or_init(|| (0..ROWS * ROW).map(|_| AtomicU64::new(0)).collect())
    }
}

impl shared::Place for Place {
    fn give_back(&self) {
        if self.is_held.swap(false, SeqCst) {
            self.table.slots()[self.slot].fetch_sub(1, SeqCst);
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.give_back();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_caller_gets_exactly_its_limit_and_gets_it_again() {
        let table = Arc::new(InFlight::default());
        for _ in 0..2 {
            let taken = |caller: u32| Vec::from_iter((0..4).filter_map(|_| table.take(caller, 3)));
            let places = Vec::from_iter((0..20_000).map(taken));
            assert!(places.iter().all(|places| places.len() == 3));
            // A place that is given back and then dropped is not given back twice.
            places[0][0].give_back();
        }
        assert!(table.slots().iter().all(|slot| slot.load(SeqCst) & COUNT == 0));
    }

    #[test]
    fn workers_together_never_exceed_the_limit() {
        let (table, held, admitted) = (
            Arc::new(InFlight::default()),
            AtomicU64::new(0),
            AtomicU64::new(0),
        );
        let work = || {
            for place in (0..20_000).filter_map(|_| table.take("caller", 2)) {
                assert!(held.fetch_add(1, SeqCst) < 2);
                admitted.fetch_add(1, SeqCst);
                held.fetch_sub(1, SeqCst);
                drop(place);
            }
        };
        std::thread::scope(|scope| (0..4).for_each(|_| _ = scope.spawn(work)));
        assert!(admitted.into_inner() > 1_000);
        assert!(table.take("caller", 1).is_some());
    }
}
