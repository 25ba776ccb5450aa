//! Clocks that tell where the time of a thread goes.
//!
//! They are read through the C library. The clocks of rustix crash under Valgrind, which counts the instructions of a
//! request in the benchmarks.

use nix::{sys::time::TimeSpec, time::ClockId};
use std::{cell::Cell, fs::File, os::unix::fs::FileExt, time::Duration};

#[cfg(target_os = "linux")]
const COARSE: ClockId = ClockId::CLOCK_MONOTONIC_COARSE;
#[cfg(not(target_os = "linux"))]
const COARSE: ClockId = ClockId::CLOCK_MONOTONIC;

/// A monotonic clock that is cheap enough for each call of a plugin, because it only reads what the kernel notes at its
/// tick. It advances in steps of 1 to 10 ms, and is never 0.
#[inline]
pub fn coarse_ms() -> u64 {
    let now = read(COARSE);
    now.tv_sec() as u64 * 1_000 + now.tv_nsec() as u64 / 1_000_000 + 1
}

/// How long this thread has run on a processor. Each reading is a system call.
pub fn thread_cpu_time() -> Duration {
    read(ClockId::CLOCK_THREAD_CPUTIME_ID).into()
}

/// Measures how long a thread was ready to run without getting a processor.
#[derive(Debug, Default)]
pub struct ProcessorWaits {
    /// `None` if the system does not tell. The file is kept open, because files may be short when it is needed.
    file: Option<File>,
    total_ms: Cell<u64>,
}

impl ProcessorWaits {
    pub fn of_thread() -> Self {
        let waits = ProcessorWaits {
            file: File::open("/proc/thread-self/schedstat").ok(),
            total_ms: Cell::new(0),
        };
        waits.take_ms();
        waits
    }

    /// The waits since the last call, or 0 if the system does not tell. Each reading is a system call.
    pub fn take_ms(&self) -> u64 {
        let total_ms = self
            .file
            .as_ref()
            .and_then(waited_ms)
            .unwrap_or(self.total_ms.get());
        total_ms.saturating_sub(self.total_ms.replace(total_ms))
    }
}

/// The second number of the file is the time on a run queue, in nanoseconds.
fn waited_ms(file: &File) -> Option<u64> {
    let mut bytes = [0; 64];
    let length = file.read_at(&mut bytes, 0).ok()?;
    let waited_ns: u64 = str::from_utf8(&bytes[..length])
        .ok()?
        .split(' ')
        .nth(1)?
        .parse()
        .ok()?;
    Some(waited_ns / 1_000_000)
}

#[inline]
fn read(clock: ClockId) -> TimeSpec {
    clock
        .now()
        .expect("invariant: every supported kernel has these clocks")
}
