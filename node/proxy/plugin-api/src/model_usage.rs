//! What a request's calls to language models have used, for the usage reports.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The tokens and the cost of a request. A handler stores it under [`MODEL_USAGE`](crate::keys::MODEL_USAGE), and may then
/// add to it up to the `log` phase.
#[derive(Debug, Default)]
pub struct ModelUsage {
    prompt_tokens: AtomicU64,
    completion_tokens: AtomicU64,
    /// The bits of an `f64`. Only one phase of a request runs at a time.
    cost: AtomicU64,
}

impl ModelUsage {
    /// Adds one call.
    pub fn add(&self, prompt_tokens: u64, completion_tokens: u64, cost: f64) {
        self.prompt_tokens.fetch_add(prompt_tokens, Relaxed);
        self.completion_tokens.fetch_add(completion_tokens, Relaxed);
        self.cost.store(
            (f64::from_bits(self.cost.load(Relaxed)) + cost).to_bits(),
            Relaxed,
        );
    }

    /// Returns the prompt tokens, the completion tokens and the cost that were added since the last call.
    pub fn take(&self) -> (u64, u64, f64) {
        let take = |sum: &AtomicU64| sum.swap(0, Relaxed);
        (
            take(&self.prompt_tokens),
            take(&self.completion_tokens),
            f64::from_bits(take(&self.cost)),
        )
    }
}
