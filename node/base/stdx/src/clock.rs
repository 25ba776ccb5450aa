//! The three clocks. [`WallTime`] is for dates, and can jump. Lifetimes in memory use `Instant`, [`MonotonicTime`] or
//! [`Deadline`] instead, and only a [`TrustedTime`] may decide on a deletion. A wall clock before 1970 reads as 0.
//!
//! On a node whose machine has the wrong time, the wall clock follows the cluster's time; see [`correct`].

use std::{
    sync::{
        LazyLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

static START: LazyLock<Instant> = LazyLock::new(Instant::now);
/// The [`Origin`] of the corrected clock, or zero while the machine's clock is used.
static CORRECTED_MS: AtomicU64 = AtomicU64::new(0);

/// A reading of the wall clock. It may be wrong by any amount for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WallTime(u64);

impl WallTime {
    pub fn now() -> Self {
        WallTime(now_ms())
    }

    pub const fn from_ms(ms_since_1970: u64) -> Self {
        WallTime(ms_since_1970)
    }

    /// Milliseconds since 1970.
    pub const fn as_ms(self) -> u64 {
        self.0
    }
}

/// A reading of the clock that no jump of the wall clock changes. It has no meaning in another process, and cannot be
/// compared with a date. The default is earlier than every reading.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct MonotonicTime(u64);

impl MonotonicTime {
    pub fn now() -> Self {
        MonotonicTime(START.elapsed().as_millis() as u64 + 1)
    }

    pub const fn from_ms(ms: u64) -> Self {
        MonotonicTime(ms)
    }

    /// Returns the reading as a number, for an atomic variable. It is never 0, so that 0 can mean "never" there.
    pub const fn as_ms(self) -> u64 {
        self.0
    }

    /// Returns the milliseconds that have passed since `earlier`, or 0 if that time is later.
    pub const fn ms_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    #[must_use]
    pub const fn plus_ms(self, ms: u64) -> Self {
        MonotonicTime(self.0.saturating_add(ms))
    }
}

/// A date that has certainly passed, however wrong the wall clock is. It can be days behind the wall clock, so it decides
/// what may be deleted, and never what is still valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TrustedTime(u64);

impl TrustedTime {
    /// Only the node's trusted clock and its stand-ins in tests may call this.
    pub const fn vouched_for(ms_since_1970: u64) -> Self {
        TrustedTime(ms_since_1970)
    }

    /// Returns the earlier of the two times. That has certainly passed too.
    #[must_use]
    pub fn at_most(self, wall: WallTime) -> Self {
        TrustedTime(self.0.min(wall.0))
    }

    /// Milliseconds since 1970.
    pub const fn as_ms(self) -> u64 {
        self.0
    }

    /// Seconds since 1970.
    pub const fn as_s(self) -> u64 {
        self.0 / 1_000
    }
}

/// The end of a lifetime in memory. No jump of the wall clock postpones it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Deadline {
    monotonic: MonotonicTime,
    /// The monotonic clock stops while a machine is suspended, so the date counts too.
    date: WallTime,
}

impl Deadline {
    /// Returns the deadline that is as far ahead as this date, in seconds since 1970, is now.
    pub fn at_s(date_s: u64) -> Self {
        let date = WallTime(date_s.saturating_mul(1_000));
        Deadline {
            monotonic: MonotonicTime::now().plus_ms(date.0.saturating_sub(now_ms())),
            date,
        }
    }

    pub fn has_passed(self) -> bool {
        self.monotonic <= MonotonicTime::now() || self.date <= WallTime::now()
    }
}

/// The date as a `SystemTime`. Unlike `SystemTime::now`, it follows the corrected clock.
pub fn now() -> SystemTime {
    UNIX_EPOCH + since_1970()
}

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
    match corrected() {
        None => system_time(),
        Some(origin) => origin.time(),
    }
}

/// Returns the machine's uncorrected time in milliseconds since 1970, for comparing clocks.
pub fn system_ms() -> u64 {
    u64::try_from(system_time().as_millis()).unwrap_or(u64::MAX)
}

/// Makes the whole process use the clock with this origin, which does not jump when the machine's clock is set. `None`
/// switches back to the machine's clock.
pub fn correct(origin: Option<Origin>) {
    CORRECTED_MS.store(origin.map_or(0, |origin| origin.0.max(1)), Ordering::Relaxed);
}

/// Returns the origin of the corrected clock, or `None` if the machine's clock is used.
pub fn corrected() -> Option<Origin> {
    Some(Origin(CORRECTED_MS.load(Ordering::Relaxed))).filter(|origin| origin.0 != 0)
}

/// Identifies a wall clock by its time at one fixed instant of the monotonic clock. The value is constant unless the
/// wall clock jumps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin(u64);

impl Origin {
    pub fn of_machine() -> Self {
        let elapsed = START.elapsed();
        Origin(u64::try_from(system_time().saturating_sub(elapsed).as_millis()).unwrap_or(u64::MAX))
    }

    /// Returns the origin of a clock that is `ms` milliseconds ahead.
    #[must_use]
    pub fn plus_ms(self, ms: i64) -> Self {
        Origin(self.0.saturating_add_signed(ms))
    }

    /// Returns the time of this clock in milliseconds since 1970.
    pub fn now_ms(self) -> u64 {
        u64::try_from(self.time().as_millis()).unwrap_or(u64::MAX)
    }

    pub fn distance_ms(self, other: Self) -> u64 {
        self.0.abs_diff(other.0)
    }

    #[cold]
    fn time(self) -> Duration {
        Duration::from_millis(self.0).saturating_add(START.elapsed())
    }
}

#[allow(
    clippy::disallowed_methods,
    reason = "this is the one place that reads the wall clock"
)]
fn system_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
