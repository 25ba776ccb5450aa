//! What stands between the plugins that limit calls of models and those that make them.
//! A limit runs first and knows the client, but not yet the model. So it leaves a [`CallLimit`] with the request. Each
//! call asks all of them before it is sent, and tells them afterwards what it took.

use super::json::Json;
use futures_util::future::LocalBoxFuture;
use serde::Deserialize;
use std::sync::Arc;
use troop_plugin_api::{Edits, PluginError, Reason, Refused, Reply, Shared};
use troop_plugins_shared::{stop::Stop, usage};
use troop_schema::Field;

/// The name under which the limits of a request are shared.
const NAME: &str = "ai limits";

/// English has about four bytes in a token, Chinese about three. Words would not do: a text need not have spaces.
const BYTES_PER_TOKEN: u64 = 3;

/// The most that a picture or a file is estimated at. Providers count about this much for a large picture.
const MEDIUM_MAX_TOKENS: u64 = 2_000;

/// What the largest models write in one response, and the most responses that OpenAI gives to one request.
const COMPLETION_MAX_TOKENS: u64 = 131_072;
const CHOICES_MAX: u64 = 128;

/// Costs are counted in millionths, as prices are those of a million tokens.
const MILLION: f64 = 1_000_000.0;

/// Of a million tokens.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Prices {
    pub input: f64,
    pub output: f64,
    pub cache_read: f64,
    pub cache_write: f64,
}

impl Prices {
    /// What the tokens cost, in millionths.
    pub fn of(self, tokens: Tokens) -> f64 {
        let uncached = tokens
            .prompt
            .saturating_sub(tokens.cache_read.saturating_add(tokens.cache_write));
        uncached as f64 * self.input
            + tokens.cache_read as f64 * self.cache_read
            + tokens.cache_write as f64 * self.cache_write
            + tokens.completion as f64 * self.output
    }
}

/// What a limit counts.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Measure {
    #[default]
    TotalTokens,
    PromptTokens,
    CompletionTokens,
    Cost,
}

impl Measure {
    /// The position is part of stored budgets.
    pub const ALL: [Measure; 4] = [
        Measure::TotalTokens,
        Measure::PromptTokens,
        Measure::CompletionTokens,
        Measure::Cost,
    ];

    pub fn field() -> Field {
        Field::string()
            .required()
            .default("total_tokens")
            .one_of(Measure::ALL.map(Measure::name))
            .describe(
                "What counts toward the limit: all tokens, prompt tokens, completion tokens or the cost. \
                 `cost` requires the model's prices, `input_cost` and `output_cost`, in `ai-proxy` or \
                 `ai-proxy-advanced`.",
            )
    }

    pub fn name(self) -> &'static str {
        match self {
            Measure::TotalTokens => "total_tokens",
            Measure::PromptTokens => "prompt_tokens",
            Measure::CompletionTokens => "completion_tokens",
            Measure::Cost => "cost",
        }
    }

    /// Counted units in one that users see.
    pub fn scale(self) -> f64 {
        if self == Measure::Cost { MILLION } else { 1.0 }
    }

    /// In counted units, rounded up.
    pub fn amount(self, tokens: Tokens, prices: Prices) -> u64 {
        /// A product such as 10 × 0.1 may be a trace too large.
        const ROUNDING_ERROR: f64 = 1e-6;
        match self {
            Measure::TotalTokens => tokens.prompt.saturating_add(tokens.completion),
            Measure::PromptTokens => tokens.prompt,
            Measure::CompletionTokens => tokens.completion,
            Measure::Cost => (prices.of(tokens) - ROUNDING_ERROR).ceil() as u64,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tokens {
    pub prompt: u64,
    pub completion: u64,
    /// Both are parts of the prompt.
    pub cache_read: u64,
    pub cache_write: u64,
}

impl Tokens {
    pub fn uncached(prompt: u64, completion: u64) -> Self {
        Tokens {
            prompt,
            completion,
            ..Tokens::default()
        }
    }
}

/// What a request may take, as far as it tells.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Demand {
    /// An estimate.
    pub prompt_tokens: u64,
    /// Of each choice.
    completion_max_tokens: Option<u64>,
    choices: u64,
    /// The response will come before the model has run, and without a count.
    pub is_in_background: bool,
}

impl Demand {
    /// Of a request in any format. `max_tokens` is that of the configuration, if it replaces the request's.
    pub fn of(request: &Json, max_tokens: Option<i64>) -> Self {
        let holders = [request, &request["generationConfig"], &request["inferenceConfig"]];
        let largest = |names: &[&str]| {
            let of = |holder: &&Json| names.iter().filter_map(|name| holder[*name].as_count()).max();
            holders.iter().filter_map(of).max().filter(|count| *count > 0)
        };
        let configured = max_tokens.and_then(|tokens| u64::try_from(tokens).ok());
        let limits = [
            "max_tokens",
            "max_completion_tokens",
            "max_output_tokens",
            "maxOutputTokens",
            "maxTokens",
        ];
        Demand {
            prompt_tokens: tokens_of_bytes(prompt_bytes("", request)),
            completion_max_tokens: configured.or_else(|| largest(&limits)),
            choices: largest(&["n", "best_of", "candidateCount"]).unwrap_or(1),
            is_in_background: request["background"].is_true(),
        }
    }

    /// `unlimited_tokens` stands for the completion of a request that sets no maximum.
    pub fn tokens(self, unlimited_tokens: u64) -> Tokens {
        let each = self
            .completion_max_tokens
            .map(|tokens| tokens.min(COMPLETION_MAX_TOKENS));
        Tokens {
            prompt: self.prompt_tokens,
            completion: each.unwrap_or(unlimited_tokens) * self.choices.clamp(1, CHOICES_MAX),
            ..Tokens::default()
        }
    }
}

/// All texts count, also those of tools and schemas with the names of their members.
fn prompt_bytes(name: &str, value: &Json) -> u64 {
    match value {
        Json::String(text) if matches!(name, "url" | "image_url" | "data" | "bytes" | "file_data") => {
            (text.len() as u64).min(MEDIUM_MAX_TOKENS * BYTES_PER_TOKEN)
        }
        Json::String(text) => text.len() as u64,
        Json::List(items) => items.iter().map(|item| prompt_bytes(name, item)).sum(),
        Json::Object(_) => {
            let members = value.members();
            members
                .map(|(name, value)| name.len() as u64 + prompt_bytes(name, value))
                .sum()
        }
        // A prompt may be a list of tokens.
        Json::Null | Json::Bool(_) | Json::Number(_) => BYTES_PER_TOKEN,
    }
}

pub(crate) fn tokens_of_bytes(bytes: u64) -> u64 {
    bytes.div_ceil(BYTES_PER_TOKEN)
}

/// A call that is about to be sent.
pub(crate) struct PlannedCall<'a> {
    pub provider: &'a str,
    pub model: &'a str,
    pub prices: Option<Prices>,
    pub demand: Demand,
}

impl PlannedCall<'_> {
    /// # Errors
    /// Costs are limited and the model has no prices: its calls would be free.
    pub fn prices_for(&self, measure: Measure) -> Result<Prices, Reply> {
        if measure == Measure::Cost && self.prices.is_none() {
            let provider = self.provider;
            tracing::error!(
                provider,
                "costs are limited, but the model lacks input_cost or output_cost"
            );
            return Err(super::request::error(500, "the cost of this model is unknown"));
        }
        Ok(self.prices.unwrap_or_default())
    }
}

/// What a call took.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Spent {
    /// As the provider counted them, or else estimated.
    pub tokens: Tokens,
    /// The provider's count did not arrive, and the client may be the reason. The model may have written far more than
    /// was seen, such as its thoughts.
    pub is_cut: bool,
}

impl Spent {
    /// The client left before any response.
    pub fn unanswered(demand: Demand) -> Self {
        Spent {
            tokens: Tokens::uncached(demand.prompt_tokens, 0),
            is_cut: true,
        }
    }
}

/// The limits of one plugin for one request.
pub(crate) trait CallLimit: Send + Sync {
    /// The name of the plugin that owns this limit. A refusal is attributed to it, although the AI proxy sends the response.
    fn plugin(&self) -> &'static str;

    /// `headers` are those of the response to the client.
    ///
    /// # Errors
    /// The response that refuses the call. Without a reason, it counts as [`Reason::Unavailable`].
    fn admit<'a>(
        &'a self,
        call: &'a PlannedCall<'a>,
        headers: &'a mut Edits,
    ) -> LocalBoxFuture<'a, Result<Box<dyn Permit>, Stop>>;
}

/// Leave for one call. If it is dropped, the call took nothing.
pub(crate) trait Permit: Send + Sync {
    fn settle(self: Box<Self>, spent: Spent);
}

type CallLimits = Vec<Arc<dyn CallLimit>>;

/// # Errors
/// It comes too late, so the calls would be free.
pub(crate) fn add(shared: &mut Shared, limit: Arc<dyn CallLimit>) -> Result<(), PluginError> {
    if usage::are_expected(shared) {
        return Err(PluginError::new(
            "a limit must run before the plugins that call models; change `ordering`",
        ));
    }
    let mut limits: CallLimits = shared.take(NAME).unwrap_or_default();
    limits.push(limit);
    shared.put(NAME, limits);
    Ok(())
}

/// Whether the calls of this request are limited.
pub(crate) fn apply_to(shared: &Shared) -> bool {
    shared.get::<CallLimits>(NAME).is_some()
}

/// Asks all limits of a request.
///
/// # Errors
/// The response of the first that refuses.
pub(crate) async fn admit(
    shared: &Shared,
    call: &PlannedCall<'_>,
    headers: &mut Edits,
) -> Result<Permits, Stop> {
    let mut permits = Permits::default();
    for limit in shared.get::<CallLimits>(NAME).into_iter().flatten() {
        match limit.admit(call, headers).await {
            Ok(permit) => permits.all.push(permit),
            Err(Stop::Respond(reply, refused)) => {
                let refused = refused.unwrap_or(Refused::from(Reason::Unavailable));
                return Err(Stop::Respond(reply, Some(refused.by(limit.plugin()))));
            }
            Err(failure) => return Err(failure),
        }
    }
    Ok(permits)
}

/// Those of all limits. They are settled or released once.
#[derive(Default)]
pub(crate) struct Permits {
    all: Vec<Box<dyn Permit>>,
    /// For a call that no later phase learns of if its client leaves.
    pub if_dropped: Option<Spent>,
}

impl Permits {
    pub fn settle(&mut self, spent: Spent) {
        self.all.drain(..).for_each(|permit| permit.settle(spent));
    }

    /// The call took nothing.
    pub fn release(&mut self) {
        self.all.clear();
    }
}

impl Drop for Permits {
    fn drop(&mut self) {
        if let Some(spent) = self.if_dropped {
            self.settle(spent);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_demand_covers_all_texts_and_choices() {
        let long = "字".repeat(10_000);
        for (request, configured, prompt, completion) in [
            (json!({"prompt": long}), None, 10_002, 50),
            (json!({"tools": [{"description": long}]}), None, 10_006, 50),
            (json!({"image_url": {"url": long}}), None, 2_004, 50),
            (json!({"prompt": [1, 2, 3], "n": 2}), None, 7, 100),
            (json!({"max_tokens": 7, "max_completion_tokens": 9}), None, 13, 9),
            (json!({"max_tokens": 7}), Some(20), 5, 20),
            (json!({"max_tokens": 0}), None, 5, 50),
            (json!({"max_tokens": 1_000_000_000}), None, 5, 131_072),
            (json!({"inferenceConfig": {"maxTokens": 8}}), None, 9, 8),
        ] {
            let demand = Demand::of(&Json::from(request), configured);
            assert_eq!(demand.tokens(50), Tokens::uncached(prompt, completion));
        }
    }

    #[test]
    fn costs_are_millionths_and_never_rounded_to_nothing() {
        let tokens = Tokens::uncached;
        let prices = |input, output| Prices {
            input,
            output,
            ..Prices::default()
        };
        assert_eq!(Measure::Cost.amount(tokens(30, 4), prices(0.1, 10.0)), 43);
        assert_eq!(Measure::Cost.amount(tokens(1, 0), prices(0.02, 1.0)), 1);
        assert_eq!(Measure::Cost.amount(tokens(0, 0), prices(1.0, 1.0)), 0);
    }
}
