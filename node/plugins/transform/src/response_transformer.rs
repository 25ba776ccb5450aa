//! `response-transformer`: changes the response that is sent to the client.

mod document;
pub(super) mod handler;

use crate::json_types;
use serde_json::{Value, json};
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::{config::is_header_name, edits::split};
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
    let record = |(name, members, about)| (name, Field::record(members).describe(about));
    PluginSchema::new("response-transformer", operations().map(record).into())
}

/// The name of a record, its members, and its description.
type OperationFields = (&'static str, Vec<(&'static str, Field)>, &'static str);

/// The records that the advanced plugin has too.
pub(super) fn operations() -> [OperationFields; 5] {
    [
        ("remove", removed(), "What to remove from the response."),
        ("rename", renamed(), "What to rename."),
        ("replace", values(), "What to replace, if the response has it."),
        ("add", values(), "What to add, unless the response has it."),
        ("append", values(), "What to add, even if the response has it."),
    ]
}

pub(super) fn list(elements: Field) -> Field {
    Field::array(elements).required().default(json!([]))
}

fn named() -> Field {
    Field::string().matches(NAMED)
}

fn removed() -> Vec<(&'static str, Field)> {
    vec![
        (
            "json",
            list(Field::string()).describe("Names of members of a JSON object."),
        ),
        ("headers", list(Field::string()).describe("Names of headers.")),
    ]
}

fn renamed() -> Vec<(&'static str, Field)> {
    vec![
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
    ]
}

fn values() -> Vec<(&'static str, Field)> {
    vec![
        (
            "json",
            list(named())
                .masked(Masking::AfterNameInBody)
                .describe("Members of a JSON object, as `name:value`."),
        ),
        (
            "json_types",
            json_types::field()
                .describe("Types of the values in `json`, in the same order; a missing one is `string`."),
        ),
        ("headers", list(named()).describe("Headers, as `name:value`.")),
    ]
}

fn is_renamed_header(value: &Value) -> Result<(), FieldError> {
    let (old, new) = split(value.as_str().unwrap_or_default());
    is_header_name(old)?;
    is_header_name(new.unwrap_or_default())
}
