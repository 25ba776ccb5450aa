//! Returns freed memory to the system early while the process has more than half of its memory limit, and during a
//! [`LargeChange`].
//!
//! jemalloc keeps freed pages for ten seconds in the arena of their thread. Without this, each worker would keep its own
//! peak of bodies, which can be their whole budget.

use crate::memory::used_memory_bytes;
use std::{thread, time::Duration};
use troop_stdx::LargeChange;

/// A gigabyte a second, about what a fast network delivers. Far below the limit, the thread seldom wakes.
const GROWTH_BYTES_PER_MS: u64 = 1 << 20;
const PAUSE_MIN_MS: u64 = 50;
const PAUSE_MAX_MS: u64 = 1_000;
/// A large change frees a few MiB in this time.
const CHANGE_PAUSE: Duration = Duration::from_millis(20);
/// Purges after the last step of a large change, while its response is written.
const PURGES_AFTER_CHANGE: u32 = 50;

/// `purge` makes the allocator return its free pages. The thread holds nothing, and ends with the process.
pub fn watch(memory_max_bytes: u64, purge: fn()) {
    let watch = move || {
        loop {
            let used = used_memory_bytes().unwrap_or(0);
            let room = (memory_max_bytes / 2).saturating_sub(used);
            if room == 0 {
                purge();
            }
            let pause_ms = (room / GROWTH_BYTES_PER_MS).clamp(PAUSE_MIN_MS, PAUSE_MAX_MS);
            if LargeChange::wait(Duration::from_millis(pause_ms)) {
                purge_during_change(purge);
            }
        }
    };
    if let Err(error) = thread::Builder::new().name("freed-memory".into()).spawn(watch) {
        tracing::warn!(%error, "freed memory is returned to the system only after some seconds");
    }
}

fn purge_during_change(purge: fn()) {
    let mut purges_after = 0;
    while purges_after < PURGES_AFTER_CHANGE {
        purge();
        thread::sleep(CHANGE_PAUSE);
        let goes_on = LargeChange::wait(Duration::ZERO);
        purges_after = if goes_on { 0 } else { purges_after + 1 };
    }
}
