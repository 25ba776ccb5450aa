//! The counts of all measures for a set of requests, sessions or TLS handshakes, and the rates that follow from them.

use crate::{
    measure::{Among, Kind, Measure},
    statistics::Share,
};
use std::collections::BTreeMap;
use troop_api_types::{
    signals::{MediaClass, Signal, Signal::*, Signals},
    traffic::TrafficStats,
};

#[derive(Clone, Default)]
pub(crate) struct Outcomes {
    pub successes: u64,
    /// The number of slow requests that are still in progress.
    pub open: u64,
    /// The measures that are compared, none with a count of zero.
    pub measures: BTreeMap<Measure, u64>,
    /// All signals, including the totals that rates are taken from.
    pub signals: Signals,
}

impl Outcomes {
    pub fn of(stats: &TrafficStats) -> Outcomes {
        let signals = &stats.signals;
        let mut outcomes = Outcomes {
            open: signals.get(Late(0)).saturating_sub(signals.get(LateEnded)),
            signals: signals.clone(),
            ..Outcomes::default()
        };
        let mut failed = stats.status_4xx + stats.status_5xx;
        for (signal, count) in signals.iter() {
            if let Some(measure) = Measure::of_signal(signal) {
                failed += count * u64::from(measure.kind() == Kind::Failure);
                outcomes.count(measure, count);
            }
        }
        for error in &stats.errors {
            outcomes.count(Measure::of_error(error), error.count);
        }
        for error in &stats.late_errors {
            outcomes.count(Measure::of_late_error(error), error.count);
        }
        outcomes.successes = (stats.requests + signals.get(Session)).saturating_sub(failed);
        outcomes
    }

    pub fn with(successes: u64) -> Outcomes {
        Outcomes {
            successes,
            ..Outcomes::default()
        }
    }

    pub fn add(&mut self, other: &Outcomes) {
        self.successes += other.successes;
        self.open += other.open;
        self.signals.add_all(&other.signals);
        for (measure, count) in &other.measures {
            self.count(measure.clone(), *count);
        }
    }

    pub fn count(&mut self, measure: Measure, count: u64) {
        if count > 0 {
            *self.measures.entry(measure).or_default() += count;
        }
    }

    pub fn get(&self, measure: &Measure) -> u64 {
        self.measures.get(measure).copied().unwrap_or(0)
    }

    /// Returns the number of successes plus the number of errors whose status satisfies `is_wanted`.
    pub fn requests(&self, is_wanted: impl Fn(u16) -> bool) -> u64 {
        let errors = self.measures.iter().filter(|entry| is_wanted(entry.0.status()));
        self.successes + errors.map(|(_, count)| count).sum::<u64>()
    }

    /// Returns the number of successful responses whose content was counted.
    pub fn contents(&self) -> u64 {
        let classes = 0..MediaClass::ALL.len() as u8;
        classes.map(|class| self.signals.get(Media(class))).sum()
    }

    /// Returns the rate of all failures together.
    pub fn failed_share(&self) -> Share {
        let failures = self
            .measures
            .iter()
            .filter(|entry| entry.0.kind() == Kind::Failure);
        let failures = failures.map(|(_, count)| count).sum();
        Share::of(failures, failures + self.successes)
    }

    pub fn share(&self, measure: &Measure, among: Among) -> Share {
        self.share_of(self.get(measure), among)
    }

    pub fn share_of_signal(&self, signal: Signal, among: Among) -> Share {
        self.share_of(self.signals.get(signal), among)
    }

    /// The rate of a failure ignores all other failures. That way, a scanner or an incident does not dilute it, and fixing a
    /// route that always failed does not look like a rise. Requests in progress count as successes, because long polls fail
    /// sooner than they succeed.
    fn share_of(&self, count: u64, among: Among) -> Share {
        let trials = match among {
            Among::SuccessesAndOwn => count + self.successes + self.open,
            Among::Successes => self.successes,
            Among::Exchanges => self.signals.get(Slow(0)) + self.signals.get(Session),
            Among::Waits => self.open + self.requests(|status| matches!(status, 499 | 504)),
            Among::Upgrades => count + self.signals.get(Upgraded),
            Among::Contents => self.contents(),
            Among::ContentsAndUnmodified => self.contents() + self.signals.get(NotModified),
        };
        Share::of(count, trials)
    }
}
