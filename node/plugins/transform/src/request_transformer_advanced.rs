//! `request-transformer-advanced`: `request-transformer` with paths into JSON, typed values, a list of allowed body
//! fields, and entries from vaults.

use super::{
    edits::Edition,
    json_path, json_types,
    request_transformer::{config_fields, handler::Transformer},
};
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Scripts, Setup};
use troop_plugins_shared::config::refuse_foreign;
use troop_schema::{Category, Descriptor, Effect, Field, Meaning, PluginSchema, TrafficEffect};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Changes, Effect::Transforms)
    .on_traffic(TrafficEffect::None)
    .summary("Also changes nested JSON, and keeps only allowed fields.")
    .replaceable()
    .fields(&[("", Meaning::Template), ("replace.uri", Meaning::Path)]);

pub struct RequestTransformerAdvanced {
    /// The Lua engine that evaluates the expressions in templates.
    scripts: Arc<dyn Scripts>,
}

impl RequestTransformerAdvanced {
    pub fn with(scripts: &Arc<dyn Scripts>) -> Self {
        let scripts = Arc::clone(scripts);
        RequestTransformerAdvanced { scripts }
    }
}

impl Plugin for RequestTransformerAdvanced {
    fn name(&self) -> &'static str {
        "request-transformer-advanced"
    }

    fn priority(&self) -> i32 {
        802
    }

    fn schema(&self) -> PluginSchema {
        let allowed = Field::set(Field::string())
            .describe("Body fields to keep; all other fields are removed. If null, every field is kept.");
        let mut fields = config_fields(&self.scripts, Edition::Advanced);
        fields.extend([
            (
                "allow",
                Field::record(vec![("body", allowed)])
                    .describe("Allowlist for the fields of the request body."),
            ),
            ("dots_in_keys", json_path::field()),
        ]);
        PluginSchema::new(self.name(), fields)
            .config_rule(|config| {
                json_path::check(config, "body")?;
                Ok(json_types::check_numbers(config, "body")?)
            })
            .described(DESCRIPTOR)
            .on_traffic(
                TrafficEffect::EditsRequests,
                "remove.headers remove.querystring rename.headers rename.querystring replace.headers \
                 replace.querystring add.headers add.querystring append.headers append.querystring",
            )
            .on_traffic(TrafficEffect::Routes, "replace.uri")
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        refuse_foreign(setup.config, self)?;
        let handler = Transformer::configure(self, Edition::Advanced, setup, &*self.scripts)?;
        Ok(Arc::new(handler))
    }
}
