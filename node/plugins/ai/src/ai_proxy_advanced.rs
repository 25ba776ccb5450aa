//! `ai-proxy-advanced`: like `ai-proxy`, but with several models. It balances requests between them, and fails over to
//! another model as long as nothing has been sent to the client.

mod access_rules;
mod balancer;
mod balancer_options;
mod candidates;
mod first_event;
mod handler;
mod outages;
mod stored_ids;
mod targets;
#[cfg(test)]
mod tests;

use crate::schema::llm_format_field;
use serde_json::Value;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::refuse_foreign;
use troop_schema::{
    Bound, Category, Descriptor, Effect, Field, FieldError, Meaning, PluginSchema, Privilege, Property,
    Record, Shape, TrafficEffect,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Models, Effect::Forwards)
    .extra_kib(2)
    .summary("Several models, with balancing and failover.")
    .replaceable()
    .privilege(Privilege::CloudIdentity)
    .fields(&[("targets.model.options.upstream_url", Meaning::Url)])
    .properties(&[Property::ProtectsByBody])
    .essential("targets balancer")
    .lint(crate::ai_proxy::lint);

pub struct AiProxyAdvanced;

impl Plugin for AiProxyAdvanced {
    fn name(&self) -> &'static str {
        "ai-proxy-advanced"
    }

    fn priority(&self) -> i32 {
        770
    }

    /// The schema has the same fields and defaults as Kong Enterprise's plugin.
    fn schema(&self) -> PluginSchema {
        let fields = vec![
            ("targets", targets::field()),
            ("balancer", balancer_options::field()),
            ("acls", access_rules::field()),
            (
                "response_streaming",
                Field::string()
                    .default("allow")
                    .one_of(["allow", "deny", "always"])
                    .describe(
                        "`allow` lets clients request a streamed response, `deny` forbids it, and `always` \
                         streams every response.",
                    ),
            ),
            (
                "max_request_body_size",
                Field::integer()
                    .default(targets::KONG_BODY_MAX_BYTES)
                    .between(0, u32::MAX)
                    .describe(
                        "Maximum size of a request body, in bytes. Two values are special: with 0, and with \
                         the default of 1048576, the limit is 8 MiB.",
                    ),
            ),
            (
                "model_name_header",
                Field::boolean()
                    .default(true)
                    .describe("Whether responses have the header `X-Kong-LLM-Model`."),
            ),
            ("llm_format", llm_format_field()),
        ];
        // `embeddings` and `vectordb` are used only by the unsupported `semantic` algorithm. `genai_category` follows
        // from `route_type`.
        let shape = Shape::new(fields)
            .leaving_out("embeddings", None)
            .leaving_out("vectordb", None)
            .leaving_out("genai_category", None);
        PluginSchema::with_config(self.name(), shape)
            .config_rule(validate_config)
            .described(DESCRIPTOR)
            .on_traffic(
                TrafficEffect::Bounds(Bound::Unmeasured),
                "max_request_body_size balancer.connect_timeout balancer.write_timeout balancer.read_timeout",
            )
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        refuse_foreign(setup.config, self)?;
        Ok(Arc::new(handler::BalancingProxy::configure(
            setup,
            &setup.read(self)?,
        )?))
    }

    fn usable_part(&self, config: &Record, is_usable: &dyn Fn(Record) -> bool) -> Option<Record> {
        targets::usable_part(config, is_usable)
    }
}

fn validate_config(config: &Value) -> Result<(), FieldError> {
    let targets = config["targets"]
        .as_array()
        .map(Vec::as_slice)
        .unwrap_or_default();
    if targets.len() > targets::TARGETS_MAX {
        return Err(format!("at most {} targets are allowed", targets::TARGETS_MAX).into());
    }
    let (balancer, format) = (
        &config["balancer"],
        config["llm_format"].as_str().unwrap_or("openai"),
    );
    let needs_prices = balancer["algorithm"] == "lowest-usage" && balancer["tokens_count_strategy"] == "cost";
    for target in targets {
        let (model, options) = (&target["model"], &target["model"]["options"]);
        if format == "anthropic" && target["route_type"] != "llm/v1/chat" {
            return Err("llm_format 'anthropic' needs targets with the route_type 'llm/v1/chat'".into());
        }
        let is_native = matches!(format, "bedrock" | "gemini");
        if is_native && (model["provider"] != format || target["route_type"] != "llm/v1/chat") {
            let text = format!(
                "native llm_format '{format}' needs targets with that provider and the route_type 'llm/v1/chat'"
            );
            return Err(text.into());
        }
        if needs_prices && (options["input_cost"].is_null() || options["output_cost"].is_null()) {
            return Err(
                "tokens_count_strategy 'cost' needs input_cost and output_cost of each target".into(),
            );
        }
    }
    Ok(())
}
