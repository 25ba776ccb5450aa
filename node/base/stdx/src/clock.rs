//! The wall clock. It can jump, so deadlines use `Instant`. A clock that is set before 1970 reads as 0.
//!
//! On a node whose machine has a wrong time, it shows the time of the cluster: see [`correct_by`].

use std::{
    sync::atomic::{AtomicI64, Ordering},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

static CORRECTION_MS: AtomicI64 = AtomicI64::new(0);

/// Seconds since 1970.
pub fn now_s() -> u64 {
    since_1970().as_secs()
}

/// Milliseconds since 1970.
pub fn now_ms() -> u64 {
    u64::try_from(since_1970().as_millis()).unwrap_or(u64::MAX)
}

/// Microseconds since 1970.
pub fn now_us() -> u64 {
    u64::try_from(since_1970().as_micros()).unwrap_or(u64::MAX)
}

/// Nanoseconds since 1970.
pub fn now_ns() -> u64 {
    u64::try_from(since_1970().as_nanos()).unwrap_or(u64::MAX)
}

/// The time since 1970.
pub fn since_1970() -> Duration {
    let system = system_time();
    match correction_ms() {
        0 => system,
        ms @ 1.. => system.saturating_add(Duration::from_millis(ms.unsigned_abs())),
        ms => system.saturating_sub(Duration::from_millis(ms.unsigned_abs())),
    }
}

/// Milliseconds since 1970 by the clock of this machine, without the correction. For comparing clocks.
pub fn system_ms() -> u64 {
    u64::try_from(system_time().as_millis()).unwrap_or(u64::MAX)
}

/// From now on, this much is added to the clock of the machine in the whole process.
pub fn correct_by(ms: i64) {
    CORRECTION_MS.store(ms, Ordering::Relaxed);
}

pub fn correction_ms() -> i64 {
    CORRECTION_MS.load(Ordering::Relaxed)
}

fn system_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
