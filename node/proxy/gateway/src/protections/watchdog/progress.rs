//! Judges one worker by samples of what it does. There is one rule: a worker that uses time and does not get to its
//! timer is stuck.
//!
//! A worker *uses* time while it computes or blocks. Waiting for a processor is no use, so a busy machine blames nobody.

use std::time::Duration;

/// A worker without a tick for this long is stuck. Scripts are ended long before, and a fault is to be named within 10 s.
const STUCK: Duration = Duration::from_secs(4);
/// The worker must have used this much of that time. Otherwise the machine is slow.
const USED_MIN: Duration = Duration::from_millis(1_500);
/// From this time without a tick on, the worker is measured even if it is in no plugin.
const LATE: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, Default)]
pub(super) struct Sample {
    /// Since the sample before.
    pub elapsed: Duration,
    /// Of `elapsed`.
    pub used: Duration,
    pub ticks: u64,
    /// Site and number.
    pub call: Option<(u64, u64)>,
}

/// How badly a worker is held up, from least to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stall {
    #[default]
    None,
    /// The verdict names it.
    Stuck,
    /// It has been stuck for twice as long. A node whose workers are all stopped is taken out of service.
    Stopped,
}

#[derive(Default)]
pub(super) struct Progress {
    pub stall: Stall,
    last: Sample,
    since_tick: Duration,
    used_since_tick: Duration,
}

impl Progress {
    /// Returns what the current call has used since the sample before, if it was running then too.
    pub fn add(&mut self, sample: Sample) -> Duration {
        let last = std::mem::replace(&mut self.last, sample);
        if sample.ticks == last.ticks {
            self.since_tick += sample.elapsed;
            self.used_since_tick += sample.used;
        } else {
            (self.since_tick, self.used_since_tick) = (Duration::ZERO, Duration::ZERO);
        }
        let has_lasted =
            |times: u32| self.since_tick >= STUCK * times && self.used_since_tick >= USED_MIN * times;
        self.stall = if has_lasted(2) {
            Stall::Stopped
        } else if has_lasted(1) {
            Stall::Stuck
        } else {
            Stall::None
        };
        let goes_on = sample.call.is_some() && sample.call == last.call;
        if goes_on { sample.used } else { Duration::ZERO }
    }

    /// The site that runs.
    pub fn site(&self) -> Option<u64> {
        self.last.call.map(|(site, _)| site)
    }

    pub fn is_late(&self) -> bool {
        self.since_tick >= LATE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(100);

    #[test]
    fn a_worker_without_ticks_is_stuck_until_the_next_one_unless_it_only_waits_for_a_processor() {
        for (samples, used_percent, expected) in [
            (39, 100, Stall::None),
            (40, 100, Stall::Stuck),
            (80, 50, Stall::Stopped),
            (600, 1, Stall::None),
        ] {
            let mut progress = Progress::default();
            let sample = Sample {
                elapsed: INTERVAL,
                used: INTERVAL * used_percent / 100,
                ..Sample::default()
            };
            (0..samples).for_each(|_| _ = progress.add(sample));
            assert_eq!(progress.stall, expected, "{samples} {used_percent}");
            progress.add(Sample { ticks: 1, ..sample });
            assert_eq!(progress.stall, Stall::None);
        }
    }

    #[test]
    fn only_the_time_between_two_samples_of_one_call_counts_for_it() {
        let mut progress = Progress::default();
        let used = [None, None, Some((7, 1)), Some((7, 1)), Some((7, 2))].map(|call| {
            let sample = Sample {
                used: INTERVAL,
                call,
                ..Sample::default()
            };
            progress.add(sample).as_millis()
        });
        assert_eq!(used, [0, 0, 0, 100, 0]);
    }
}
