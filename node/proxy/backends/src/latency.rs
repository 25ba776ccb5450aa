//! Measures an attempt's duration for the `latency` algorithm. If an attempt is dropped without a result, because its
//! client disconnected or a route's timeout expired, the elapsed time counts as a lower bound on the backend's latency.

use std::{sync::Arc, time::Duration};
use troop_balancer::{BackendStats, Backends};
use troop_stdx::clock::MonotonicTime;

/// A failed attempt counts as this many times the mean latency. That penalty takes 23 s to decay.
const FAILURE_FACTOR: f32 = 10.0;
/// The minimum latency that a failure counts as. It is needed because the other backends may not have been measured
/// yet.
const FAILURE_MIN_MS: f32 = 100.0;

pub struct TimedAttempt {
    /// The backend's statistics, or `None` once nothing more is to be recorded.
    stats: Option<Arc<BackendStats>>,
    began: MonotonicTime,
}

impl TimedAttempt {
    pub fn begin(stats: &Arc<BackendStats>) -> Self {
        TimedAttempt {
            stats: Some(Arc::clone(stats)),
            began: MonotonicTime::now(),
        }
    }

    pub fn succeeded(mut self) {
        if let Some(stats) = self.stats.take() {
            let now = MonotonicTime::now();
            // Record at least 1 ms, because no other backend's latency could ever decay below 0.
            let took_ms = now.ms_since(self.began).max(1);
            stats.record_latency(now, u32::try_from(took_ms).unwrap_or(u32::MAX));
        }
    }

    /// Records a failure as a high latency, so that a backend that fails immediately does not look fast. The penalty
    /// depends on the mean latency, so `timeout` caps it to keep failures from escalating each other.
    pub fn failed(self, backends: &Backends, timeout: Duration) {
        if let Some(stats) = &self.stats {
            let now = MonotonicTime::now();
            let cost_ms = (backends.mean_latency(now) * FAILURE_FACTOR).max(FAILURE_MIN_MS);
            stats.raise_latency(now, cost_ms.min(timeout.as_millis() as f32));
        }
    }

    /// Records nothing. Use this when the attempt's result says nothing about the backend.
    pub fn discard(mut self) {
        self.stats = None;
    }
}

impl Drop for TimedAttempt {
    fn drop(&mut self) {
        if let Some(stats) = &self.stats {
            let now = MonotonicTime::now();
            stats.raise_latency(now, now.ms_since(self.began) as f32);
        }
    }
}
