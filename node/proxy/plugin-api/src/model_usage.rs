//! What a request's calls to language models have used, for the usage reports and for traces.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use troop_telemetry::trace::AttributeValue;

/// The tokens and the cost of a request. A handler stores it under [`MODEL_USAGE`](crate::keys::MODEL_USAGE), and may then
/// add to it up to the `log` phase.
#[derive(Debug, Default)]
pub struct ModelUsage {
    charges: ModelCharges,
    attributes: OnceLock<Vec<(&'static str, AttributeValue)>>,
}

/// What one call to a model adds to the usage reports.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ModelCharge {
    /// The name of the model, or an empty string if it is unknown.
    pub model: String,
    /// The tokens that were sent to the model.
    pub prompt_tokens: u64,
    /// The tokens that the model has generated.
    pub completion_tokens: u64,
    /// The cost, in the currency of the model's prices.
    pub cost: f64,
}

/// The charges of one request. A clone adds to the same list, so a call that is dropped because its client has left can still
/// be charged. The lock is never contended, because only one phase of a request runs at a time.
#[derive(Clone, Debug, Default)]
pub struct ModelCharges(Arc<Mutex<Vec<ModelCharge>>>);

impl ModelCharges {
    /// Adds one call.
    pub fn add(&self, charge: ModelCharge) {
        self.list().push(charge);
    }

    /// Removes and returns the calls that were added so far.
    pub fn take(&self) -> Vec<ModelCharge> {
        std::mem::take(&mut self.list())
    }

    fn list(&self) -> MutexGuard<'_, Vec<ModelCharge>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ModelUsage {
    /// Returns the request's calls that the usage reports have not counted yet.
    pub fn charges(&self) -> &ModelCharges {
        &self.charges
    }

    /// Describes the call that has answered the request, with OpenTelemetry's attributes for models.
    pub fn describe(&self, attributes: Vec<(&'static str, AttributeValue)>) {
        self.attributes.get_or_init(|| attributes);
    }

    /// Returns the attributes for the span of the request.
    pub fn attributes(&self) -> &[(&'static str, AttributeValue)] {
        self.attributes.get().map_or(&[], Vec::as_slice)
    }

    /// Adds one call to a model without a name.
    pub fn add(&self, prompt_tokens: u64, completion_tokens: u64, cost: f64) {
        self.charges.add(ModelCharge {
            model: String::new(),
            prompt_tokens,
            completion_tokens,
            cost,
        });
    }

    /// Returns the prompt tokens, the completion tokens and the cost that were added since the last call.
    pub fn take(&self) -> (u64, u64, f64) {
        let add = |(prompt, completion, cost): (u64, u64, f64), charge: ModelCharge| {
            (
                prompt.saturating_add(charge.prompt_tokens),
                completion.saturating_add(charge.completion_tokens),
                cost + charge.cost,
            )
        };
        self.charges.take().into_iter().fold((0, 0, 0.0), add)
    }
}
