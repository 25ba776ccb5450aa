//! The global allocator. It is jemalloc, except in `without_jemalloc` builds, which save its compile time for a first
//! debug build. A debug build also counts allocations, so that a test can put a ceiling on the allocations of a write.

#[cfg(not(without_jemalloc))]
pub use super::jemalloc::{purge, purge_in_background};

use std::os::unix::net::UnixDatagram;

#[cfg_attr(debug_assertions, global_allocator)]
static COUNTING: &stats_alloc::StatsAlloc<std::alloc::System> = &stats_alloc::INSTRUMENTED_SYSTEM;

/// In a debug build, answers each datagram on the Unix socket that the variable `ALLOCATIONS_SOCKET` names with the number
/// of allocations so far. That allocates nothing itself, so a test can count a single request.
pub fn serve_count() {
    let path = std::env::var_os("ALLOCATIONS_SOCKET").filter(|_| cfg!(debug_assertions));
    let Some(socket) = path.and_then(|path| UnixDatagram::bind(path).ok()) else {
        return;
    };
    std::thread::spawn(move || {
        while let Ok((_, asker)) = socket.recv_from(&mut [0]) {
            let counts = COUNTING.stats();
            let count = (counts.allocations + counts.reallocations) as u64;
            let _gone = socket.send_to_addr(&count.to_le_bytes(), &asker);
        }
    });
}

/// Does nothing, because the system allocator decides by itself when to return free pages.
#[cfg(without_jemalloc)]
pub fn purge_in_background() {}

/// Returns 0, because the system allocator has no arenas to purge.
#[cfg(without_jemalloc)]
pub fn purge() -> usize {
    0
}
