//! `response-transformer`: changes the response that is sent to the client.

mod document;
mod handler;

use crate::shared::{config::is_header_name, edits::split};
use serde_json::{Value, json};
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_schema::{Field, FieldError, Masking, PluginSchema};

pub struct ResponseTransformer;

impl Plugin for ResponseTransformer {
    fn name(&self) -> &'static str {
        "response-transformer"
    }

    fn priority(&self) -> i32 {
        800
    }

    fn schema(&self) -> PluginSchema {
        schema()
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(handler::Transformer::configure(setup.config)?))
    }
}

/// Kong: a name, a colon, a value.
const NAMED: &str = r"^[^:]+:.*$";

/// Kong's fields and rules. Kong: only the names of headers to be renamed are checked; other invalid names
/// have no effect.
fn schema() -> PluginSchema {
    PluginSchema::new(
        "response-transformer",
        vec![
            ("remove", removed()),
            ("rename", renamed()),
            (
                "replace",
                values().describe("What to replace, if the response has it."),
            ),
            (
                "add",
                values().describe("What to add, unless the response has it."),
            ),
            (
                "append",
                values().describe("What to add, even if the response has it."),
            ),
        ],
    )
}

fn list(elements: Field) -> Field {
    Field::array(elements).required().default(json!([]))
}

fn named() -> Field {
    Field::string().matches(NAMED)
}

fn removed() -> Field {
    Field::record(vec![
        (
            "json",
            list(Field::string()).describe("Names of members of a JSON object."),
        ),
        ("headers", list(Field::string()).describe("Names of headers.")),
    ])
    .describe("What to remove from the response.")
}

fn renamed() -> Field {
    Field::record(vec![
        (
            "json",
            list(named()).describe("Members of a JSON object, as `old:new`."),
        ),
        (
            "headers",
            list(named().custom(is_renamed_header))
                .masked(Masking::Never)
                .describe("Headers, as `old:new`."),
        ),
    ])
    .describe("What to rename.")
}

fn values() -> Field {
    let kind = Field::string().one_of(["boolean", "number", "string"]);
    Field::record(vec![
        (
            "json",
            list(named())
                .masked(Masking::AfterNameInBody)
                .describe("Members of a JSON object, as `name:value`."),
        ),
        (
            "json_types",
            list(kind)
                .describe("Types of the values in `json`, in the same order; a missing one is `string`."),
        ),
        ("headers", list(named()).describe("Headers, as `name:value`.")),
    ])
}

fn is_renamed_header(value: &Value) -> Result<(), FieldError> {
    let (old, new) = split(value.as_str().unwrap_or_default());
    is_header_name(old)?;
    is_header_name(new.unwrap_or_default())
}
