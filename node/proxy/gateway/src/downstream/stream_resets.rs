//! Limits the pace at which a client opens streams and resets them at once (rapid reset, CVE-2023-44487).
//!
//! Such a stream costs the client nothing and the service a request, and it escapes the limit on concurrent streams.
//! Resets are forgotten at the allowed rate, so a connection may have any number of them in its life.

use std::cell::Cell;
use troop_http::Limits;

/// A stream that was open for this long has counted against the limit on concurrent streams, which limits the pace of
/// such streams. The clock advances in ticks of 100 ms, so they were open for at least one tick.
const RAPID_MAX_MS: u64 = 200;
/// The burst allows the resets of this many seconds, besides one for each stream that may be open.
const BURST_S: u64 = 2;
/// Without a limit on the pace, the codec still keeps no more reset streams than this, because each holds its head.
const UNREAD_MAX: u64 = 10_000;

pub(super) struct ResetPace {
    per_s_max: Option<u64>,
    burst: u64,
    /// The resets that are not forgotten yet, in thousandths, and when they were counted.
    recent: Cell<(u64, u64)>,
}

impl ResetPace {
    pub fn new(limits: &Limits) -> Self {
        let per_s_max = limits.http2_resets_per_s_max;
        let burst = per_s_max.map(|per_s| per_s * BURST_S + u64::from(limits.http2_streams_max));
        ResetPace {
            per_s_max,
            burst: burst.unwrap_or(UNREAD_MAX),
            recent: Cell::default(),
        }
    }

    /// How many resets may arrive together, as they do when the worker was busy for a moment.
    pub fn burst(&self) -> usize {
        usize::try_from(self.burst).unwrap_or(usize::MAX)
    }

    /// A stream has ended before its response.
    pub fn count(&self, opened_ms: u64, now_ms: u64) {
        if let Some(per_s) = self.per_s_max
            && now_ms - opened_ms < RAPID_MAX_MS
        {
            let (recent, counted_ms) = self.recent.get();
            let forgotten = (now_ms - counted_ms).saturating_mul(per_s);
            self.recent
                .set((recent.saturating_sub(forgotten) + 1_000, now_ms));
        }
    }

    /// Whether the client is to get `GOAWAY`, which lets its open streams finish.
    pub fn is_exceeded(&self) -> bool {
        self.recent.get().0 > self.burst * 1_000
    }

    /// Whether the client has gone on after `GOAWAY`, so that its connection is to be closed.
    pub fn is_far_exceeded(&self) -> bool {
        self.recent.get().0 > self.burst * 2_000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a minute of resets exceeds the limit.
    fn check(per_s_max: Option<u64>, per_s: u64, open_ms: u64) -> bool {
        let pace = ResetPace::new(&Limits {
            http2_resets_per_s_max: per_s_max,
            ..Limits::default()
        });
        (0..60 * per_s).any(|number| {
            let opened_ms = number * 1_000 / per_s;
            pace.count(opened_ms, opened_ms + open_ms);
            pace.is_exceeded()
        })
    }

    #[test]
    fn only_rapid_resets_above_the_rate_exceed_the_limit() {
        assert!(!check(Some(200), 200, 0));
        assert!(check(Some(200), 220, 0));
        assert!(!check(Some(200), 600, 200));
        assert!(!check(None, 1_000, 0));
    }
}
