//! Makes jemalloc return its free pages to the system.

use tikv_jemalloc_ctl::{Access, AsName, Error};

/// Returns the number of arenas in use. The others refuse.
pub fn purge() -> usize {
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
