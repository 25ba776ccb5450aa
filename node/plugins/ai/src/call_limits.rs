//! The interface between the plugins that limit model calls and the plugins that make them. A limiting plugin runs
//! first and knows the client, but not yet the model, so it attaches a [`CallLimit`] to the request. Each model call
//! asks all attached limits for admission, and afterwards reports its usage to them.
//! The usage reports get the same figures at the same moment, so that a bill agrees with a budget.

use super::json::Json;
use futures_util::future::LocalBoxFuture;
use serde::Deserialize;
use std::sync::Arc;
use troop_plugin_api::{Edits, ModelCharge, ModelCharges, PluginError, Reason, Refused, Reply, Shared, keys};
use troop_plugins_shared::{stop::Stop, usage};
use troop_schema::Field;

/// The key under which a request's limits are stored in its shared context.
const NAME: &str = "ai limits";

/// The ratio used to estimate token counts. English has about four bytes per token, and Chinese about three. Counting
/// words would not work, because a text need not contain spaces.
const BYTES_PER_TOKEN: u64 = 3;

/// The highest token estimate for an image or a file. Providers count about this many tokens for a large image.
const MEDIA_MAX_TOKENS: u64 = 2_000;

/// The most tokens that the largest models generate in one completion. `CHOICES_MAX` is the most completions that
/// OpenAI returns for one request.
const COMPLETION_MAX_TOKENS: u64 = 131_072;
const CHOICES_MAX: u64 = 128;

/// A client may choose the name of the model, which the usage reports store. Bedrock's ARNs, the longest names, fit.
const MODEL_NAME_MAX_CHARS: usize = 200;

/// Costs are counted in millionths of the currency unit, because prices are given per million tokens.
const MILLION: f64 = 1_000_000.0;

/// A model's prices per million tokens.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Prices {
    pub input: f64,
    pub output: f64,
    pub cache_read: f64,
    pub cache_write: f64,
}

impl Prices {
    /// Returns the cost of `tokens`, in millionths of the currency unit.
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

/// The quantity that a rate limit or a budget counts.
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
    /// Do not reorder this list: the index of each value is stored in the budget file.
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

    /// Returns the number of internal units per unit that users see: one million for costs, and 1 for tokens.
    pub fn scale(self) -> f64 {
        if self == Measure::Cost { MILLION } else { 1.0 }
    }

    /// Returns the amount that `tokens` count under this measure, in internal units and rounded up.
    pub fn amount(self, tokens: Tokens, prices: Prices) -> u64 {
        /// A floating-point product such as 10 × 0.1 may be slightly too large, and must not be rounded up because of
        /// that.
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
    /// The prompt tokens read from the provider's cache. Like `cache_write`, they are included in `prompt`.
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

/// The expected token usage of a request, as far as the request itself indicates it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Demand {
    /// The estimated number of tokens in the prompt.
    pub prompt_tokens: u64,
    /// The request's token limit for each completion choice, if it sets a limit.
    completion_max_tokens: Option<u64>,
    choices: u64,
    /// Whether the request runs in the background. The response then arrives before the model has run, and has no token
    /// count.
    pub is_in_background: bool,
}

impl Demand {
    /// Estimates the usage of a request in any API format. `max_tokens` is the configured limit, which overrides the
    /// request's limit.
    pub fn of(request: &Json, max_tokens: Option<i64>) -> Self {
        let holders = [request, &request["generationConfig"], &request["inferenceConfig"]];
        let largest = |names: &[&str]| {
            let of = |holder: &&Json| names.iter().filter_map(|name| holder[*name].as_count()).max();
            holders.iter().filter_map(of).max().filter(|count| *count > 0)
        };
        let configured = max_tokens.and_then(|tokens| u64::try_from(tokens).ok());
        Demand {
            prompt_tokens: tokens_of_bytes(prompt_bytes("", request)),
            completion_max_tokens: configured.or_else(|| crate::token_limits::largest(request)),
            choices: largest(&["n", "best_of", "candidateCount"]).unwrap_or(1),
            is_in_background: request["background"].is_true(),
        }
    }

    /// Returns the tokens to reserve. `unlimited_tokens` is the completion size to assume if the request sets no
    /// maximum.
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

/// Returns the size of a JSON value for estimating prompt tokens. All strings and object keys count, including those in
/// tool definitions and schemas.
fn prompt_bytes(name: &str, value: &Json) -> u64 {
    match value {
        Json::String(text) if matches!(name, "url" | "image_url" | "data" | "bytes" | "file_data") => {
            (text.len() as u64).min(MEDIA_MAX_TOKENS * BYTES_PER_TOKEN)
        }
        Json::String(text) => text.len() as u64,
        Json::List(items) => items.iter().map(|item| prompt_bytes(name, item)).sum(),
        Json::Object(_) => {
            let members = value.members();
            members
                .map(|(name, value)| name.len() as u64 + prompt_bytes(name, value))
                .sum()
        }
        // A number counts as one token, because a prompt may be a list of token ids.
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
    /// Returns the model's prices.
    ///
    /// # Errors
    /// Fails if the limit counts cost and the model has no prices, because its calls would otherwise be free.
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

/// The actual usage of a model call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Spent {
    /// The token counts that the provider reported, or else an estimate.
    pub tokens: Tokens,
    /// The token counts in the log, which the usage reports get if no limit applies. They differ from `tokens` only where they
    /// are estimated.
    pub logged_tokens: Tokens,
    /// Whether the call ended before the provider's token count arrived, possibly because the client disconnected. The
    /// model may then have generated far more than the gateway saw, such as reasoning tokens.
    pub is_cut: bool,
}

impl Spent {
    /// Returns the usage to charge if the client disconnected before any response arrived.
    pub fn unanswered(demand: Demand) -> Self {
        let tokens = Tokens::uncached(demand.prompt_tokens, 0);
        Spent {
            tokens,
            logged_tokens: tokens,
            is_cut: true,
        }
    }
}

/// The limits of one plugin for one request.
pub(crate) trait CallLimit: Send + Sync {
    /// The name of the plugin that owns this limit. A refusal is attributed to it, although the AI proxy sends the response.
    fn plugin(&self) -> &'static str;

    /// Decides whether a model call may be sent. The limit may add headers for the client's response to `headers`.
    ///
    /// # Errors
    /// Returns the response that rejects the call. If it has no reason, it counts as [`Reason::Unavailable`].
    fn admit<'a>(
        &'a self,
        call: &'a PlannedCall<'a>,
        headers: &'a mut Edits,
    ) -> LocalBoxFuture<'a, Result<Box<dyn Permit>, Stop>>;
}

/// A limit's permission for one model call. Dropping the permit without settling it charges nothing.
pub(crate) trait Permit: Send + Sync {
    /// Returns the tokens that the limit has charged.
    fn settle(self: Box<Self>, spent: Spent) -> Tokens;
}

type CallLimits = Vec<Arc<dyn CallLimit>>;

/// Attaches a limit to the request.
///
/// # Errors
/// Fails if a plugin that calls models has already run, because its calls would not be counted.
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

/// Returns whether any limit applies to the model calls of this request.
pub(crate) fn apply_to(shared: &Shared) -> bool {
    shared.get::<CallLimits>(NAME).is_some()
}

/// Asks all limits of a request to admit a model call.
///
/// # Errors
/// Returns the response of the first limit that rejects the call.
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

/// The permits of all limits for one model call. They are settled or released only once.
#[derive(Default)]
pub(crate) struct Permits {
    all: Vec<Box<dyn Permit>>,
    bill: Option<Bill>,
    /// The usage to charge if the permits are dropped. It is set for calls that no later phase could settle after the
    /// client has disconnected.
    pub if_dropped: Option<Spent>,
}

/// What the usage reports need to know of a call, besides its tokens.
struct Bill {
    charges: ModelCharges,
    model: String,
    prices: Prices,
}

impl Permits {
    /// Makes the call count in the usage reports when it is settled.
    pub fn bill(&mut self, shared: &mut Shared, call: &PlannedCall<'_>) {
        usage::expect_calls(shared);
        self.bill = shared.value(keys::MODEL_USAGE).map(|usage| Bill {
            charges: usage.charges().clone(),
            model: call.model.chars().take(MODEL_NAME_MAX_CHARS).collect(),
            prices: call.prices.unwrap_or_default(),
        });
    }

    pub fn settle(&mut self, spent: Spent) {
        let charged = self.all.drain(..).map(|permit| permit.settle(spent));
        let highest = charged.max_by_key(|tokens| tokens.completion);
        let tokens = highest.unwrap_or(spent.logged_tokens);
        if let Some(bill) = self.bill.take().filter(|_| tokens != Tokens::default()) {
            bill.charges.add(ModelCharge {
                model: bill.model,
                prompt_tokens: tokens.prompt,
                completion_tokens: tokens.completion,
                cost: bill.prices.of(tokens) / MILLION,
            });
        }
    }

    /// Releases the permits without charging any usage.
    pub fn release(&mut self) {
        self.all.clear();
        self.bill = None;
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
            (json!({"max_tokens": 7, "n_predict": 9}), None, 9, 9),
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
