//! The health, active requests and latency of one backend, shared by all workers without locks.
//!
//! The latency is a time-weighted exponential moving average. It decays while a backend gets no requests, until the
//! backend is tried again. Kong: its `latency` algorithm detects in the same way that a slow backend has recovered.

use crate::{
    faults::RecentFaults,
    health::{BackendHealth, HealthChange, Limits, Report},
};
use std::sync::{
    Arc,
    atomic::{
        AtomicU64,
        Ordering::{AcqRel, Acquire, Relaxed},
    },
};
use troop_stdx::clock::MonotonicTime;

/// The time constant of the latency average. Kong: after this time, an old measurement has about a third of its weight.
const DECAY_MS: f32 = 10_000.0;

/// The fraction of its weight with which a backend begins its slow start, as in Envoy.
const SLOW_START_MIN: f64 = 0.1;

/// A backend that has not responded for this many times its usual latency may have stopped. Normal variation stays
/// below that.
const OVERDUE_FACTOR: f32 = 3.0;

#[derive(Debug, Default)]
pub struct BackendStats {
    pub health: SharedHealth,
    pub faults: RecentFaults,
    /// The active requests in the lower half, and all requests that have begun in the upper half, which wraps. One
    /// addition updates both.
    requests: AtomicU64,
    latency: AtomicU64,
    /// The time of the backend's last good response, or of the first request after an idle period.
    silent_since_ms: AtomicU64,
    /// When passive checks ejected the backend, or when its last probe request began. It is 0 if the backend is up, or
    /// is down for another reason.
    ejected_at_ms: AtomicU64,
    /// When the backend's slow start began, or 0 if it had none.
    started_at_ms: AtomicU64,
}

/// Health as one atomic word, which is updated by compare-and-swap. A report that changes nothing, the usual
/// case, writes nothing.
#[derive(Debug, Default)]
pub struct SharedHealth(AtomicU64);

/// A guard that counts as one active request of the backend until it is dropped.
#[derive(Debug)]
pub struct ActiveRequest(Arc<BackendStats>);

/// Average latency, and when it was last updated.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct LatencyAverage {
    average_ms: f32,
    /// The lower half of a [`MonotonicTime`], which wraps.
    at_ms: u32,
}

impl BackendStats {
    /// Creates the statistics for a new backend, which starts with `latency`, the average latency of the other
    /// backends.
    pub(crate) fn starting_at(latency: Option<LatencyAverage>) -> Self {
        BackendStats {
            latency: AtomicU64::new(latency.map_or(0, LatencyAverage::pack)),
            ..BackendStats::default()
        }
    }

    pub(crate) fn start_slowly(&self, now: MonotonicTime) {
        self.started_at_ms.store(now.as_ms(), Relaxed);
    }

    /// Returns the fraction of its weight that the backend currently has because of slow start.
    pub(crate) fn weight_factor(&self, now: MonotonicTime, slow_start_ms: u64) -> f64 {
        match (self.started_at_ms.load(Relaxed), slow_start_ms) {
            (0, _) | (_, 0) => 1.0,
            (at_ms, _) => {
                (now.as_ms().saturating_sub(at_ms) as f64 / slow_start_ms as f64).clamp(SLOW_START_MIN, 1.0)
            }
        }
    }

    /// Marks the backend as ejected at that time. `None` clears the ejection, which also ends its probe requests.
    pub fn set_ejected(&self, at: Option<MonotonicTime>) {
        self.ejected_at_ms
            .store(at.map_or(0, MonotonicTime::as_ms), Relaxed);
    }

    pub fn is_ejected(&self) -> bool {
        self.ejected_at_ms.load(Relaxed) != 0
    }

    /// Claims the next probe request for an ejected backend. Returns true for one caller per interval, so a probe that
    /// never ends does not block the next one.
    pub(crate) fn begin_recovery_probe(&self, now: MonotonicTime, interval_ms: u64) -> bool {
        let next = |at_ms: u64| (at_ms != 0 && now.as_ms() >= at_ms + interval_ms).then_some(now.as_ms());
        self.ejected_at_ms.try_update(Relaxed, Relaxed, next).is_ok()
    }

    /// The number of active requests.
    pub fn open(&self) -> u32 {
        self.requests.load(Relaxed) as u32
    }

    /// The number of requests that have begun, modulo 2^32.
    pub fn begun(&self) -> u32 {
        (self.requests.load(Relaxed) >> u32::BITS) as u32
    }

    pub fn begin_request(self: &Arc<Self>) -> ActiveRequest {
        self.requests.fetch_add(1 << u32::BITS | 1, Relaxed);
        ActiveRequest(Arc::clone(self))
    }

    /// Restarts the measurement of the backend's silence if it has no active requests, so that idle time does not
    /// count. Call this before [`Self::begin_request`].
    pub(crate) fn expect_response(&self, now: MonotonicTime) {
        if self.open() == 0 {
            self.silent_since_ms.store(now.as_ms(), Relaxed);
        }
    }

    /// Whether the backend should have responded by now. This is always true if its latency was never measured or has
    /// decayed to zero.
    pub(crate) fn is_overdue(&self, now: MonotonicTime, latency_ms: f32) -> bool {
        let silent_ms = now.as_ms().saturating_sub(self.silent_since_ms.load(Relaxed));
        silent_ms.max(1) as f32 > latency_ms * OVERDUE_FACTOR
    }

    /// Adds a response time to the average.
    pub fn record_latency(&self, now: MonotonicTime, took_ms: u32) {
        self.silent_since_ms.store(now.as_ms(), Relaxed);
        let now = wrapped(now.as_ms());
        let next = |word| {
            let latency = match LatencyAverage::unpack(word) {
                Some(latency) => latency.decayed_towards(now, took_ms as f32),
                None => LatencyAverage {
                    average_ms: took_ms as f32,
                    at_ms: now,
                },
            };
            Some(latency.pack())
        };
        // `next` always returns `Some`.
        let _ = self.latency.try_update(Relaxed, Relaxed, next);
    }

    /// Raises the latency to at least `at_least_ms` after an attempt without a good response. The value is set
    /// directly, because a time-weighted average would hardly move.
    pub fn raise_latency(&self, now: MonotonicTime, at_least_ms: f32) {
        if self.latency_now(now) < at_least_ms {
            let raised = LatencyAverage {
                average_ms: at_least_ms,
                at_ms: wrapped(now.as_ms()),
            };
            self.latency.store(raised.pack(), Relaxed);
        }
    }

    /// The average, decayed until now; zero when nothing was measured.
    pub(crate) fn latency_now(&self, now: MonotonicTime) -> f32 {
        self.latency().map_or(0.0, |latency| {
            latency.decayed_towards(wrapped(now.as_ms()), 0.0).average_ms
        })
    }

    pub(crate) fn latency(&self) -> Option<LatencyAverage> {
        LatencyAverage::unpack(self.latency.load(Relaxed))
    }
}

impl SharedHealth {
    pub fn load(&self) -> BackendHealth {
        BackendHealth::unpack(self.0.load(Acquire))
    }

    /// Counts the result of a check or request, and returns the change if the backend went up or down. Among concurrent
    /// callers, only one gets the change.
    pub fn report(&self, report: Report, limits: &Limits) -> Option<HealthChange> {
        self.change(|health| health.report(report, limits))
    }

    /// Sets the health by hand.
    pub fn set(&self, up: bool) -> Option<HealthChange> {
        self.change(|health| health.set(up))
    }

    /// Notes the result of an active check. Returns whether it was the backend's first one, or the first that has passed.
    pub fn note_check(&self, has_passed: bool) -> bool {
        self.change(|health| health.note_check(has_passed))
    }

    /// Takes over the health that the same address has in another list.
    pub fn copy_from(&self, other: &SharedHealth) {
        self.change(|health| *health = other.load());
    }

    pub(crate) fn require_check(&self) {
        self.change(BackendHealth::require_check);
    }

    fn change<T>(&self, mut change: impl FnMut(&mut BackendHealth) -> T) -> T {
        let mut seen = self.0.load(Acquire);
        loop {
            let mut health = BackendHealth::unpack(seen);
            let outcome = change(&mut health);
            let next = health.pack();
            if next == seen {
                return outcome;
            }
            match self.0.compare_exchange_weak(seen, next, AcqRel, Acquire) {
                Ok(_) => return outcome,
                Err(newer) => seen = newer,
            }
        }
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        self.0.requests.fetch_sub(1, Relaxed);
    }
}

impl LatencyAverage {
    /// Returns the mean of several averages, which is the initial latency of a new backend.
    pub(crate) fn mean(of: impl Iterator<Item = LatencyAverage>) -> Option<LatencyAverage> {
        let (mut sum, mut count, mut at_ms) = (0.0, 0.0, 0);
        for latency in of {
            sum += latency.average_ms;
            count += 1.0;
            at_ms = latency.at_ms;
        }
        (count > 0.0).then(|| LatencyAverage {
            average_ms: sum / count,
            at_ms,
        })
    }

    fn decayed_towards(self, now: u32, towards_ms: f32) -> LatencyAverage {
        // A clock that went backwards would look like a very long interval, so treat it as zero.
        let since = match now.wrapping_sub(self.at_ms) {
            since if since > u32::MAX / 2 => 0,
            since => since,
        };
        let old = (-(since as f32) / DECAY_MS).exp();
        LatencyAverage {
            average_ms: self.average_ms * old + towards_ms * (1.0 - old),
            at_ms: now,
        }
    }

    /// Packs the average into one word. The result is never zero, which means "not measured".
    fn pack(self) -> u64 {
        let average = u64::from(self.average_ms.max(f32::MIN_POSITIVE).to_bits());
        average << 32 | u64::from(self.at_ms)
    }

    fn unpack(word: u64) -> Option<LatencyAverage> {
        let average = u32::try_from(word >> 32).expect("invariant: the upper half of a word");
        (average != 0).then(|| LatencyAverage {
            average_ms: f32::from_bits(average),
            at_ms: wrapped(word),
        })
    }
}

fn wrapped(word: u64) -> u32 {
    u32::try_from(word & u64::from(u32::MAX)).expect("invariant: the lower half of a word")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::thread;

    #[test]
    fn concurrent_reports_add_up_and_one_worker_sees_the_change() {
        let health = Arc::new(SharedHealth::default());
        let limits = Limits {
            tcp_failures: 200,
            ..Limits::default()
        };
        let workers: Vec<_> = (0..4)
            .map(|_| {
                let health = Arc::clone(&health);
                thread::spawn(move || {
                    (0..50)
                        .filter_map(|_| health.report(Report::TcpFailure, &limits))
                        .count()
                })
            })
            .collect();
        let turns: usize = workers.into_iter().map(|w| w.join().unwrap()).sum();
        assert_eq!(turns, 1);
        assert!(!health.load().is_up());
        assert_eq!(health.set(true), Some(HealthChange::CameUp));
        assert_eq!(health.load(), BackendHealth::default());
    }

    #[test]
    fn a_request_is_active_until_its_guard_is_dropped() {
        let stats = Arc::new(BackendStats::default());
        let (first, second) = (stats.begin_request(), stats.begin_request());
        assert_eq!(stats.open(), 2);
        drop(first);
        assert_eq!(stats.open(), 1);
        drop(second);
        assert_eq!(stats.open(), 0);
    }

    /// Records `samples` as pairs of time and duration, and checks that the average at time `at` is within `expected`.
    fn check(samples: &[(u64, u32)], at: u64, expected: std::ops::Range<f32>) {
        let stats = BackendStats::default();
        samples
            .iter()
            .for_each(|(when, took)| stats.record_latency(MonotonicTime::from_ms(*when), *took));
        let latency = stats.latency_now(MonotonicTime::from_ms(at));
        assert!(expected.contains(&latency), "{samples:?} at {at}: {latency}");
    }

    #[test]
    fn the_average_latency_decays_without_requests() {
        check(&[], 0, 0.0..0.001);
        check(&[(0, 100)], 0, 99.0..101.0);
        // After ten seconds, the old value has about a third of its weight.
        check(&[(0, 100), (10_000, 400)], 10_000, 280.0..300.0);
        check(&[(0, 100)], 10_000, 36.0..37.5);
        check(&[(0, 100)], 120_000, 0.0..0.01);
    }

    #[test]
    fn the_average_latency_survives_a_clock_that_wraps_or_steps_back() {
        let wrap = u64::from(u32::MAX);
        check(&[(wrap, 100)], wrap + 10, 99.0..101.0);
        check(&[(5_000, 100)], 4_000, 99.0..101.0);
    }
}
