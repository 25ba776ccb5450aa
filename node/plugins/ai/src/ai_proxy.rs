//! `ai-proxy`: sends chats and prompts to a model of any provider.

mod credentials;
pub(crate) mod endpoints;
pub(crate) mod handler;
pub(crate) mod options;
mod passed_messages;
mod passed_request;
pub(crate) mod resource;
mod response;
mod translated_request;
mod upstream_request;

use crate::schema::{llm_format_field, max_body_field};
use serde_json::Value;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::read_part;
use troop_schema::{
    Bound, Category, Check, Descriptor, Effect, Field, InstanceLint, Match, Meaning, PluginSchema, Privilege,
    TrafficEffect, values_at,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Models, Effect::Forwards)
    .extra_kib(1)
    .summary("One API for the models of several providers.")
    .privilege(Privilege::CloudIdentity)
    .fields(&[("model.options.upstream_url", Meaning::Url)])
    .lint(lint);

const FORMAT: &str = "config.llm_format";

pub struct AiProxy;

impl Plugin for AiProxy {
    fn name(&self) -> &'static str {
        "ai-proxy"
    }

    fn priority(&self) -> i32 {
        770
    }

    /// The schema has the same fields and defaults as Kong's plugin.
    fn schema(&self) -> PluginSchema {
        let fields = vec![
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
            ("max_request_body_size", max_body_field()),
            (
                "model_name_header",
                Field::boolean()
                    .default(true)
                    .describe("Whether responses have the header `X-Kong-LLM-Model`."),
            ),
            (
                "llm_format",
                llm_format_field().describe(
                    "API format in which clients send their requests. Formats other than `openai` require \
                     the route type `llm/v1/chat`. The formats `bedrock` and `gemini` work only with the \
                     provider of the same name.",
                ),
            ),
        ];
        let shape = endpoints::proxy_shape(fields, None);
        PluginSchema::with_config("ai-proxy", shape)
            .config_rule(endpoints::has_endpoint)
            .check(
                Check::conditional(FORMAT, Match::one_of(["anthropic", "bedrock", "gemini"]), "config.route_type", Match::eq("llm/v1/chat"))
                    .with_error("native provider options in llm_format can only be used with the 'llm/v1/chat' route_type"),
            )
            .check(needs_provider("bedrock", "native llm_format 'bedrock' can only be used with the 'bedrock' model.provider"))
            .check(needs_provider("gemini", "native llm_format 'gemini' can only be used with the 'gemini' model.provider")).described(DESCRIPTOR)
    .on_traffic(TrafficEffect::Bounds(Bound::Unmeasured), "max_request_body_size")
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let options = options::ProxyOptions::configure(&read_part(setup.config)?, setup)?;
        Ok(Arc::new(handler::ModelProxy::new(setup.id, options)))
    }
}

/// Returns a check that a provider's native `llm_format` is used only with that provider.
fn needs_provider(name: &'static str, text: &'static str) -> Check {
    Check::conditional(FORMAT, Match::eq(name), "config.model.provider", Match::eq(name)).with_error(text)
}

/// Collects the providers whose models have no prices. `ai-proxy-advanced`, which has a model in each target, uses this
/// function too.
pub(crate) fn lint(instance: &Value) -> InstanceLint {
    let models = ["config.model", "config.targets.model"]
        .into_iter()
        .flat_map(|path| values_at(instance, path));
    let unpriced = models.filter(|model| {
        model["options"]["input_cost"].is_null() || model["options"]["output_cost"].is_null()
    });
    InstanceLint {
        unpriced_providers: unpriced
            .filter_map(|model| model["provider"].as_str())
            .map(str::to_owned)
            .collect(),
        ..crate::warnings::of_models(instance)
    }
}
