//! Passes a request in Anthropic's Messages format through a chat route whose model uses the same format. The request
//! keeps its bytes, except for the fields that the configuration sets. The response is not changed.

use super::{
    credentials,
    options::{ProxyOptions, model_name, no_model},
    upstream_request::{Prepared, failure},
};
use crate::{
    call::VERTEX_VERSION,
    call_limits::{self, Demand},
    chat::history::is_portable_id,
    client_api::messages::{is_for_newer_model, thinking_within_limit},
    formats::{self, Format, claude},
    json::Json,
    model::{Model, Target},
    options::RouteType,
    tokens::estimated_prompt_tokens,
    unsigned_thoughts::is_unsigned,
};
use bytes::Bytes;
use serde_json::json;
use std::collections::HashSet;
use troop_plugin_api::{Exchange, PluginError};
use troop_plugins_shared::{json_object::JsonObject, log_fields, stop::Stop};

/// All request fields that [`set_options`] and [`prepare`] may change.
const SET: [&str; 8] = [
    "anthropic_version",
    "max_tokens",
    "model",
    "stream",
    "temperature",
    "thinking",
    "top_k",
    "top_p",
];

/// Returns whether the provider accepts the request unchanged. All other requests are translated.
pub(super) fn passes(request: &Json, model: &Model, exchange: &Exchange<'_>) -> bool {
    // Vertex AI rejects beta features that it does not support, and agents request all of Anthropic's betas.
    let has_betas = exchange.request.has_header("anthropic-beta")
        || !request["context_management"].is_null()
        || !request["thread"].is_null();
    model.format == Format::Anthropic
        && model.route_type == RouteType::Chat
        && (model.provider == "anthropic" || !has_betas)
        // `fallbacks` could name models that the configuration and its access rules do not allow.
        && request["fallbacks"].is_null()
        && !is_for_newer_model(&request["thinking"], model)
        && !has_foreign_turn(request["messages"].items())
}

/// Returns whether the history has an assistant turn from another model that Claude would reject. This can happen after
/// a failover.
fn has_foreign_turn(messages: &[Json]) -> bool {
    let mut ids = HashSet::new();
    let mut turns = messages.iter().filter(|message| message["role"] == "assistant");
    turns.any(|message| {
        let blocks = message["content"].items();
        let has_thoughts = blocks
            .iter()
            .any(|block| block["type"] == "thinking" || block["type"] == "redacted_thinking");
        let is_foreign = |block: &'_ Json| match block["type"].as_str() {
            Some("text") => {
                !has_thoughts && block["text"].as_str().is_some_and(|text| text.trim().is_empty())
            }
            Some("thinking") => block["signature"].is_empty() || is_unsigned(block),
            Some("tool_use") => block["id"]
                .as_str()
                .is_some_and(|id| !is_portable_id(id) || !ids.insert(id.to_owned())),
            _ => false,
        };
        message["content"].is_empty() || blocks.iter().any(is_foreign)
    })
}

/// Prepares the request for the provider. `document` is the parsed form of `text`, with the client's credentials
/// removed.
pub(super) async fn prepare(
    options: &ProxyOptions,
    model: &Model,
    (text, mut document): (Bytes, Json),
    exchange: &mut Exchange<'_>,
) -> Result<Prepared, Stop> {
    // If the original text has a duplicate key, use the serialized document instead, because the provider might read
    // the value that was not checked.
    let object =
        JsonObject::read(&text).filter(|object| object.members().count() == document.members().count());
    let object = object.or_else(|| JsonObject::read(&document.to_string().into()));
    let mut object = object.ok_or_else(|| PluginError::new("ai-proxy: the request is no object"))?;
    let name = model_name(model, document["model"].as_str())?.ok_or_else(no_model)?;
    let streams = document["stream"].is_true() || options.streams == Some(true);
    options.check_streaming(streams)?;
    let sent = SET.map(|member| document[member].clone());
    document.put("model", &*name);
    document.put("stream", streams.then_some(true));
    set_options(&mut document, model);
    if model.logs_payloads {
        log_fields::set(
            &mut exchange.shared,
            "ai.proxy.payload.request",
            document.to_string().into(),
        );
    }
    let is_on_vertex = model.provider != "anthropic";
    if is_on_vertex {
        document.take("model");
        document.put("anthropic_version", VERTEX_VERSION);
    }
    for (member, sent) in SET.into_iter().zip(sent) {
        match &document[member] {
            same if *same == sent => {}
            Json::Null => object.remove(member),
            value => object.set(member, &json!(value)),
        }
    }
    if let Some((member, key)) = &model.auth.body
        && (document[&**member].is_null() || !model.auth.keeps_clients_key)
    {
        object.set(member, &key.as_str().into());
    }
    let query = credentials::harmless_query(exchange, model);
    let target = Target {
        name: &name,
        streams,
        query: (!is_on_vertex).then_some(&*query),
        ..Target::default()
    };
    let request = options.caller.request(model, target, None, object.write()).await;
    let demand = call_limits::apply_to(&exchange.shared).then(|| Demand::of(&document, None));
    Ok(Prepared {
        request: request.map_err(|reason| failure(exchange, &reason))?,
        keeps_body: false,
        is_translated: false,
        form: None,
        model_name: name,
        streams,
        asks_for_usage: true,
        estimated_prompt_tokens: Some(estimated_prompt_tokens(&document)),
        demand: demand.unwrap_or_default(),
    })
}

fn set_options(request: &mut Json, model: &Model) {
    let sampling = model.options.sampling();
    if let Some(limit) = sampling.max_tokens {
        crate::token_limits::replace(request, limit);
    }
    formats::set_options(request, &sampling);
    if sampling.temperature.or(sampling.top_p).is_some() {
        claude::remove_neutral_top_p(request, "top_p");
    }
    let thinking = thinking_within_limit(request.take("thinking"), model);
    if request["max_tokens"].is_null() {
        let budget = thinking["budget_tokens"].as_count().unwrap_or(0);
        request.put("max_tokens", claude::MAX_TOKENS.saturating_add(budget));
    }
    request.put("thinking", thinking);
}
