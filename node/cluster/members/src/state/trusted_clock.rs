//! The time by which a node deletes what has expired. It runs with the monotonic clock, and follows a jump of the wall clock only
//! after the new time has held for a day. So a wrong clock can make a node refuse things, but not destroy them.
//!
//! The clock stands still while the node is down, so that downtime counts as such a jump.

use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};

const DAY_MS: u64 = 86_400_000;
/// A difference up to this is noise.
const NOISE_MS: u64 = 2_000;
/// A step of the wall clock up to this is an ordinary correction, which is not reported.
const STEP_MAX_MS: u64 = 60_000;
/// For this long, a node goes on with its own time after the wall clock has jumped back. What it stamps meanwhile would otherwise
/// look expired once the clock is right again. It is short, because the jump may be the correction of a wrong clock.
const BEHIND_MAX_MS: u64 = 65 * 60_000;
/// A jump that has lasted for ten seconds is still reported for five minutes after its end.
const REPORTED: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(300));

pub(crate) struct TrustedClock {
    stored: StoredClock,
    /// When the time in `stored` was current.
    at: Instant,
    /// For how long the wall clock has been far behind.
    behind_ms: Option<u64>,
    /// The wall clock minus this clock at the last observation.
    difference_ms: i64,
    /// The latest jump, with the times of its beginning and of its last observation.
    jump: Option<(Jump, Instant, Instant)>,
}

/// What outlives a restart. It is stored as JSON, so fields may be added but not renamed.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StoredClock {
    time_ms: u64,
    /// The least amount by which the wall clock has been ahead of this clock. `held_ms` says for how long it has been so.
    lead_ms: u64,
    held_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Jump {
    pub(crate) ahead_ms: i64,
    pub(crate) is_over: bool,
}

impl TrustedClock {
    /// Without a stored clock, there is nothing to go by but the wall clock.
    pub(crate) fn new(stored: Option<StoredClock>, wall_ms: u64, now: Instant) -> Self {
        let stored = stored.unwrap_or(StoredClock {
            time_ms: wall_ms,
            ..StoredClock::default()
        });
        // A downtime of up to a day is not reported as a jump.
        let downtime_ms = Some(wall_ms.saturating_sub(stored.time_ms)).filter(|ms| *ms <= DAY_MS);
        let mut clock = TrustedClock {
            stored,
            at: now,
            behind_ms: None,
            difference_ms: downtime_ms.unwrap_or(0).cast_signed(),
            jump: None,
        };
        clock.observe(wall_ms, now);
        clock
    }

    pub(crate) fn time_ms(&self, now: Instant) -> u64 {
        self.stored.time_ms + now.saturating_duration_since(self.at).as_millis() as u64
    }

    /// Compares this clock with the wall clock. Call it about every second.
    pub(crate) fn observe(&mut self, wall_ms: u64, now: Instant) {
        let elapsed_ms = self.time_ms(now) - self.stored.time_ms;
        self.at += Duration::from_millis(elapsed_ms);
        self.stored.time_ms += elapsed_ms;
        self.follow_back(wall_ms, elapsed_ms);
        self.follow_ahead(wall_ms.saturating_sub(self.stored.time_ms), elapsed_ms);
        self.note_jump(
            wall_ms
                .checked_signed_diff(self.stored.time_ms)
                .unwrap_or(i64::MAX),
            now,
        );
    }

    fn follow_back(&mut self, wall_ms: u64, elapsed_ms: u64) {
        let is_far_behind = wall_ms + STEP_MAX_MS < self.stored.time_ms;
        let behind_ms = self.behind_ms.map_or(0, |ms| ms + elapsed_ms);
        self.behind_ms = Some(behind_ms).filter(|ms| is_far_behind && *ms < BEHIND_MAX_MS);
        if self.behind_ms.is_none() {
            self.stored.time_ms = self.stored.time_ms.min(wall_ms);
        }
    }

    /// Takes over the least lead that the wall clock has had during a whole day.
    fn follow_ahead(&mut self, lead_ms: u64, elapsed_ms: u64) {
        let stored = &mut self.stored;
        // A far greater lead starts the day again, so that the end of a long downtime does not wait for two days.
        let goes_on = stored.lead_ms > NOISE_MS && lead_ms <= stored.lead_ms + DAY_MS;
        (stored.lead_ms, stored.held_ms) = match goes_on {
            true => (stored.lead_ms.min(lead_ms), stored.held_ms + elapsed_ms),
            false => (lead_ms, 0),
        };
        if stored.held_ms >= DAY_MS {
            stored.time_ms += std::mem::take(&mut stored.lead_ms);
            stored.held_ms = 0;
        }
    }

    fn note_jump(&mut self, difference_ms: i64, now: Instant) {
        let before_ms = std::mem::replace(&mut self.difference_ms, difference_ms);
        let step_ms = difference_ms.saturating_sub(before_ms);
        let has_stepped = step_ms.unsigned_abs() > STEP_MAX_MS;
        let is_outward = difference_ms.unsigned_abs() > before_ms.unsigned_abs() || self.is_behind();
        match &mut self.jump {
            _ if has_stepped && is_outward => {
                let jump = Jump {
                    ahead_ms: step_ms,
                    is_over: false,
                };
                self.jump = Some((jump, now, now));
            }
            Some((jump, _, seen)) if !jump.is_over => (jump.is_over, *seen) = (has_stepped, now),
            _ => {}
        }
    }

    /// Whether the node is to go on with this clock, because the wall clock has jumped back.
    pub(crate) fn is_behind(&self) -> bool {
        self.behind_ms.is_some()
    }

    /// Returns the latest jump of the wall clock, while it lasts and for some minutes after a long one has ended.
    pub(crate) fn jump(&self, now: Instant) -> Option<Jump> {
        let (jump, began, seen) = self.jump?;
        let is_recent = seen - began >= REPORTED.0 && now.saturating_duration_since(seen) < REPORTED.1;
        (!jump.is_over || is_recent).then_some(jump)
    }

    pub(crate) fn stored(&self, now: Instant) -> StoredClock {
        StoredClock {
            time_ms: self.time_ms(now),
            ..self.stored
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: u64 = 1_800_000_000_000;
    const HOUR_MS: u64 = 3_600_000;

    struct Machine {
        clock: TrustedClock,
        now: Instant,
        right_ms: u64,
    }

    impl Machine {
        fn new() -> Self {
            let now = Instant::now();
            let clock = TrustedClock::new(None, START_MS, now);
            Machine {
                clock,
                now,
                right_ms: START_MS,
            }
        }

        /// Runs with a clock that is wrong by `ahead_ms`, and returns by how much the trusted time then lags.
        fn run(&mut self, ms: u64, ahead_ms: i64) -> u64 {
            for _ in 0..ms / 10_000 {
                self.now += Duration::from_secs(10);
                self.right_ms += 10_000;
                self.clock
                    .observe(self.right_ms.saturating_add_signed(ahead_ms), self.now);
                assert!(self.clock.time_ms(self.now) <= self.right_ms);
            }
            self.right_ms - self.clock.time_ms(self.now)
        }

        fn restart(&mut self, downtime_ms: u64, ahead_ms: i64) {
            self.right_ms += downtime_ms;
            let wall_ms = self.right_ms.saturating_add_signed(ahead_ms);
            self.clock = TrustedClock::new(Some(self.clock.stored(self.now)), wall_ms, self.now);
        }

        fn jump(&self) -> Option<(i64, bool)> {
            self.clock
                .jump(self.now)
                .map(|jump| (jump.ahead_ms, jump.is_over))
        }
    }

    #[test]
    fn a_clock_that_is_wrong_for_an_hour_is_reported_and_not_followed() {
        for ahead_ms in [120_000, 730 * DAY_MS as i64, -120_000, -730 * DAY_MS as i64] {
            let mut machine = Machine::new();
            assert_eq!(machine.run(HOUR_MS, ahead_ms), 0);
            assert_eq!(
                (machine.jump(), machine.clock.is_behind()),
                (Some((ahead_ms, false)), ahead_ms < 0)
            );
            machine.run(60_000, 0);
            assert_eq!(machine.jump(), Some((ahead_ms, true)));
            assert_eq!((machine.run(2 * DAY_MS, 0), machine.jump()), (0, None));
        }
    }

    #[test]
    fn a_long_downtime_is_believed_after_a_day_also_across_restarts() {
        let mut machine = Machine::new();
        machine.restart(10_000, 0);
        assert_eq!((machine.run(HOUR_MS, 0), machine.jump()), (10_000, None));
        machine.restart(100 * DAY_MS, 0);
        assert!(machine.run(DAY_MS - HOUR_MS / 2, 0) > 100 * DAY_MS && machine.jump().is_some());
        // The wrong clock at the end of that day is not believed with the downtime.
        machine.restart(0, 5 * HOUR_MS as i64);
        assert_eq!(machine.run(HOUR_MS, 5 * HOUR_MS as i64), 0);
    }

    #[test]
    fn a_clock_that_stays_behind_is_followed_after_an_hour() {
        let mut machine = Machine::new();
        assert_eq!(machine.run(2 * HOUR_MS, -(DAY_MS as i64)), DAY_MS);
        assert!(!machine.clock.is_behind());
    }
}
