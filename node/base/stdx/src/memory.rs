//! The memory budget of this process: the size of each [`Part`], and what each part holds.
//!
//! A part reports its bytes in one of two ways. With [`track`], it is asked for them, and is resized when memory is
//! short. With a [`Usage`], it reports them itself and follows [`max_bytes`] when it next grows, without any lock.
//! Until [`set_limit`] is called, every part has its full size.

mod pressure;
mod table;

pub use pressure::{Pressure, SHORT_PERCENT};
pub use table::{HALVINGS_MAX, Part, Sizes};

use std::sync::{
    Arc, Mutex, MutexGuard, PoisonError, Weak,
    atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed},
};

static LIMIT_BYTES: AtomicU64 = AtomicU64::new(u64::MAX);
static WORKERS: AtomicUsize = AtomicUsize::new(1);
static HALVINGS: AtomicU32 = AtomicU32::new(0);
static CAN_SHRINK: AtomicBool = AtomicBool::new(false);
static TRACKED: Mutex<Vec<(Part, Arc<dyn Instance>)>> = Mutex::new(Vec::new());
/// The sum of the bytes of all [`Usage`] values of each part.
static USAGE_BYTES: [AtomicUsize; Part::ALL.len()] = [const { AtomicUsize::new(0) }; Part::ALL.len()];
/// The number of [`Usage`] values of each part.
static USAGE_COUNTS: [AtomicUsize; Part::ALL.len()] = [const { AtomicUsize::new(0) }; Part::ALL.len()];

/// Sets the memory limit of the process. Call it before any part is created.
pub fn set_limit(limit_bytes: u64, workers: usize) {
    LIMIT_BYTES.store(limit_bytes, Relaxed);
    WORKERS.store(workers, Relaxed);
}

pub fn sizes() -> Sizes {
    Sizes {
        limit_bytes: LIMIT_BYTES.load(Relaxed),
        workers: WORKERS.load(Relaxed),
        halvings: HALVINGS.load(Relaxed),
    }
}

/// Returns the size that one instance of a part may have now.
pub fn max_bytes(part: Part) -> usize {
    sizes().max_bytes(part)
}

/// Returns the number of entries that one instance of a part may have now.
pub fn max_entries(part: Part) -> usize {
    max_bytes(part) / part.entry_bytes()
}

/// Returns the size of one instance of a part while memory is not short. It is the size for structures that are
/// allocated once and then filled up to [`max_bytes`].
pub fn usual_bytes(part: Part) -> usize {
    Sizes {
        halvings: 0,
        ..sizes()
    }
    .max_bytes(part)
}

/// Counts `instance` as an instance of a part that does not shrink, until the instance is dropped. `held_bytes` is
/// called for each scrape of the metrics, so it must not block for long. This function takes a lock.
pub fn track<T: ?Sized + Send + Sync + 'static>(part: Part, instance: &Arc<T>, held_bytes: fn(&T) -> usize) {
    track_resizable(part, instance, held_bytes, |_, _| {});
}

/// Like [`track`], for a cache or a history. `resize` gets the instance's new size in bytes, and must free what
/// exceeds it. It may block, and may be called again with the same size.
pub fn track_resizable<T: ?Sized + Send + Sync + 'static>(
    part: Part,
    instance: &Arc<T>,
    held_bytes: fn(&T) -> usize,
    resize: fn(&T, usize),
) {
    let instance = Tracked {
        instance: Arc::downgrade(instance),
        held_bytes,
        resize,
    };
    let mut tracked = tracked();
    // Dropped instances are removed only when the list would have to grow, so that adding many takes linear time.
    if tracked.len() == tracked.capacity() {
        tracked.retain(|(_, instance)| instance.exists());
    }
    tracked.push((part, Arc::new(instance)));
}

/// Sets how often caches and histories are halved, resizes them, and calls `release` to return the freed memory to the
/// operating system. This blocks.
pub fn resize(halvings: u32, release: impl FnOnce()) {
    HALVINGS.store(halvings, Relaxed);
    for (part, instance) in instances().iter().filter(|(part, _)| part.shrinks()) {
        instance.resize(max_bytes(*part));
    }
    release();
    CAN_SHRINK.store(halvings < HALVINGS_MAX, Relaxed);
}

/// Returns whether caches and histories would still give memory back. It is false in a process that never calls
/// [`resize`].
pub fn can_shrink() -> bool {
    CAN_SHRINK.load(Relaxed)
}

/// What all instances of a part hold together, and what they may hold now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartReport {
    pub part: Part,
    pub held_bytes: usize,
    /// For a part that has no instance yet, this is the size of its first instance.
    pub max_bytes: usize,
}

pub fn report() -> Vec<PartReport> {
    let instances = instances();
    let of_part = |&part: &Part| {
        let own = instances.iter().filter(|(other, _)| *other == part);
        let held: Vec<usize> = own.filter_map(|(_, instance)| instance.held_bytes()).collect();
        let count = held.len() + USAGE_COUNTS[part as usize].load(Relaxed);
        PartReport {
            part,
            held_bytes: held.iter().sum::<usize>() + USAGE_BYTES[part as usize].load(Relaxed),
            max_bytes: max_bytes(part).saturating_mul(count.max(1)),
        }
    };
    Part::ALL.iter().map(of_part).collect()
}

/// The bytes that one instance of a part holds. They count in the [`report`] until this value is dropped.
#[derive(Debug)]
pub struct Usage {
    part: Part,
    bytes: AtomicUsize,
}

impl Usage {
    pub fn new(part: Part) -> Self {
        USAGE_COUNTS[part as usize].fetch_add(1, Relaxed);
        let bytes = AtomicUsize::new(0);
        Usage { part, bytes }
    }

    pub fn set(&self, bytes: usize) {
        let before = self.bytes.swap(bytes, Relaxed);
        if bytes != before {
            USAGE_BYTES[self.part as usize].fetch_add(bytes.wrapping_sub(before), Relaxed);
        }
    }
}

impl Drop for Usage {
    fn drop(&mut self) {
        self.set(0);
        USAGE_COUNTS[self.part as usize].fetch_sub(1, Relaxed);
    }
}

trait Instance: Send + Sync {
    fn exists(&self) -> bool;
    fn held_bytes(&self) -> Option<usize>;
    fn resize(&self, max_bytes: usize);
}

struct Tracked<T: ?Sized> {
    instance: Weak<T>,
    held_bytes: fn(&T) -> usize,
    resize: fn(&T, usize),
}

impl<T: ?Sized + Send + Sync> Instance for Tracked<T> {
    fn exists(&self) -> bool {
        self.instance.strong_count() > 0
    }

    fn held_bytes(&self) -> Option<usize> {
        self.instance
            .upgrade()
            .map(|instance| (self.held_bytes)(&instance))
    }

    fn resize(&self, max_bytes: usize) {
        if let Some(instance) = self.instance.upgrade() {
            (self.resize)(&instance, max_bytes);
        }
    }
}

/// Returns a copy of the list, so that no instance is called while the list is locked.
fn instances() -> Vec<(Part, Arc<dyn Instance>)> {
    let mut tracked = tracked();
    tracked.retain(|(_, instance)| instance.exists());
    tracked.clone()
}

fn tracked() -> MutexGuard<'static, Vec<(Part, Arc<dyn Instance>)>> {
    TRACKED.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held_and_max(part: Part) -> (usize, usize) {
        let report = report()[part as usize];
        (report.held_bytes, report.max_bytes)
    }

    #[test]
    fn a_tracked_cache_is_reported_and_has_shrunk_before_the_process_gives_up_on_shrinking() {
        let (part, full) = (Part::Responses, Part::Responses.full_bytes());
        let cache = Arc::new(AtomicUsize::new(full));
        let shrink = |cache: &AtomicUsize, max_bytes| _ = cache.fetch_min(max_bytes, Relaxed);
        track_resizable(part, &cache, |cache| cache.load(Relaxed), shrink);
        resize(1, || {});
        assert_eq!(held_and_max(part), (full / 2, full / 2));
        resize(HALVINGS_MAX, || {
            assert!(can_shrink() && cache.load(Relaxed) == full / 8)
        });
        assert!(!can_shrink());
        resize(0, || {});
        assert_eq!(held_and_max(part), (full / 8, full));
        drop(cache);
        assert_eq!(held_and_max(part), (0, full));
    }

    #[test]
    fn the_usage_of_all_instances_is_added_up_until_they_are_dropped() {
        let (part, full) = (Part::RedisIncrements, Part::RedisIncrements.full_bytes());
        let (first, second) = (Usage::new(part), Usage::new(part));
        first.set(500);
        first.set(300);
        second.set(20);
        assert_eq!(held_and_max(part), (320, 2 * full));
        drop(first);
        assert_eq!(held_and_max(part), (20, full));
    }
}
