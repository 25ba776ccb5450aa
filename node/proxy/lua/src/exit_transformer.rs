//! The plugin `exit-transformer`, whose Lua functions change the responses that the gateway and its plugins generate.

mod handler;

use crate::{runtime::Runtime, sandbox::syntax_error, vm::Vm};
use futures_util::future::LocalBoxFuture;
use serde_json::Value;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup, plugin::refuse_foreign};
use troop_schema::{Category, Descriptor, Effect, Field, FieldError, Masking, PluginSchema, Privilege};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Changes, Effect::Transforms)
    .summary("Lua changes the gateway's own responses.")
    .replaceable()
    .privilege(Privilege::RunsCode);

pub(crate) struct ExitTransformer(pub Arc<Runtime>);

impl Plugin for ExitTransformer {
    fn name(&self) -> &'static str {
        "exit-transformer"
    }

    /// Kong uses priority 9999. The plugin does nothing in `access`, so the priority only decides when its instance is
    /// selected. That must happen after authentication, or instances scoped to a consumer would never run.
    fn priority(&self) -> i32 {
        -999
    }

    fn schema(&self) -> PluginSchema {
        let flag = |about: &'static str| Field::boolean().default(false).describe(about);
        let functions = Field::array(Field::string().custom(check).masked(Masking::Whole))
            .required()
            .describe(
                "Lua scripts. Each returns a function that gets status, body and headers, and returns them.",
            );
        let fields = vec![
            ("functions", functions),
            (
                "handle_unknown",
                flag("Whether a global instance also changes responses to requests without a route."),
            ),
            (
                "handle_unexpected",
                flag("Whether the gateway's 400 for a malformed request is changed too."),
            ),
        ];
        PluginSchema::new(self.name(), fields).described(DESCRIPTOR)
    }

    fn stop_worker(&self) -> LocalBoxFuture<'static, ()> {
        Vm::shut_down()
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        refuse_foreign(setup.config, self)?;
        Ok(Arc::new(handler::Transformer::configure(
            self.name(),
            &self.0,
            setup,
        )?))
    }
}

fn check(script: &Value) -> Result<(), FieldError> {
    match syntax_error(script.as_str().unwrap_or_default()) {
        Some(error) => Err(format!("Error parsing function: {error}").into()),
        None => Ok(()),
    }
}
