//! Detects that most attempts to a service have been failing for ten seconds, after which its retries are limited.
//!
//! A streak begins with a failure. It ends when the successes have caught up with the failures, or when no attempt has
//! failed for a while. All workers share it without a lock, so races can make the counts slightly inaccurate.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering::Relaxed};
use troop_stdx::clock::MonotonicTime;

/// How long a streak must last before retries are limited. A restart or a short outage ends sooner, so its requests get
/// all their retries.
const LASTING_MS: u64 = 10_000;
/// Failures that are further apart than this belong to different streaks.
const PAUSE_MAX_MS: u64 = 5_000;

#[derive(Debug, Default)]
pub struct FailureStreak {
    /// The number of failures minus the number of successes. It saturates at 255, so that a recovery quickly ends a
    /// long streak.
    lead: AtomicU8,
    began_at_ms: AtomicU64,
    last_failure_ms: AtomicU64,
}

impl FailureStreak {
    /// Records a successful attempt. While the service is healthy nothing is written, so workers do not contend for the
    /// cache line.
    #[inline]
    pub fn record_success(&self) {
        _ = self.lead.try_update(Relaxed, Relaxed, |lead| lead.checked_sub(1));
    }

    pub fn record_failure(&self, now: MonotonicTime) {
        let has_paused = now.as_ms() > self.last_failure_ms.swap(now.as_ms(), Relaxed) + PAUSE_MAX_MS;
        let raised = |lead: u8| Some(if has_paused { 1 } else { lead.saturating_add(1) });
        if self.lead.try_update(Relaxed, Relaxed, raised) == Ok(0) || has_paused {
            self.began_at_ms.store(now.as_ms(), Relaxed);
        }
    }

    pub fn is_lasting(&self) -> bool {
        self.lead.load(Relaxed) > 0
            && self.last_failure_ms.load(Relaxed) >= self.began_at_ms.load(Relaxed) + LASTING_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates ten attempts per second. Each phase is a duration in seconds and the number of attempts per second
    /// that fail.
    fn is_lasting_after(phases: &[(u64, u64)]) -> bool {
        let (streak, mut now_ms) = (FailureStreak::default(), 0);
        for (seconds, failures) in phases {
            for attempt in 0..seconds * 10 {
                now_ms += 100;
                match attempt % 10 < *failures {
                    true => streak.record_failure(MonotonicTime::from_ms(now_ms)),
                    false => streak.record_success(),
                }
            }
        }
        streak.is_lasting()
    }

    #[test]
    fn a_streak_lasts_only_if_most_attempts_have_failed_for_ten_seconds() {
        assert!(is_lasting_after(&[(11, 9)]));
        assert!(is_lasting_after(&[(60, 1), (12, 6)]));
        assert!(!is_lasting_after(&[(9, 10)]));
        assert!(!is_lasting_after(&[(600, 4)]));
        assert!(
            !is_lasting_after(&[(8, 10), (6, 0), (8, 10)]),
            "two short outages"
        );
        assert!(
            !is_lasting_after(&[(600, 10), (40, 1)]),
            "a recovery with background errors"
        );
    }
}
