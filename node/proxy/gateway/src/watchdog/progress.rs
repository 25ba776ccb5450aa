//! Judges one worker by samples of what it does: whether it is stuck, and which sites hold it up.
//!
//! A call *uses* time while it computes or blocks. Waiting for a processor is no use, so a busy machine blames nobody.
//! Only the time between two samples of one call counts, so short calls use none, however many they are.

use rustc_hash::FxHashMap;
use std::time::Duration;

/// Without a tick. A request needs several turns of its worker, so it takes a second then.
const LATE: Duration = Duration::from_millis(300);
/// A worker still counts as late for so long, because a tick may come between two long calls.
const LATE_HOLD: Duration = Duration::from_secs(1);
/// What the calls of a site use on average if they are long. Usual ones take microseconds.
const LONG_CALL: Duration = Duration::from_millis(10);
/// A fault is to be named and ended within 10 s, and the requests that have queued up need some of that.
const PATIENCE: Duration = Duration::from_secs(5);
/// Without a tick. Shedding gets its chance first: a node whose workers are all stopped is taken out of service.
const STOPPED: Duration = Duration::from_secs(8);
/// Of these times. If less was used, the machine is slow.
const USED_MIN: Duration = Duration::from_secs(3);
/// Fewer may be those that load the code, unless they take all of [`PATIENCE`].
const CALLS_MIN: u32 = 3;
/// In place of both, for calls that waited behind a long one of their site. They do not load code, and more will
/// follow. A worker with a small part of a processor would take too long to reach the others.
const QUEUED_MIN: Duration = Duration::from_millis(100);
/// Between such calls, for the requests of other routes.
const QUEUE_GAP: Duration = Duration::from_millis(30);
/// How long trials may hold the worker in a row. Other requests wait for so long.
const TRIAL_MAX: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Default)]
pub(super) struct Sample {
    /// Since the sample before.
    pub elapsed: Duration,
    /// Of `elapsed`.
    pub used: Duration,
    pub ticks: u64,
    /// Site and number.
    pub call: Option<(u64, u64)>,
    pub is_trial: bool,
}

/// How badly a worker is held up, from least to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stall {
    #[default]
    None,
    /// Long calls make it late, so that is no overload.
    Held,
    /// They have done so for seconds, whatever part of a processor it gets. The verdict names it.
    Stuck,
    /// It serves nobody, and a slow machine is not the cause.
    Stopped,
}

#[derive(Default)]
pub(super) struct Progress {
    pub stall: Stall,
    last: Sample,
    since_tick: Duration,
    used_since_tick: Duration,
    late_for: Duration,
    /// Grows while the worker is late and in long calls, and falls half as fast at other times.
    held: Duration,
    /// Since `held` was last zero.
    usage: FxHashMap<u64, Usage>,
    used_by_call: Duration,
    /// Whether the call began at the end of a long one of the same site.
    is_queued: bool,
    /// The site of the last long call, and what the worker has used since, by other work or by sleeping.
    last_long: (Option<u64>, Duration),
    used_by_trials: Duration,
}

#[derive(Default)]
struct Usage {
    calls: u32,
    used: Duration,
    used_by_queued: Duration,
}

impl Usage {
    fn is_long(&self) -> bool {
        self.used >= LONG_CALL * self.calls.max(1)
    }
}

impl Progress {
    /// Returns the sites that are to be shed.
    pub fn add(&mut self, sample: Sample) -> Vec<u64> {
        let last = std::mem::replace(&mut self.last, sample);
        if sample.ticks == last.ticks {
            self.since_tick += sample.elapsed;
            self.used_since_tick += sample.used;
        } else {
            (self.since_tick, self.used_since_tick) = (Duration::ZERO, Duration::ZERO);
        }
        self.late_for = self.late_for.saturating_sub(sample.elapsed);
        if self.since_tick >= LATE {
            self.late_for = LATE_HOLD;
        }
        let goes_on = sample.call.is_some() && sample.call == last.call;
        let used = if goes_on { sample.used } else { Duration::ZERO };
        let follows_long_call = !self.used_by_call.is_zero();
        let site = sample.call.map(|(site, _)| site);
        self.used_by_call = if goes_on { self.used_by_call + used } else { used };
        self.note_queue(&sample, goes_on);

        let is_long = site.is_some_and(|site| {
            let usage = self.usage.entry(site).or_default();
            usage.calls = usage.calls.saturating_add(u32::from(!goes_on));
            usage.used += used;
            usage.used_by_queued += used * u32::from(self.is_queued);
            // One slow call among many short ones keeps their average up for a while.
            usage.is_long() && (goes_on || follows_long_call)
        });
        if is_long && self.is_late() {
            self.held = PATIENCE.min(self.held + sample.elapsed);
        } else {
            self.held = self.held.saturating_sub(sample.elapsed / 2);
        }
        if self.held.is_zero() && !goes_on {
            self.usage.clear();
        }
        self.stall = self.judge(is_long);

        // Others also wait while a long call waits for a processor.
        let held = if self.used_by_call > 2 * LONG_CALL {
            sample.elapsed
        } else {
            used
        };
        if !(sample.is_trial && goes_on) {
            self.used_by_trials = self.used_by_trials.saturating_sub(sample.elapsed / 2);
        } else if self.used_by_trials + held < TRIAL_MAX {
            self.used_by_trials += held;
        } else {
            self.used_by_trials = Duration::ZERO;
            return site.into_iter().collect();
        }
        self.blame()
    }

    fn judge(&self, is_in_long_call: bool) -> Stall {
        let stays_stuck = self.stall >= Stall::Stuck && is_in_long_call;
        if self.since_tick >= STOPPED && self.used_since_tick >= USED_MIN {
            Stall::Stopped
        } else if self.held >= PATIENCE - LATE_HOLD && (self.used_by_call >= QUEUED_MIN || stays_stuck) {
            Stall::Stuck
        } else if self.held >= LATE_HOLD {
            Stall::Held
        } else {
            Stall::None
        }
    }

    fn note_queue(&mut self, sample: &Sample, goes_on: bool) {
        let site = sample.call.map(|(site, _)| site);
        if !goes_on {
            self.is_queued = self.last_long.0 == site && self.last_long.1 <= QUEUE_GAP;
        }
        if self.used_by_call > LONG_CALL {
            self.last_long = (site, Duration::ZERO);
        } else {
            self.last_long.1 += sample.used;
        }
    }

    /// The site that has used the most, and those that come near it.
    fn blame(&mut self) -> Vec<u64> {
        let long = || self.usage.iter().filter(|(_, usage)| usage.is_long());
        let used = || long().map(|(_, usage)| usage.used);
        if self.held < PATIENCE {
            return Vec::new();
        }
        let is_much = used().sum::<Duration>() >= USED_MIN;
        let lasts = |usage: &Usage| usage.calls >= CALLS_MIN || usage.used >= PATIENCE;
        let most = used().max().unwrap_or_default();
        let sites: Vec<u64> = long()
            .filter(|(_, usage)| usage.used >= most / 2)
            .filter(|(_, usage)| (is_much && lasts(usage)) || usage.used_by_queued >= QUEUED_MIN)
            .map(|(site, _)| *site)
            .collect();
        if !sites.is_empty() {
            // Others are blamed only if this does not help.
            self.held -= LATE_HOLD;
            self.usage.retain(|site, _| !sites.contains(site));
        }
        sites
    }

    /// The site that runs, and what its call has used.
    pub fn call(&self) -> Option<(u64, Duration)> {
        self.last.call.map(|(site, _)| (site, self.used_by_call))
    }

    pub fn is_late(&self) -> bool {
        !self.late_for.is_zero()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A worker without ticks that gets `percent` of a processor. `call` is what runs at a millisecond.
    fn blamed(for_ms: u64, percent: u32, is_trial: bool, call: impl Fn(u64) -> (u64, u64)) -> Vec<u64> {
        let (mut progress, elapsed) = (Progress::default(), Duration::from_millis(10));
        let sample = |ms| Sample {
            elapsed,
            used: elapsed * percent / 100,
            ticks: 0,
            call: Some(call(ms)),
            is_trial,
        };
        let mut sites: Vec<u64> = (0..for_ms)
            .step_by(10)
            .flat_map(|ms| progress.add(sample(ms)))
            .collect();
        sites.sort_unstable();
        sites.dedup();
        sites
    }

    #[test]
    fn sites_whose_long_calls_hold_the_worker_are_blamed() {
        assert_eq!(blamed(6_000, 100, false, |_| (7, 1)), [7]);
        assert_eq!(blamed(6_000, 100, false, |ms| (7, ms / 50)), [7]);
        assert_eq!(blamed(7_000, 50, false, |ms| (7, ms / 2_000)), [7]);
        assert_eq!(blamed(6_000, 100, false, |ms| (7 + ms / 50 % 2, ms / 50)), [7, 8]);
        let seldom_another = |ms: u64| (if ms % 1_000 < 50 { 8 } else { 7 }, ms / 50);
        assert_eq!(blamed(20_000, 100, false, seldom_another), [7]);
    }

    #[test]
    fn queued_calls_are_blamed_in_time_on_a_small_part_of_a_processor() {
        // Scripts that run to their limit of one second, and patterns that take 50 ms.
        assert_eq!(blamed(8_000, 15, false, |ms| (7, ms / 6_666)), [7]);
        assert_eq!(blamed(6_000, 10, false, |ms| (7, ms / 500)), [7]);
        assert_eq!(blamed(500, 15, true, |_| (7, 1)), [7]);
        // Code that takes a second to load, and short calls after it.
        assert!(blamed(60_000, 15, false, |ms| (7, ms.max(6_666))).is_empty());
    }

    #[test]
    fn short_calls_a_busy_machine_and_a_slow_first_call_are_not_blamed() {
        assert!(blamed(60_000, 100, false, |ms| (7, ms / 5)).is_empty());
        assert!(blamed(60_000, 1, false, |ms| (7, ms / 500)).is_empty());
        assert!(blamed(60_000, 0, false, |_| (7, 1)).is_empty());
        assert!(blamed(60_000, 100, false, |ms| (7, ms.max(4_000))).is_empty());
    }

    #[test]
    fn a_worker_is_stuck_during_its_first_slow_call_unless_it_only_waits_for_a_processor() {
        for (used_ms, expected) in [(10, Stall::Stuck), (0, Stall::None)] {
            let mut progress = Progress::default();
            for _ in 0..50 {
                progress.add(Sample {
                    elapsed: Duration::from_millis(100),
                    used: Duration::from_millis(used_ms),
                    call: Some((7, 1)),
                    ..Sample::default()
                });
            }
            assert_eq!(progress.stall, expected);
            progress.add(Sample::default());
            assert!(progress.stall < Stall::Stuck);
        }
    }

    #[test]
    fn a_trial_with_long_calls_fails_at_once() {
        assert_eq!(blamed(500, 100, true, |ms| (7, ms / 50)), [7]);
        assert!(blamed(20_000, 100, true, |ms| (7, ms)).is_empty());
    }

    #[test]
    fn a_worker_is_stopped_from_some_used_time_without_a_tick_until_the_next_one() {
        let mut progress = Progress::default();
        let mut is_stopped = |used, ticks| {
            progress.add(Sample {
                elapsed: STOPPED,
                used,
                ticks,
                ..Sample::default()
            });
            progress.stall == Stall::Stopped
        };
        assert!(!is_stopped(Duration::ZERO, 0));
        assert!(is_stopped(PATIENCE, 0));
        assert!(!is_stopped(PATIENCE, 1));
    }
}
