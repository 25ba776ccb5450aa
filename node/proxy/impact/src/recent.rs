//! One node's sample of the requests of the last ten minutes, kept in 30-second slots. A full slot is downsampled, so
//! memory use does not depend on traffic. Workers add to the sample between requests, and never block on its lock.

use crate::sample::{SampledRequest, Weighted, merged, thin};
use std::{
    collections::{HashMap, VecDeque},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use troop_stdx::memory::{self, Part};

pub(crate) const WINDOW: Duration = Duration::from_secs(600);
const SLOT: Duration = Duration::from_secs(30);
const SLOTS: usize = (WINDOW.as_secs() / SLOT.as_secs()) as usize;
const ENTRY_BYTES: usize = Part::RequestSample.entry_bytes();

#[derive(Debug)]
pub struct RecentRequests {
    started: Instant,
    is_restarted: AtomicBool,
    /// The time slots of the sample, oldest first.
    slots: Mutex<VecDeque<Slot>>,
    slot_entries_max: AtomicUsize,
}

#[derive(Debug)]
struct Slot {
    began: Instant,
    weights: HashMap<Arc<SampledRequest>, u64>,
}

impl RecentRequests {
    pub fn new(now: Instant) -> Self {
        RecentRequests {
            started: now,
            is_restarted: AtomicBool::new(false),
            slots: Mutex::default(),
            slot_entries_max: AtomicUsize::new(memory::max_entries(Part::RequestSample) / SLOTS),
        }
    }

    /// Creates a sample that shrinks when the node is short of memory.
    pub fn in_budget(now: Instant) -> Arc<Self> {
        let recent = Arc::new(RecentRequests::new(now));
        memory::track_resizable(Part::RequestSample, &recent, Self::held_bytes, Self::resize);
        recent
    }

    /// Moves `entries` into the sample and drops expired slots. Does nothing if another thread holds the lock.
    pub(crate) fn try_add(&self, entries: &mut Vec<Weighted>, now: Instant) {
        let Ok(mut slots) = self.slots.try_lock() else {
            return;
        };
        slots.retain(|slot| now.duration_since(slot.began) < WINDOW);
        let is_over = |slot: &Slot| now.duration_since(slot.began) >= SLOT;
        if !entries.is_empty() && slots.back().is_none_or(is_over) {
            slots.push_back(Slot {
                began: now,
                weights: HashMap::new(),
            });
        }
        let Some(slot) = slots.back_mut() else {
            return;
        };
        for (request, weight) in entries.drain(..) {
            *slot.weights.entry(request).or_default() += weight;
        }
        slot.fit(self.slot_entries_max.load(Relaxed));
    }

    fn held_bytes(&self) -> usize {
        self.slots().iter().map(|slot| slot.weights.len()).sum::<usize>() * ENTRY_BYTES
    }

    fn resize(&self, max_bytes: usize) {
        let entries_max = max_bytes / ENTRY_BYTES / SLOTS;
        self.slot_entries_max.store(entries_max, Relaxed);
        self.slots().iter_mut().for_each(|slot| slot.fit(entries_max));
    }

    fn slots(&self) -> MutexGuard<'_, VecDeque<Slot>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn entries(&self, now: Instant) -> Vec<Weighted> {
        self.within(WINDOW, now)
    }

    /// The entries of the slots that began less than `age` ago.
    pub fn within(&self, age: Duration, now: Instant) -> Vec<Weighted> {
        let slots = self.slots();
        let recent = slots.iter().filter(|slot| now.duration_since(slot.began) < age);
        let all: Vec<Weighted> = recent
            .flat_map(|slot| &slot.weights)
            .map(|(request, weight)| (Arc::clone(request), *weight))
            .collect();
        drop(slots);
        merged(all)
    }

    /// Records that the node may have served requests before this sample began.
    pub fn mark_as_restarted(&self) {
        self.is_restarted.store(true, Relaxed);
    }

    pub(crate) fn is_restarted(&self) -> bool {
        self.is_restarted.load(Relaxed)
    }

    /// For how long requests have been sampled.
    pub(crate) fn age(&self, now: Instant) -> Duration {
        now.duration_since(self.started)
    }
}

impl Slot {
    fn fit(&mut self, entries_max: usize) {
        if self.weights.len() > entries_max {
            let mut all = self.weights.drain().collect();
            // Downsample to below the limit, so that this is rarely needed.
            thin(&mut all, entries_max * 3 / 4);
            self.weights.extend(all);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::{request_to, weight_of};

    #[test]
    fn the_sample_is_bounded_and_ends_after_ten_minutes() {
        let start = Instant::now();
        let recent = RecentRequests::new(start);
        let at = |seconds| start + Duration::from_secs(seconds);
        for second in 0..600 {
            let entry = |n| {
                (
                    Arc::new(request_to(&format!("/{}/{second}/{n}", second / 300))),
                    1,
                )
            };
            recent.try_add(&mut (0..40).map(entry).collect(), at(second));
        }
        let all = recent.entries(at(599));
        assert!(all.len() <= 10_000, "{}", all.len());
        assert_eq!(weight_of(&all, "/"), 24_000);
        let later = recent.entries(at(899));
        assert_eq!((weight_of(&later, "/0/"), weight_of(&later, "/1/")), (0, 12_000));
        recent.resize(1_000 * ENTRY_BYTES);
        assert!(recent.held_bytes() <= 1_000 * ENTRY_BYTES);
        assert_eq!(weight_of(&recent.entries(at(599)), "/"), 24_000);
        recent.try_add(&mut Vec::new(), at(1_200));
        assert!(recent.slots.lock().unwrap().is_empty());
    }
}
