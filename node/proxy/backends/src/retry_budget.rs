//! The retry budget of a service, shared by all workers. It keeps retries from multiplying the load on a failing
//! service.
//!
//! While the service responds to no request at all, only a few requests are retried. The others wait for as long as
//! their retries would have taken, and are retried as soon as any request gets a response. While most attempts fail,
//! each request gets only a few retries.

use crate::failure_streak::FailureStreak;
use std::{
    sync::atomic::{AtomicU8, AtomicU64, Ordering::Relaxed},
    time::Duration,
};
use tokio::time::sleep;
use troop_http::timer::TICK;
use troop_stdx::clock::MonotonicTime;

/// A service counts as silent once attempts have been failing for this long without any response. Until then retries
/// are not limited, so a retry to another target or a quick second attempt is never delayed.
const SILENCE_MIN_MS: u64 = 1_000;
/// The number of requests that may be retrying concurrently while the service is silent. Envoy uses the same minimum.
const RESERVE: u8 = 3;
/// While a service is silent, retry permits are also rate-limited to one per this interval, because backends that fail
/// immediately would never reach the concurrency limit. `RESERVE_BURST` allows a burst for sparse traffic.
const RESERVE_INTERVAL_MS: u64 = 1_000;
const RESERVE_BURST: u64 = 20;

#[derive(Debug, Default)]
pub struct RetryBudget {
    pub streak: FailureStreak,
    /// The time of the first failure since the last response, or 0 if there was none.
    failing_since_ms: AtomicU64,
    reserved: AtomicU8,
    /// The time at which the rate limit's full burst will be available again.
    refilled_at_ms: AtomicU64,
}

/// A permit that allows one request to use all of its retries while the service is silent.
pub struct RetryPermit<'a>(&'a RetryBudget);

impl RetryBudget {
    /// Records that the service has responded. While the service is healthy nothing is written, so workers do not
    /// contend for the cache line.
    #[inline]
    pub fn responded(&self) {
        if self.failing_since_ms.load(Relaxed) != 0 {
            self.failing_since_ms.store(0, Relaxed);
        }
    }

    pub fn failed(&self, now: MonotonicTime) {
        _ = self
            .failing_since_ms
            .compare_exchange(0, now.as_ms(), Relaxed, Relaxed);
    }

    /// Waits until the request may be retried, and returns false if that does not happen within `wait_max`. A request
    /// that is retried while the service is silent gets a `permit`, which it keeps until its last attempt has ended.
    pub async fn admit<'a>(
        &'a self,
        permit: &mut Option<RetryPermit<'a>>,
        wait_max: Duration,
        now: impl Fn() -> MonotonicTime,
    ) -> bool {
        let mut time_left = wait_max;
        while permit.is_none() && self.is_silent(now()) {
            *permit = self.reserve(now());
            if permit.is_none() {
                if time_left.is_zero() {
                    return false;
                }
                // Poll once per tick, because a wait queue shared by all workers would need a lock.
                sleep(time_left.min(TICK)).await;
                time_left = time_left.saturating_sub(TICK);
            }
        }
        true
    }

    fn is_silent(&self, now: MonotonicTime) -> bool {
        let since_ms = self.failing_since_ms.load(Relaxed);
        since_ms != 0 && now.as_ms() >= since_ms + SILENCE_MIN_MS
    }

    fn reserve(&self, now: MonotonicTime) -> Option<RetryPermit<'_>> {
        let one_more = |count: u8| (count < RESERVE).then_some(count + 1);
        self.reserved.try_update(Relaxed, Relaxed, one_more).ok()?;
        let permit = RetryPermit(self);
        let later = |at_ms: u64| {
            let next = at_ms.max(now.as_ms()) + RESERVE_INTERVAL_MS;
            (next <= now.as_ms() + RESERVE_BURST * RESERVE_INTERVAL_MS).then_some(next)
        };
        self.refilled_at_ms.try_update(Relaxed, Relaxed, later).ok()?;
        Some(permit)
    }
}

impl Drop for RetryPermit<'_> {
    fn drop(&mut self) {
        self.0.reserved.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn a_retry_waits_until_the_service_responds_or_its_time_is_over() {
        let (budget, began) = (RetryBudget::default(), Instant::now());
        let now = || MonotonicTime::from_ms(began.elapsed().as_millis() as u64 + 1);
        let admit = async |wait_s| {
            let is_admitted = budget.admit(&mut None, Duration::from_secs(wait_s), now).await;
            (is_admitted, began.elapsed().as_secs())
        };
        let _held: Vec<_> = (0..RESERVE)
            .map(|_| budget.reserve(MonotonicTime::default()))
            .collect();
        budget.failed(now());
        assert_eq!(admit(5).await, (true, 0), "the service has only begun to fail");
        sleep(Duration::from_secs(1)).await;
        assert_eq!(admit(5).await, (false, 6));
        let responding = async {
            sleep(Duration::from_secs(2)).await;
            budget.responded();
        };
        assert_eq!(tokio::join!(admit(5), responding).0, (true, 8));
    }

    #[test]
    fn the_reserve_is_limited_at_once_and_over_time() {
        let budget = RetryBudget::default();
        let held: Vec<_> = (0..100)
            .filter_map(|_| budget.reserve(MonotonicTime::default()))
            .collect();
        assert_eq!(held.len(), 3);
        drop(held);
        let in_turn = |now_ms| {
            (0..100)
                .filter(|_| budget.reserve(MonotonicTime::from_ms(now_ms)).is_some())
                .count()
        };
        assert_eq!([0, 2_000, 600_000].map(in_turn), [17, 2, 20]);
    }
}
