//! Records the token counts, costs and latencies of calls to AI models, for logs, metrics and traces.

use crate::log_fields;
use serde_json::json;
use std::sync::{Mutex, PoisonError};
use troop_plugin_api::{ModelUsage, Shared, keys};
use troop_telemetry::trace::AttributeValue;
use uuid::Uuid;

/// The key of the shared value that holds a request's model calls.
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

/// The model calls of a request. The mutex lets phases with read-only access to the shared values add calls. It is
/// never contended, because only one phase runs at a time.
#[derive(Default)]
struct ModelCalls(Mutex<Vec<ModelCall>>);

/// Creates the list of calls, which [`record`] needs in later phases.
pub fn expect_calls(shared: &mut Shared) {
    log_fields::expect_more(shared);
    if shared.get::<ModelCalls>(NAME).is_none() {
        shared.put(NAME, ModelCalls::default());
        shared.set(keys::MODEL_USAGE, ModelUsage::default());
    }
}

/// Whether a plugin that calls models has run.
pub fn are_expected(shared: &Shared) -> bool {
    shared.get::<ModelCalls>(NAME).is_some()
}

/// Records a model call for metrics. If `instance` is given, the call is logged too. It holds the name of the log
/// record's member under `ai`, and the id of the plugin instance.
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

/// Adds the call that has answered the request to the request's span. Prompts and answers stay out of traces.
pub fn trace(shared: &Shared, call: &ModelCall, operation: Option<&str>) {
    let count = |tokens: u64| AttributeValue::Number(tokens.try_into().unwrap_or(i64::MAX));
    let mut attributes = request_attributes(&call.provider, &call.request_model, operation);
    attributes.extend([
        ("gen_ai.usage.input_tokens", count(call.prompt_tokens)),
        ("gen_ai.usage.output_tokens", count(call.completion_tokens)),
    ]);
    attributes.extend(
        call.response_model
            .as_deref()
            .map(|name| ("gen_ai.response.model", name.into())),
    );
    if let Some(usage) = shared.value(keys::MODEL_USAGE) {
        usage.describe(attributes);
    }
}

/// Names the model in the span of a request whose call was refused or has failed.
pub fn trace_unanswered(shared: &Shared, provider: &str, model: &str, operation: Option<&str>) {
    if let Some(usage) = shared.value(keys::MODEL_USAGE) {
        usage.describe(request_attributes(provider, model, operation));
    }
}

fn request_attributes(
    provider: &str,
    model: &str,
    operation: Option<&str>,
) -> Vec<(&'static str, AttributeValue)> {
    let provider = match provider {
        "azure" => "azure.ai.openai",
        "bedrock" => "aws.bedrock",
        "gemini" => "gcp.gen_ai",
        "mistral" => "mistral_ai",
        "xai" => "x_ai",
        other => other,
    };
    let mut attributes = vec![
        ("gen_ai.provider.name", provider.into()),
        ("gen_ai.request.model", model.into()),
    ];
    attributes.extend(operation.map(|name| ("gen_ai.operation.name", name.into())));
    attributes
}

/// Returns the model calls that were recorded for a request.
pub fn calls(shared: &Shared) -> Vec<ModelCall> {
    let calls = shared.get::<ModelCalls>(NAME);
    calls.map_or_else(Vec::new, |ModelCalls(calls)| {
        calls.lock().unwrap_or_else(PoisonError::into_inner).clone()
    })
}
