//! Keeps the last file descriptors of the process for the store.
//!
//! The kernel gives out the lowest free number. So if sockets with a number above a ceiling are closed at once, the
//! numbers above it stay free for those who do not ask, and nothing has to be counted. Threads of the proxy have a
//! lower ceiling than the APIs, the peers and background work.

use std::{
    cell::Cell,
    io,
    os::fd::AsRawFd,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

/// The same on all Unix systems.
const EMFILE: i32 = 24;

static PROCESS_CEILING: AtomicU64 = AtomicU64::new(u64::MAX);

thread_local! {
    static THREAD_CEILING: Cell<u64> = const { Cell::new(u64::MAX) };
    static CAME_NEAR: Cell<bool> = const { Cell::new(false) };
}

pub fn limit_process(ceiling: u64) {
    PROCESS_CEILING.store(ceiling, Relaxed);
}

pub fn limit_thread(ceiling: u64) {
    THREAD_CEILING.set(ceiling);
}

/// To be called with each new socket or file of which others can cause any number.
///
/// # Errors
/// As the kernel's for too many open files.
pub fn checked<F: AsRawFd>(file: F) -> io::Result<F> {
    let number = u64::from(file.as_raw_fd().unsigned_abs());
    let ceiling = THREAD_CEILING.get().min(PROCESS_CEILING.load(Relaxed));
    if number >= ceiling - ceiling / 16 {
        CAME_NEAR.set(true);
    }
    if number >= ceiling {
        return Err(io::Error::from_raw_os_error(EMFILE));
    }
    Ok(file)
}

/// Whether this thread got one of its last descriptors since it last asked.
#[inline]
pub fn take_shortage() -> bool {
    CAME_NEAR.replace(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_learns_of_a_shortage_before_it_is_refused() {
        limit_thread(160);
        assert!(checked(149).is_ok() && !take_shortage());
        assert!(checked(159).is_ok() && take_shortage() && !take_shortage());
        assert_eq!(checked(160).unwrap_err().raw_os_error(), Some(EMFILE));
        assert!(std::thread::spawn(|| checked(160).is_ok()).join().unwrap());
    }
}
