//! The time by which a node deletes what has expired. It runs with the monotonic clock, and follows a jump of the wall clock only
//! after the new time has held for a day. So a wrong clock can make a node refuse things, but not destroy them.
//!
//! The clock stands still while the node is down, so that downtime counts as such a jump. Each jump has a day of its own, so
//! the clock also catches up on a node that never runs for a whole day.

use serde::{Deserialize, Serialize};
use std::{
    iter,
    time::{Duration, Instant},
};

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
/// The most leads that wait for their day. A further one takes the place of the newest.
const LEADS_MAX: usize = 64;

pub(crate) struct TrustedClock {
    time_ms: u64,
    /// When `time_ms` was current.
    at: Instant,
    /// One lead for each jump ahead that is not believed yet. The first is the oldest, and the least.
    leads: Vec<Lead>,
    /// For how long the wall clock has been far behind.
    behind_ms: Option<u64>,
    /// The wall clock minus this clock at the last observation.
    difference_ms: i64,
    /// The latest jump, with the times of its beginning and of its last observation.
    jump: Option<(Jump, Instant, Instant)>,
}

/// The wall clock has been at least `lead_ms` ahead of the trusted clock while the node ran for `held_ms`.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Lead {
    lead_ms: u64,
    held_ms: u64,
}

/// What outlives a restart. It is stored as JSON, so fields may be added but not renamed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredClock {
    time_ms: u64,
    /// The first lead, or zeros.
    #[serde(flatten)]
    oldest: Lead,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    later: Vec<Lead>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Jump {
    pub(crate) ahead_ms: i64,
    pub(crate) is_over: bool,
}

impl TrustedClock {
    /// Without a stored clock, there is nothing to go by but the wall clock.
    pub(crate) fn new(stored: Option<StoredClock>, wall_ms: u64, now: Instant) -> Self {
        let (time_ms, leads) = match stored {
            Some(stored) => (stored.time_ms, [vec![stored.oldest], stored.later].concat()),
            None => (wall_ms, Vec::new()),
        };
        let mut clock = TrustedClock {
            time_ms,
            at: now,
            leads,
            behind_ms: None,
            difference_ms: 0,
            jump: None,
        };
        let lead_ms = wall_ms.saturating_sub(time_ms);
        clock.update_leads(lead_ms, 0);
        // Downtimes of up to a day each are not reported as a jump.
        clock.difference_ms = lead_ms.saturating_sub(clock.long_jumps_ms()).cast_signed();
        clock.observe(wall_ms, now);
        clock
    }

    pub(crate) fn time_ms(&self, now: Instant) -> u64 {
        self.time_ms + now.saturating_duration_since(self.at).as_millis() as u64
    }

    /// Compares this clock with the wall clock. Call it about every second.
    pub(crate) fn observe(&mut self, wall_ms: u64, now: Instant) {
        let elapsed_ms = self.time_ms(now) - self.time_ms;
        self.at += Duration::from_millis(elapsed_ms);
        self.time_ms += elapsed_ms;
        self.follow_back(wall_ms, elapsed_ms);
        self.update_leads(wall_ms.saturating_sub(self.time_ms), elapsed_ms);
        self.follow_ahead();
        self.note_jump(wall_ms.checked_signed_diff(self.time_ms).unwrap_or(i64::MAX), now);
    }

    fn follow_back(&mut self, wall_ms: u64, elapsed_ms: u64) {
        let is_far_behind = wall_ms + STEP_MAX_MS < self.time_ms;
        let behind_ms = self.behind_ms.map_or(0, |ms| ms + elapsed_ms);
        self.behind_ms = Some(behind_ms).filter(|ms| is_far_behind && *ms < BEHIND_MAX_MS);
        if self.behind_ms.is_none() {
            self.time_ms = self.time_ms.min(wall_ms);
        }
    }

    /// Records that the wall clock is `lead_ms` ahead now, `elapsed_ms` after the last observation.
    fn update_leads(&mut self, lead_ms: u64, elapsed_ms: u64) {
        for lead in &mut self.leads {
            lead.lead_ms = lead.lead_ms.min(lead_ms);
            lead.held_ms += elapsed_ms;
        }
        self.leads.retain(|lead| lead.lead_ms > NOISE_MS);
        self.leads
            .dedup_by(|later, earlier| later.lead_ms <= earlier.lead_ms + NOISE_MS);
        if lead_ms > self.leads.last().map_or(0, |greatest| greatest.lead_ms) + NOISE_MS {
            self.leads.truncate(LEADS_MAX - 1);
            self.leads.push(Lead { lead_ms, held_ms: 0 });
        }
    }

    /// Takes over the greatest lead that the wall clock has had during a whole day.
    fn follow_ahead(&mut self) {
        let held = self
            .leads
            .iter()
            .take_while(|lead| lead.held_ms >= DAY_MS)
            .count();
        let Some(believed) = self.leads.drain(..held).next_back() else {
            return;
        };
        self.time_ms += believed.lead_ms;
        for lead in &mut self.leads {
            lead.lead_ms -= believed.lead_ms;
        }
        // The end of an earlier downtime must not look like the end of the jump that is reported.
        if self.long_jumps_ms() > 0 {
            self.difference_ms -= believed.lead_ms.cast_signed();
        }
    }

    /// Returns the sum of the jumps of more than a day that are not believed yet.
    fn long_jumps_ms(&self) -> u64 {
        let leads = self.leads.iter().map(|lead| lead.lead_ms);
        let jumps = leads
            .clone()
            .zip(iter::once(0).chain(leads))
            .map(|(lead, before)| lead - before);
        jumps.filter(|ms| *ms > DAY_MS).sum()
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
            oldest: self.leads.first().copied().unwrap_or_default(),
            later: self.leads.iter().skip(1).copied().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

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
            let stored = serde_json::to_vec(&self.clock.stored(self.now)).unwrap();
            self.clock = TrustedClock::new(serde_json::from_slice(&stored).unwrap(), wall_ms, self.now);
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
        assert_eq!(machine.run(DAY_MS - HOUR_MS / 2, 0), 100 * DAY_MS);
        assert_eq!(machine.jump(), Some((100 * DAY_MS as i64, false)));
        // The wrong clock at the end of that day is not believed with the downtime.
        machine.restart(0, 5 * HOUR_MS as i64);
        assert_eq!(machine.run(HOUR_MS, 5 * HOUR_MS as i64), 0);
    }

    #[test]
    fn a_node_that_runs_ten_hours_a_day_lags_by_its_last_nights_and_reports_no_jump() {
        let mut machine = Machine::new();
        for day in 0..30 {
            assert!(machine.run(10 * HOUR_MS, 0) <= 2 * 14 * HOUR_MS, "day {day}");
            machine.restart(14 * HOUR_MS, 0);
            assert_eq!(machine.jump(), None, "day {day}");
        }
    }

    /// [`Machine::run`] checks the other bound: the trusted time is never ahead of the right time.
    #[test]
    fn any_time_is_trusted_once_the_node_has_run_for_a_day_with_a_right_clock_since() {
        for seed in 0..20 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut machine = Machine::new();
            // The right time at each start, and for how long the node has run since.
            let mut starts: Vec<(u64, u64)> = Vec::new();
            for _ in 0..25 {
                let downtime_ms =
                    [10_000, 14 * HOUR_MS, 62 * HOUR_MS, 40 * DAY_MS][random.random_range(0..4)];
                let ahead_ms = [0, 0, 3 * HOUR_MS, 730 * DAY_MS][random.random_range(0..4)].cast_signed();
                machine.restart(downtime_ms, ahead_ms);
                machine.run(HOUR_MS, ahead_ms);
                starts.push((machine.right_ms, 0));
                let uptime_ms = random.random_range(1..12) * HOUR_MS;
                let trusted_ms = machine.right_ms + uptime_ms - machine.run(uptime_ms, 0);
                for (started_ms, run_ms) in &mut starts {
                    *run_ms += uptime_ms;
                    assert!(*run_ms <= DAY_MS || trusted_ms >= *started_ms, "seed {seed}");
                }
            }
        }
    }

    #[test]
    fn the_oldest_lead_is_stored_as_release_0_6_0_reads_it() {
        let mut machine = Machine::new();
        machine.restart(HOUR_MS, 0);
        machine.run(10_000, 0);
        let stored = serde_json::json!({"time_ms": START_MS + 10_000, "lead_ms": HOUR_MS, "held_ms": 10_000});
        assert_eq!(serde_json::json!(machine.clock.stored(machine.now)), stored);
    }

    #[test]
    fn a_clock_that_stays_behind_is_followed_after_an_hour() {
        let mut machine = Machine::new();
        assert_eq!(machine.run(2 * HOUR_MS, -(DAY_MS as i64)), DAY_MS);
        assert!(!machine.clock.is_behind());
    }
}
