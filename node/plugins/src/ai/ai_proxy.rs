//! `ai-proxy`: sends chats and prompts in OpenAI's format to a model of any provider.

mod credentials;
mod handler;
mod upstream_request;

use crate::ai::schema::{llm_format_field, max_body_field, model_shape};
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_schema::{Field, PluginSchema};

pub struct AiProxy;

impl Plugin for AiProxy {
    fn name(&self) -> &'static str {
        "ai-proxy"
    }

    fn priority(&self) -> i32 {
        770
    }

    /// Kong's fields and defaults.
    fn schema(&self) -> PluginSchema {
        let fields = vec![
            (
                "response_streaming",
                Field::string()
                    .default("allow")
                    .one_of(["allow", "deny", "always"])
                    .describe("Whether clients may ask for responses piece by piece, or always get them so."),
            ),
            ("max_request_body_size", max_body_field()),
            (
                "model_name_header",
                Field::boolean()
                    .default(true)
                    .describe("Whether responses have the header `X-Kong-LLM-Model`."),
            ),
            ("llm_format", llm_format_field()),
        ];
        PluginSchema::with_config("ai-proxy", model_shape(fields))
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(handler::ModelProxy::configure(setup)?))
    }
}
