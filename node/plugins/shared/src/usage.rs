//! Tokens, costs and times of the calls of models, for logs and metrics.

use crate::log_fields;
use serde_json::json;
use std::sync::{Mutex, PoisonError};
use troop_plugin_api::Shared;
use uuid::Uuid;

/// The name under which the calls of a request are shared.
const NAME: &str = "ai calls";

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ModelCall {
    pub provider: String,
    pub request_model: String,
    pub response_model: Option<String>,
    pub prompt_tokens: u64,
    pub completion_tokens: u64,
    pub cost: f64,
    pub latency_ms: u64,
}

/// All phases have the same list. Only one phase runs at a time.
#[derive(Default)]
struct ModelCalls(Mutex<Vec<ModelCall>>);

/// Allows [`record`] in later phases.
pub fn expect_calls(shared: &mut Shared) {
    log_fields::expect_more(shared);
    if shared.get::<ModelCalls>(NAME).is_none() {
        shared.put(NAME, ModelCalls::default());
    }
}

/// Whether a plugin that calls models has run.
pub fn are_expected(shared: &Shared) -> bool {
    shared.get::<ModelCalls>(NAME).is_some()
}

/// Records a call for metrics, and for logs if `instance` is given: the part of the record under `ai`, and the id
/// of the plugin's instance.
pub fn record(shared: &Shared, call: ModelCall, instance: Option<(&str, Uuid)>) {
    if let Some((part, id)) = instance {
        let tokens = call.completion_tokens;
        let per_token = (tokens > 0).then(|| call.latency_ms as f64 / tokens as f64);
        let response_model = call.response_model.as_ref().unwrap_or(&call.request_model);
        let meta = json!({
            "plugin_id": id,
            "provider_name": call.provider,
            "request_model": call.request_model,
            "response_model": response_model,
            "llm_latency": call.latency_ms,
        });
        let usage = json!({
            "prompt_tokens": call.prompt_tokens,
            "completion_tokens": tokens,
            "total_tokens": call.prompt_tokens.saturating_add(tokens),
            "time_per_token": per_token.unwrap_or_default(),
            "cost": call.cost,
        });
        log_fields::set_late(shared, &format!("ai.{part}.meta"), meta);
        log_fields::set_late(shared, &format!("ai.{part}.usage"), usage);
    }
    if let Some(ModelCalls(calls)) = shared.get(NAME) {
        calls.lock().unwrap_or_else(PoisonError::into_inner).push(call);
    }
}

/// The calls of a request.
pub fn calls(shared: &Shared) -> Vec<ModelCall> {
    let calls = shared.get::<ModelCalls>(NAME);
    calls.map_or_else(Vec::new, |ModelCalls(calls)| {
        calls.lock().unwrap_or_else(PoisonError::into_inner).clone()
    })
}
