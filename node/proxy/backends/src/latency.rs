//! Times an attempt for the `latency` algorithm. One that is dropped without an outcome, because its client has left or
//! a timeout of the route has passed, shows that the backend takes at least so long.

use crate::clock::now_ms;
use std::{sync::Arc, time::Duration};
use troop_balancer::{BackendStats, Backends};

/// A failure counts as so many times the mean latency, which takes 23 s to decay.
const FAILURE_FACTOR: f32 = 10.0;
/// The other backends may not have been measured yet.
const FAILURE_MIN_MS: f32 = 100.0;

pub struct TimedAttempt {
    /// `None` when nothing more is to be recorded.
    stats: Option<Arc<BackendStats>>,
    began_ms: u64,
}

impl TimedAttempt {
    pub fn begin(stats: &Arc<BackendStats>) -> Self {
        TimedAttempt {
            stats: Some(Arc::clone(stats)),
            began_ms: now_ms(),
        }
    }

    pub fn succeeded(mut self) {
        if let Some(stats) = self.stats.take() {
            let now = now_ms();
            // The latency of another backend could never decay below 0.
            let took_ms = now.saturating_sub(self.began_ms).max(1);
            stats.record_latency(now, u32::try_from(took_ms).unwrap_or(u32::MAX));
        }
    }

    /// A backend that fails at once must not look fast. `timeout` limits how far failures raise each other's cost.
    pub fn failed(self, backends: &Backends, timeout: Duration) {
        if let Some(stats) = &self.stats {
            let now = now_ms();
            let cost_ms = (backends.mean_latency(now) * FAILURE_FACTOR).max(FAILURE_MIN_MS);
            stats.raise_latency(now, cost_ms.min(timeout.as_millis() as f32));
        }
    }

    /// The outcome says nothing about the backend.
    pub fn discard(mut self) {
        self.stats = None;
    }
}

impl Drop for TimedAttempt {
    fn drop(&mut self) {
        if let Some(stats) = &self.stats {
            let now = now_ms();
            stats.raise_latency(now, now.saturating_sub(self.began_ms) as f32);
        }
    }
}
