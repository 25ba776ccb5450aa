//! Returns freed memory to the system early while the process has more than half of its memory limit.
//!
//! jemalloc keeps freed pages for ten seconds in the arena of their thread. Without this, each worker would keep its own
//! peak of bodies, which can be their whole budget.

use std::{thread, time::Duration};
use tikv_jemalloc_ctl::{Access, AsName, Error};

/// A gigabyte a second, about what a fast network delivers. Far below the limit, the thread seldom wakes.
const GROWTH_BYTES_PER_MS: u64 = 1 << 20;
const PAUSE_MIN_MS: u64 = 50;
const PAUSE_MAX_MS: u64 = 1_000;

/// The thread holds nothing, and ends with the process.
pub fn watch(memory_max_bytes: u64) {
    let watch = move || {
        loop {
            let used = troop_runtime::used_memory_bytes().unwrap_or(0);
            let room = (memory_max_bytes / 2).saturating_sub(used);
            if room == 0 {
                purge();
            }
            let pause_ms = (room / GROWTH_BYTES_PER_MS).clamp(PAUSE_MIN_MS, PAUSE_MAX_MS);
            thread::sleep(Duration::from_millis(pause_ms));
        }
    };
    if let Err(error) = thread::Builder::new().name("freed-memory".into()).spawn(watch) {
        tracing::warn!(%error, "freed memory is returned to the system only after some seconds");
    }
}

/// Returns the number of arenas in use. The others refuse.
fn purge() -> usize {
    let arenas = Access::<u32>::read("arenas.narenas\0".name()).unwrap_or(0);
    (0..arenas).filter(|arena| purge_arena(*arena).is_ok()).count()
}

/// `arena.N.purge` has no safe binding. A decay time of 0 has the same effect.
fn purge_arena(arena: u32) -> Result<(), Error> {
    let key = format!("arena.{arena}.dirty_decay_ms\0");
    let name = key.as_str().name();
    let usual = Access::<isize>::read(name)?;
    Access::<isize>::write(name, 0)?;
    Access::<isize>::write(name, usual)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_allocator_knows_the_settings_that_purge_it() {
        assert!(super::purge() > 0);
    }
}
