//! `response-transformer`: changes the response that is sent to the client.

pub(super) mod handler;
mod headers;
pub(super) mod statuses;

use crate::{
    edits::{is_renamed_header, list, named},
    json_types,
};
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_schema::{Category, Descriptor, Effect, Field, Masking, PluginSchema, Property, TrafficEffect};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Changes, Effect::Transforms)
    .on_traffic(TrafficEffect::None)
    .properties(&[Property::SkipsEnvelopes, Property::ChangesOnlyResponses])
    .summary("Add, remove or rename headers and fields.");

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
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::AddsToResponses, "add.headers append.headers")
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(handler::Transformer::basic(self, setup)?))
    }
}

/// The schema has the same fields and validation rules as Kong's plugin. Kong: header names are validated only in
/// `rename`; invalid names elsewhere have no effect.
fn schema() -> PluginSchema {
    let record = |(name, members, about)| (name, Field::record(members).describe(about));
    PluginSchema::new("response-transformer", operations().map(record).into())
}

/// The name, the fields and the description of one section of the configuration, such as `remove`.
type OperationFields = (&'static str, Vec<(&'static str, Field)>, &'static str);

/// Returns the configuration sections that the basic and the advanced plugin have in common.
pub(super) fn operations() -> [OperationFields; 5] {
    [
        ("remove", removed(), "What to remove from the response."),
        ("rename", renamed(), "Headers and JSON body fields to rename."),
        (
            "replace",
            values(),
            "Values to replace if they are present in the response.",
        ),
        (
            "add",
            values(),
            "Headers and JSON body fields to add if they are missing from the response.",
        ),
        (
            "append",
            values(),
            "Values to add to the response, alongside any existing values.",
        ),
    ]
}

fn removed() -> Vec<(&'static str, Field)> {
    vec![
        (
            "json",
            list(Field::string())
                .describe("JSON body fields to remove. In a list, they are removed from each object."),
        ),
        (
            "headers",
            list(Field::string())
                .masked(Masking::AfterName)
                .describe("Headers to remove."),
        ),
    ]
}

fn renamed() -> Vec<(&'static str, Field)> {
    vec![
        (
            "json",
            list(named()).describe("JSON body fields to rename, in the form `old:new`."),
        ),
        (
            "headers",
            list(named().custom(is_renamed_header))
                .masked(Masking::Never)
                .describe("Headers to rename, in the form `old:new`."),
        ),
    ]
}

fn values() -> Vec<(&'static str, Field)> {
    vec![
        (
            "json",
            list(named())
                .masked(Masking::AfterNameInBody)
                .describe("Names and new values of JSON body fields, each in the form `name:value`."),
        ),
        (
            "json_types",
            json_types::field().describe(
                "JSON type of each value in `json`, in the same order. The default type is `string`.",
            ),
        ),
        (
            "headers",
            list(named())
                .masked(Masking::AfterName)
                .describe("Names and new values of headers, each in the form `name:value`."),
        ),
    ]
}
