//! Shrinks caches and histories when memory is short. Returns freed memory to the operating system early, while the
//! process uses more than half of its memory limit and during a [`LargeChange`].
//!
//! jemalloc keeps freed pages in their thread's arena for ten seconds. Without purging, each worker would hold on to
//! its own peak of body buffers, which can be as large as the whole memory budget for bodies.

use crate::memory::used_memory_bytes;
use std::{
    thread,
    time::{Duration, Instant},
};
use troop_stdx::{
    LargeChange,
    memory::{self, Pressure},
};

/// The assumed maximum growth rate of memory use: 1 GiB per second, about what a fast network delivers. It sets the
/// polling interval, so the thread seldom wakes when usage is far below the limit.
const GROWTH_BYTES_PER_MS: u64 = 1 << 20;
const PAUSE_MIN_MS: u64 = 50;
const PAUSE_MAX_MS: u64 = 1_000;
/// The interval between purges during a large configuration change, which frees a few MiB in this time.
const CHANGE_PAUSE: Duration = Duration::from_millis(20);
/// The number of purges after the last step of a large configuration change, while its response is being written.
const PURGES_AFTER_CHANGE: u32 = 50;
/// How often the caches are trimmed while memory is short. Some caches have a fixed number of slots, and would otherwise
/// fill them all again.
const RESIZE_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the thread that watches memory use and calls `purge` to make the allocator release its free pages. The thread
/// holds no resources and runs until the process exits.
pub fn watch(memory_max_bytes: u64, purge: fn()) {
    let watch = move || {
        let mut watcher = Watcher {
            memory_max_bytes,
            purge,
            pressure: Pressure::default(),
            started: Instant::now(),
            resized: None,
        };
        loop {
            let room = watcher.free_memory(false);
            let pause_ms = (room / GROWTH_BYTES_PER_MS).clamp(PAUSE_MIN_MS, PAUSE_MAX_MS);
            if LargeChange::wait(Duration::from_millis(pause_ms)) {
                watcher.purge_during_change();
            }
        }
    };
    if let Err(error) = thread::Builder::new().name("freed-memory".into()).spawn(watch) {
        tracing::warn!(%error, "caches do not shrink, and freed memory is returned only after some seconds");
    }
}

struct Watcher {
    memory_max_bytes: u64,
    purge: fn(),
    pressure: Pressure,
    started: Instant,
    /// The halvings with which the caches were last resized, and the time since `started` at which that happened.
    resized: Option<(u32, Duration)>,
}

impl Watcher {
    fn purge_during_change(&mut self) {
        let mut purges_after = 0;
        while purges_after < PURGES_AFTER_CHANGE {
            self.free_memory(true);
            thread::sleep(CHANGE_PAUSE);
            let goes_on = LargeChange::wait(Duration::ZERO);
            purges_after = if goes_on { 0 } else { purges_after + 1 };
        }
    }

    /// Purges and resizes the caches as needed. Returns how many more bytes the process can use before it has to purge.
    fn free_memory(&mut self, is_changing: bool) -> u64 {
        let purge_from = self.memory_max_bytes / 2;
        let mut used = used_memory_bytes();
        let room = purge_from.saturating_sub(used.unwrap_or(0));
        if room == 0 || is_changing {
            (self.purge)();
            // Memory that was only waiting to be purged is no reason to shrink a cache.
            used = used_memory_bytes();
        }
        // A reading fails when file descriptors are short, and the last decision then stands.
        if let Some(used) = used {
            self.resize_caches(used * 100 / self.memory_max_bytes.max(1));
        }
        room
    }

    fn resize_caches(&mut self, used_percent: u64) {
        let now = self.started.elapsed();
        let halvings = self.pressure.halvings(used_percent, now);
        let (before, at) = self.resized.unzip();
        let is_repeated = halvings > 0 && at.is_some_and(|at| now >= at + RESIZE_INTERVAL);
        if before != Some(halvings) || is_repeated {
            memory::resize(halvings, self.purge);
            self.resized = Some((halvings, now));
        }
        if halvings > before.unwrap_or(0) {
            let divisor = 1 << halvings;
            tracing::info!(
                used_percent,
                divisor,
                "memory is short, so caches and histories shrink"
            );
        }
    }
}
