//! The plugins `pre-function` and `post-function`, which run Lua scripts from their configuration in each phase. They
//! differ only in name and priority: the first runs before all other plugins, the second after them.

mod handler;

use crate::{runtime::Runtime, sandbox::syntax_error, vm::Vm};
use futures_util::future::LocalBoxFuture;
use handler::FIELDS;
use serde_json::{Value, json};
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_schema::{
    Category, Check, Code, Descriptor, Effect, Field, FieldError, InstanceLint, Masking, Message,
    PluginSchema, Privilege, typedef,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Changes, Effect::Unknown)
    .privilege(Privilege::RunsCode)
    .lint(lint);

/// The plugin `pre-function` or `post-function`.
pub(crate) struct Functions {
    name: &'static str,
    summary: &'static str,
    priority: i32,
    check: fn(&Value) -> Result<(), FieldError>,
    runtime: Arc<Runtime>,
}

impl Functions {
    /// Creates `pre-function`, which runs before all other plugins.
    pub fn pre(runtime: &Arc<Runtime>) -> Functions {
        Functions {
            name: "pre-function",
            summary: "Your own code in Lua, before other plugins.",
            priority: 1_000_000,
            check: |script| check(script, "pre-function"),
            runtime: Arc::clone(runtime),
        }
    }

    /// Creates `post-function`, which runs after all other plugins.
    pub fn post(runtime: &Arc<Runtime>) -> Functions {
        Functions {
            name: "post-function",
            summary: "Your own code in Lua, after other plugins.",
            priority: -1_000,
            check: |script| check(script, "post-function"),
            runtime: Arc::clone(runtime),
        }
    }
}

fn check(script: &Value, plugin: &str) -> Result<(), FieldError> {
    match syntax_error(script.as_str().unwrap_or_default()) {
        Some(error) => Err(Message::own(format!("error parsing {plugin}: "))
            .relaying(error)
            .into()),
        None => Ok(()),
    }
}

impl Plugin for Functions {
    fn name(&self) -> &'static str {
        self.name
    }

    fn priority(&self) -> i32 {
        self.priority
    }

    fn schema(&self) -> PluginSchema {
        let scripts = |about: &'static str| {
            Field::array(Field::string().custom(self.check).masked(Masking::Whole))
                .required()
                .default(json!([]))
                .describe(about)
        };
        let fields = FIELDS.into_iter().map(|(name, about)| (name, scripts(about)));
        PluginSchema::new(self.name, fields.collect())
            .without_consumer()
            // Kong: stream protocols are accepted, although only the `certificate` scripts run for stream sessions.
            .protocols(typedef::PROTOCOLS)
            .check(Check::AtLeastOneOf(vec![
                "config.certificate",
                "config.rewrite",
                "config.access",
                "config.header_filter",
                "config.body_filter",
                "config.log",
            ]))
            .described(DESCRIPTOR.summary(self.summary))
    }

    fn stop_worker(&self) -> LocalBoxFuture<'static, ()> {
        Vm::shut_down()
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(handler::configure(self.name, &self.runtime, setup)?))
    }
}

fn lint(instance: &Value) -> InstanceLint {
    let is_scoped = !instance["route"].is_null() || !instance["service"].is_null();
    let has_rewrite = instance["config"]["rewrite"].get(0).is_some();
    let message = "never runs: this phase comes before routing, so only global instances have it";
    InstanceLint::warning_if(
        is_scoped && has_rewrite,
        Code::NoEffect,
        "config.rewrite",
        message,
    )
}
