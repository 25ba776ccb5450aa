//! The clock for the stats of backends: the same on all threads, and not affected by changes of the time of day.

use std::{sync::LazyLock, time::Instant};

/// Never 0, which stands for "never" in the stats.
pub fn now_ms() -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed().as_millis() as u64 + 1
}
