//! Decides from the memory in use how far caches and histories shrink. They shrink quickly and grow back slowly, so
//! that their size does not flap.

use super::table::HALVINGS_MAX;
use std::time::Duration;

/// The percentage of the memory limit from which the process is short of memory. Caches then take their smallest size
/// at once, and if that does not help, requests are refused. The remainder covers requests that are admitted before the
/// workers notice, the reserve for other services, and the kernel.
pub const SHORT_PERCENT: u64 = 80;
/// The percentage of the memory limit from which caches are halved, step by step.
const SHRINK_PERCENT: u64 = 70;
/// The percentage of the memory limit below which caches may grow back.
const GROW_PERCENT: u64 = 60;
/// How long to wait after the caches were halved before halving them again. Freed memory needs this time to show in the
/// measured usage.
const SHRINK_PAUSE: Duration = Duration::from_secs(1);
/// How long usage must stay low before the caches are doubled.
const GROW_PAUSE: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub struct Pressure {
    halvings: u32,
    halved_at: Option<Duration>,
    low_since: Option<Duration>,
}

impl Pressure {
    /// Takes the percentage of the limit that is in use at the time `now`, which counts from any fixed moment. Returns
    /// how often caches and histories are to be halved.
    pub fn halvings(&mut self, used_percent: u64, now: Duration) -> u32 {
        if used_percent < GROW_PERCENT {
            if now >= *self.low_since.get_or_insert(now) + GROW_PAUSE {
                (self.halvings, self.low_since) = (self.halvings.saturating_sub(1), Some(now));
            }
            return self.halvings;
        }
        self.low_since = None;
        let is_due = self.halved_at.is_none_or(|at| now >= at + SHRINK_PAUSE);
        if used_percent >= SHORT_PERCENT {
            self.halvings = HALVINGS_MAX;
        } else if used_percent >= SHRINK_PERCENT && is_due {
            (self.halvings, self.halved_at) = (HALVINGS_MAX.min(self.halvings + 1), Some(now));
        }
        self.halvings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step has the time in milliseconds, the percentage in use and the expected halvings.
    #[track_caller]
    fn check(steps: &[(u64, u64, u32)]) {
        let mut pressure = Pressure::default();
        for (ms, percent, expected) in steps {
            let halvings = pressure.halvings(*percent, Duration::from_millis(*ms));
            assert_eq!(halvings, *expected, "at {ms} ms");
        }
    }

    #[test]
    fn caches_are_halved_once_a_second_until_that_is_enough() {
        check(&[
            (0, 69, 0),
            (50, 70, 1),
            (100, 75, 1),
            (1_050, 72, 2),
            (9_000, 69, 2),
        ]);
        check(&[(0, 70, 1), (1_000, 70, 2), (2_000, 70, 3), (3_000, 79, 3)]);
    }

    #[test]
    fn caches_are_at_their_smallest_as_soon_as_requests_could_be_refused() {
        check(&[(0, 10, 0), (50, SHORT_PERCENT, HALVINGS_MAX)]);
    }

    #[test]
    fn caches_grow_back_step_by_step_while_usage_stays_low() {
        check(&[
            (0, 90, 3),
            (1_000, 59, 3),
            (31_000, 59, 2),
            (32_000, 59, 2),
            (61_000, 59, 1),
        ]);
        check(&[(0, 90, 3), (1_000, 59, 3), (20_000, 60, 3), (31_000, 59, 3)]);
    }
}
