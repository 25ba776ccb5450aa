//! `route-transformer-advanced`: replaces the host, port or path to which a request is sent, with the templates of
//! `request-transformer`.

mod handler;

use super::request_transformer::{
    check_template,
    template::{Owner, split_query},
};
use serde_json::Value;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Scripts, Setup};
use troop_plugins_shared::config::{flag, refuse_foreign};
use troop_schema::{
    Category, Check, Code, Descriptor, Effect, Field, InstanceLint, Masking, Meaning, PluginSchema,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Changes, Effect::Reroutes)
    .summary("Templates give another host, port or path.")
    .replaceable()
    .fields(&[
        ("", Meaning::Template),
        ("host", Meaning::Upstream),
        ("port", Meaning::Port),
        ("path", Meaning::Path),
    ])
    .lint(lint);

pub struct RouteTransformerAdvanced {
    /// The Lua engine that evaluates the expressions in templates.
    scripts: Arc<dyn Scripts>,
}

impl RouteTransformerAdvanced {
    pub fn with(scripts: &Arc<dyn Scripts>) -> Self {
        let scripts = Arc::clone(scripts);
        RouteTransformerAdvanced { scripts }
    }

    /// Returns a template field. A value without placeholders must satisfy `is_valid`.
    fn template(&self, is_valid: fn(&[u8]) -> bool, expected: &'static str) -> Field {
        let scripts = Arc::clone(&self.scripts);
        Field::string().custom(move |value| {
            let text = value.as_str().unwrap_or_default();
            let is_fixed = !text.contains("$(");
            if split_query(text).1.is_some() || (is_fixed && !is_valid(text.as_bytes())) {
                return Err(format!("expected {expected}").into());
            }
            check_template(text, &*scripts)
        })
    }
}

impl Plugin for RouteTransformerAdvanced {
    fn name(&self) -> &'static str {
        "route-transformer-advanced"
    }

    fn priority(&self) -> i32 {
        780
    }

    fn schema(&self) -> PluginSchema {
        let host = self.template(|text| handler::host(text).is_some(), "a host without a port");
        let port = self.template(|text| handler::port(text).is_some(), "a port from 1 to 65535");
        let path = self.template(
            |text| handler::path(text, false).is_some(),
            "a path that begins with a slash, without '..' or a query",
        );
        let fields = vec![
            (
                "host",
                host.describe(
                    "Host or upstream to which the request is sent. The value may contain `$(...)` template \
                     expressions. If null, the service's host is used.",
                ),
            ),
            (
                "port",
                port.describe(
                    "Port to which the request is sent. The value may contain `$(...)` template \
                     expressions. If null, the service's port is used.",
                ),
            ),
            (
                "path",
                path.masked(Masking::Url).describe(
                    "Replaces the whole path of the request to the service. The value may contain `$(...)` \
                     template expressions. If null, the path is unchanged.",
                ),
            ),
            (
                "escape_path",
                flag(false).describe(
                    "Whether a `%` that does not start a valid escape sequence is percent-encoded in the \
                     path. Other invalid characters are always encoded.",
                ),
            ),
        ];
        PluginSchema::new(self.name(), fields)
            .without_consumer_group()
            .check(Check::AtLeastOneOf(vec![
                "config.host",
                "config.port",
                "config.path",
            ]))
            .described(DESCRIPTOR)
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        refuse_foreign(setup.config, self)?;
        let owner = Owner {
            scripts: &*self.scripts,
            plugin: self.name(),
            instance: setup.id,
        };
        Ok(Arc::new(handler::Templates::new(setup.read(self)?, owner)))
    }
}

fn lint(instance: &Value) -> InstanceLint {
    let host = instance["config"]["host"].as_str();
    let variable = host.and_then(|host| host.strip_prefix("$(")?.strip_suffix(')')?.split_once(['.', '[']));
    let is_of_client = variable.is_some_and(|(source, name)| {
        // Do not warn about consumer headers, which authentication plugins set instead of the client.
        let is_plain =
            !name.contains([' ', '(', ')', '.']) && !name.to_ascii_lowercase().contains("consumer");
        is_plain && matches!(source, "headers" | "query_params")
    });
    let message =
        "lets clients choose any host to connect to, unless an earlier plugin sets or checks that value";
    InstanceLint::warning_if(is_of_client, Code::AnyHost, "config.host", message)
}
