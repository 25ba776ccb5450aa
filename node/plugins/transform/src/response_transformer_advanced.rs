//! `response-transformer-advanced`: `response-transformer` with conditions on the status, paths into JSON, a list of
//! allowed members, a new body, and functions in Lua.

use super::{
    edits::list,
    json_path, json_types,
    response_transformer::{handler::Transformer, operations, statuses},
};
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Scripts, Setup};
use troop_plugins_shared::config::refuse_foreign;
use troop_schema::{Category, Descriptor, Effect, Field, Masking, Meaning, PluginSchema, TrafficEffect};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Changes, Effect::Transforms)
    .on_traffic(TrafficEffect::None)
    .properties(&[troop_schema::Property::SkipsEnvelopes])
    .summary("Also changes nested JSON, by status, or with Lua.")
    .replaceable()
    .fields(&[("transform.functions", Meaning::Script)]);

pub struct ResponseTransformerAdvanced {
    /// The Lua engine that runs `transform.functions`.
    scripts: Arc<dyn Scripts>,
}

impl ResponseTransformerAdvanced {
    pub fn with(scripts: &Arc<dyn Scripts>) -> Self {
        let scripts = Arc::clone(scripts);
        ResponseTransformerAdvanced { scripts }
    }

    fn transform_field(&self) -> Field {
        let scripts = Arc::clone(&self.scripts);
        let function = Field::string().custom(move |script| {
            let error = scripts.syntax_error(script.as_str().unwrap_or_default());
            error.map_or(Ok(()), |error| {
                Err(format!("Error parsing function: {error}").into())
            })
        });
        Field::record(vec![
            (
                "functions",
                list(function.masked(Masking::Whole)).describe(
                    "Lua scripts. Each script returns a function that takes a JSON value and returns the \
                     transformed value.",
                ),
            ),
            (
                "json",
                list(Field::string()).describe(
                    "JSON fields whose values are passed to `functions`. If the list is empty, the whole \
                     body is passed.",
                ),
            ),
            ("if_status", statuses::field()),
        ])
        .describe(
            "Lua functions that transform a JSON body. They run after the plugin's other transformations.",
        )
    }
}

impl Plugin for ResponseTransformerAdvanced {
    fn name(&self) -> &'static str {
        "response-transformer-advanced"
    }

    fn priority(&self) -> i32 {
        800
    }

    fn schema(&self) -> PluginSchema {
        let mut fields = Vec::new();
        for (name, mut members, about) in operations() {
            if name == "replace" {
                let body = Field::string().describe("Text that replaces the whole response body.");
                members.push(("body", body));
            }
            // Mark `rename.json` as specific to troop, because Kong's Terraform provider has this field only in the
            // basic plugin.
            if let ("rename", Some(("json", json))) = (name, members.first_mut()) {
                *json = json.clone().troop_specific();
            }
            members.push(("if_status", statuses::field()));
            fields.push((name, Field::record(members).describe(about)));
        }
        let allowed = Field::set(Field::string())
            .describe("JSON fields to keep; all other fields are removed. If null, every field is kept.");
        fields.extend([
            (
                "allow",
                Field::record(vec![("json", allowed)])
                    .describe("Allowlist for the fields of the response body."),
            ),
            ("transform", self.transform_field()),
            ("dots_in_keys", json_path::field()),
        ]);
        PluginSchema::new(self.name(), fields)
            .config_rule(|config| {
                json_path::check(config, "json")?;
                Ok(json_types::check_numbers(config, "json")?)
            })
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::AddsToResponses, "add.headers append.headers")
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        refuse_foreign(setup.config, self)?;
        Ok(Arc::new(Transformer::advanced(self, setup, &*self.scripts)?))
    }
}
