//! `ai-mcp-proxy`: a plugin for the Model Context Protocol (MCP). It serves the operations of HTTP APIs as MCP tools,
//! or proxies an MCP server. In both cases it can apply access lists to tools.

mod access;
mod call_log;
mod fields;
mod json_schema;
mod list_filter;
mod message;
mod options;
mod origins;
mod parameter;
mod passthrough;
mod revision;
mod server;
mod session;
mod tool;
mod tool_request;
mod tool_result;

use options::{Mode, NAME, Options};
use serde::Deserialize as _;
use serde_json::Value;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::{refuse_foreign, wrong};
use troop_schema::{
    Category, Descriptor, Effect, FieldError, InstanceLint, Meaning, PluginSchema, Privilege, Property,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Models, Effect::Unknown)
    .extra_kib(6)
    .summary("APIs as MCP tools, and access lists for tools.")
    .replaceable()
    .fields(&[("allowed_origins", Meaning::LiteralOrigins)])
    .privilege(Privilege::SharesTools)
    .properties(&[Property::ProtectsByBody])
    .lint(lint);

pub struct AiMcpProxy;

impl Plugin for AiMcpProxy {
    fn name(&self) -> &'static str {
        NAME
    }

    fn priority(&self) -> i32 {
        820
    }

    /// The schema has the same fields and defaults as Kong Enterprise's plugin.
    fn schema(&self) -> PluginSchema {
        PluginSchema::new(self.name(), fields::all())
            .without_consumer()
            .config_rule(validate_config)
            .described(DESCRIPTOR)
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        refuse_foreign(setup.config, self)?;
        let options: Options = setup.read(self)?;
        let of_tools = |reason: String| wrong("tools", &reason);
        if options.mode == Mode::PassthroughListener {
            return Ok(Arc::new(
                passthrough::Passthrough::new(&options).map_err(of_tools)?,
            ));
        }
        let is_without_route = setup.scope.route.is_none() && !setup.background_tasks.is_for_validation();
        if options.mode == Mode::ConversionOnly && is_without_route {
            tracing::warn!(plugin = NAME, id = %setup.id, "an instance without a route offers no tools");
        }
        let tools = tool::compile_all(&options).map_err(of_tools)?;
        Ok(Arc::new(server::Server::new(setup, &options, tools)))
    }
}

fn validate_config(config: &Value) -> Result<(), FieldError> {
    // If a field has the wrong type, the validation of that field reports the error.
    let Ok(options) = Options::deserialize(config) else {
        return Ok(());
    };
    match options.mode {
        Mode::Listener if options.server.tag.is_none() && options.tools().is_empty() => {
            Err("the mode 'listener' needs server.tag, or tools of its own".into())
        }
        Mode::PassthroughListener => Ok(passthrough::Passthrough::new(&options).map(drop)?),
        _ => Ok(tool::compile_all(&options).map(drop)?),
    }
}

fn lint(instance: &Value) -> InstanceLint {
    InstanceLint {
        serves_tools: instance["config"]["mode"] != "conversion-only",
        ..InstanceLint::default()
    }
}
