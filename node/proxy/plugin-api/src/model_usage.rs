//! What a request's calls to language models have used, for the usage reports and for traces.

use std::sync::{
    OnceLock,
    atomic::{AtomicU64, Ordering::Relaxed},
};
use troop_telemetry::trace::AttributeValue;

/// The tokens and the cost of a request. A handler stores it under [`MODEL_USAGE`](crate::keys::MODEL_USAGE), and may then
/// add to it up to the `log` phase.
#[derive(Debug, Default)]
pub struct ModelUsage {
    prompt_tokens: AtomicU64,
    completion_tokens: AtomicU64,
    /// The bits of an `f64`. Only one phase of a request runs at a time.
    cost: AtomicU64,
    attributes: OnceLock<Vec<(&'static str, AttributeValue)>>,
}

impl ModelUsage {
    /// Describes the call that has answered the request, with OpenTelemetry's attributes for models.
    pub fn describe(&self, attributes: Vec<(&'static str, AttributeValue)>) {
        self.attributes.get_or_init(|| attributes);
    }

    /// Returns the attributes for the span of the request.
    pub fn attributes(&self) -> &[(&'static str, AttributeValue)] {
        self.attributes.get().map_or(&[], Vec::as_slice)
    }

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
