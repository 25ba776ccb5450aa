//! The retry budget of a service, shared by all workers. Retries are free while one of its backends works. While all
//! fail, only a few requests are retried.
//!
//! Envoy's share of the open requests would refuse the retries that a hung backend among healthy ones needs: its
//! requests are nearly all that are open, and they time out together.

use arc_swap::ArcSwap;
use rustc_hash::FxHashMap;
use std::{
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU8, AtomicU64, Ordering::Relaxed},
    },
};

/// A failure adds this to the score of a backend and a response takes 1, so it rises if more than a third fail.
const FAILURE_SCORE: u8 = 2;
/// Three failures in a row.
const FAILING_SCORE: u8 = 6;
/// Five responses end any history of failures.
const SCORE_MAX: u8 = 10;
/// Addresses come and go. At this number all scores begin anew.
const BACKENDS_MAX: usize = 1024;

/// Requests that are retried at once although all backends fail. Envoy's minimum.
const RESERVE: u8 = 3;
/// Backends that fail at once would never fill the reserve, so it also has a rate, and a burst for sparse traffic.
const RESERVE_INTERVAL_MS: u64 = 1_000;
const RESERVE_BURST: u64 = 20;

type Scores = FxHashMap<SocketAddr, Arc<AtomicU8>>;

#[derive(Debug, Default)]
pub(crate) struct RetryBudget {
    /// Empty until the first failure.
    scores: OnceLock<ArcSwap<Scores>>,
    reserved: AtomicU8,
    /// When the whole burst is available again.
    refilled_at_ms: AtomicU64,
}

/// Allows one request all of its retries.
pub(crate) struct RetryPermit<'a>(&'a RetryBudget);

impl RetryBudget {
    #[inline]
    pub fn responded(&self, backend: SocketAddr) {
        if let Some(scores) = self.scores.get()
            && let Some(score) = scores.load().get(&backend)
        {
            // Writes nothing at 0.
            let _ = score.fetch_update(Relaxed, Relaxed, |score| score.checked_sub(1));
        }
    }

    pub fn failed(&self, backend: SocketAddr) {
        let scores = self.scores.get_or_init(ArcSwap::default);
        if let Some(score) = scores.load().get(&backend) {
            let raised = |score: u8| Some(SCORE_MAX.min(score + FAILURE_SCORE));
            let _ = score.fetch_update(Relaxed, Relaxed, raised);
            return;
        }
        scores.rcu(|known| {
            let mut next = if known.len() < BACKENDS_MAX {
                Scores::clone(known)
            } else {
                Scores::default()
            };
            next.insert(backend, Arc::new(AtomicU8::new(FAILURE_SCORE)));
            next
        });
    }

    pub fn works(&self, backend: SocketAddr) -> bool {
        let score = self
            .scores
            .get()
            .and_then(|scores| scores.load().get(&backend).map(|score| score.load(Relaxed)));
        score.is_none_or(|score| score < FAILING_SCORE)
    }

    /// For a request that has no working backend to go to.
    pub fn reserve(&self, now_ms: u64) -> Option<RetryPermit<'_>> {
        let one_more = |count: u8| (count < RESERVE).then_some(count + 1);
        self.reserved.fetch_update(Relaxed, Relaxed, one_more).ok()?;
        let permit = RetryPermit(self);
        let later = |at_ms: u64| {
            let next = at_ms.max(now_ms) + RESERVE_INTERVAL_MS;
            (next <= now_ms + RESERVE_BURST * RESERVE_INTERVAL_MS).then_some(next)
        };
        self.refilled_at_ms.fetch_update(Relaxed, Relaxed, later).ok()?;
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

    #[test]
    fn a_backend_works_again_after_a_few_responses() {
        let (budget, backend) = (RetryBudget::default(), SocketAddr::from(([127, 0, 0, 1], 80)));
        (0..1_000).for_each(|_| budget.failed(backend));
        assert!(!budget.works(backend));
        (0..5).for_each(|_| budget.responded(backend));
        assert!(budget.works(backend));
    }

    #[test]
    fn the_reserve_is_limited_at_once_and_over_time() {
        let budget = RetryBudget::default();
        let held: Vec<_> = (0..100).filter_map(|_| budget.reserve(0)).collect();
        assert_eq!(held.len(), 3);
        drop(held);
        let in_turn = |now_ms| (0..100).filter(|_| budget.reserve(now_ms).is_some()).count();
        assert_eq!([0, 2_000, 600_000].map(in_turn), [17, 2, 20]);
    }
}
