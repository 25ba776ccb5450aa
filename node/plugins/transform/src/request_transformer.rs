//! `request-transformer`: changes the request that is sent to the upstream.

mod body;
mod fields;
pub(super) mod handler;
pub(super) mod template;

use crate::{
    edits::{Edition, is_renamed_header, list, named, split},
    json_types,
};
use serde_json::Value;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Scripts, Setup};
use troop_plugins_shared::config::is_header_name;
use troop_schema::{
    Category, Code, Descriptor, Effect, Field, FieldError, InstanceLint, Masking, Meaning, Message,
    PluginSchema, TrafficEffect, typedef, values_at,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Changes, Effect::Transforms)
    .on_traffic(TrafficEffect::None)
    .summary("Add, remove or rename headers, arguments and fields.")
    .fields(&[("", Meaning::Template), ("replace.uri", Meaning::Path)])
    .lint(lint);

pub struct RequestTransformer {
    /// The Lua engine that evaluates the expressions in templates.
    pub scripts: Arc<dyn Scripts>,
}

impl RequestTransformer {
    /// Creates the plugin without a Lua engine, so templates can only refer to request values.
    pub fn without_lua() -> Self {
        RequestTransformer {
            scripts: Arc::new(troop_plugin_api::NoScripts),
        }
    }
}

impl Plugin for RequestTransformer {
    fn name(&self) -> &'static str {
        "request-transformer"
    }

    fn priority(&self) -> i32 {
        801
    }

    fn schema(&self) -> PluginSchema {
        schema(&self.scripts)
            .described(DESCRIPTOR)
            .on_traffic(
                TrafficEffect::EditsRequests,
                "remove.headers remove.querystring rename.headers rename.querystring replace.headers \
                 replace.querystring add.headers add.querystring append.headers append.querystring",
            )
            .on_traffic(TrafficEffect::Routes, "replace.uri")
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let handler = handler::Transformer::configure(self, Edition::Basic, setup, &*self.scripts)?;
        Ok(Arc::new(handler))
    }
}

/// The schema has the same fields and validation rules as Kong's plugin.
fn schema(scripts: &Arc<dyn Scripts>) -> PluginSchema {
    PluginSchema::new("request-transformer", config_fields(scripts, Edition::Basic))
        .protocols(typedef::PROTOCOLS)
}

/// Returns the fields that both request transformers have. In the advanced plugin, values have JSON types and entries
/// may come from a vault.
pub(super) fn config_fields(scripts: &Arc<dyn Scripts>, edition: Edition) -> Vec<(&'static str, Field)> {
    vec![
        (
            "http_method",
            Field::string()
                .matches(r"^[A-Z]+$")
                .describe("Method of the request to the service. If null, the method is unchanged."),
        ),
        ("remove", removed()),
        ("rename", renamed(scripts, edition)),
        ("replace", replaced(scripts, edition)),
        (
            "add",
            Field::record(members(scripts, edition)).describe(
                "Headers, query arguments and body fields to add if they are missing from the request.",
            ),
        ),
        (
            "append",
            Field::record(members(scripts, edition))
                .describe("Values to add to the request, alongside any existing values."),
        ),
    ]
}

/// Returns a list field. In the advanced plugin its entries may be vault references, and `masking` overrides the
/// default of masking such entries completely.
fn entries(entry: Field, edition: Edition, masking: Masking) -> Field {
    match edition {
        Edition::Basic => list(entry),
        Edition::Advanced => list(entry.referenceable().masked(masking)),
    }
}

fn removed() -> Field {
    Field::record(vec![
        ("body", list(Field::string()).describe("Body fields to remove.")),
        (
            "headers",
            list(removed_header())
                .masked(Masking::AfterName)
                .describe("Headers to remove."),
        ),
        (
            "querystring",
            list(Field::string()).describe("Query arguments to remove."),
        ),
    ])
    .describe("What to remove from the request.")
}

fn renamed(scripts: &Arc<dyn Scripts>, edition: Edition) -> Field {
    Field::record(vec![
        (
            "body",
            entries(value(scripts), edition, Masking::Never)
                .describe("Body fields to rename, in the form `old:new`."),
        ),
        (
            "headers",
            entries(named().custom(is_renamed_header), edition, Masking::Never)
                .masked(Masking::Never)
                .describe("Headers to rename, in the form `old:new`."),
        ),
        (
            "querystring",
            entries(value(scripts), edition, Masking::Never)
                .describe("Query arguments to rename, in the form `old:new`."),
        ),
    ])
    .describe("Headers, query arguments and body fields to rename.")
}

fn replaced(scripts: &Arc<dyn Scripts>, edition: Edition) -> Field {
    let mut members = members(scripts, edition);
    let checker = Arc::clone(scripts);
    let uri = Field::string().custom(move |value| check_template(text(value), &*checker));
    members.push((
        "uri",
        uri.masked(Masking::Url)
            .describe("Replaces the path of the request to the service. If null, the path is unchanged."),
    ));
    Field::record(members).describe("Values to replace if they are present in the request.")
}

fn members(scripts: &Arc<dyn Scripts>, edition: Edition) -> Vec<(&'static str, Field)> {
    let mut members = vec![
        (
            "body",
            entries(value(scripts), edition, Masking::AfterNameInBody)
                .masked(Masking::AfterNameInBody)
                .describe("Names and new values of body fields, each in the form `name:value`."),
        ),
        (
            "headers",
            entries(header(scripts), edition, Masking::AfterName)
                .masked(Masking::AfterName)
                .describe("Names and new values of headers, each in the form `name:value`."),
        ),
        (
            "querystring",
            entries(value(scripts), edition, Masking::AfterName)
                .masked(Masking::AfterName)
                .describe("Names and new values of query arguments, each in the form `name:value`."),
        ),
    ];
    if edition == Edition::Advanced {
        let about = "JSON types of the values in the sibling field `body`, in the same order. The default \
                     type is `string`.";
        members.push(("json_types", json_types::field().describe(about)));
    }
    members
}

fn value(scripts: &Arc<dyn Scripts>) -> Field {
    let scripts = Arc::clone(scripts);
    Field::string().custom(move |value| match split(text(value)) {
        (name, None | Some("")) => Err(Message::quoting("key '", name, "' has no value").into()),
        _ => has_template(value, &*scripts),
    })
}

fn header(scripts: &Arc<dyn Scripts>) -> Field {
    let scripts = Arc::clone(scripts);
    named().custom(move |value| {
        is_header_name(split(text(value)).0)?;
        has_template(value, &*scripts)
    })
}

fn removed_header() -> Field {
    Field::string().custom(|value| is_header_name(split(text(value)).0))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn has_template(value: &Value, scripts: &dyn Scripts) -> Result<(), FieldError> {
    let template = split(text(value)).1;
    template.map_or(Ok(()), |template| check_template(template, scripts))
}

pub(super) fn check_template(text: &str, scripts: &dyn Scripts) -> Result<(), FieldError> {
    template::check(text, scripts).map_err(|why| {
        Message::quoting("value '", text, "' is not in supported format, error:")
            .relaying(why)
            .into()
    })
}

fn lint(instance: &Value) -> InstanceLint {
    const MESSAGE: &str = "cannot change the X-Forwarded-Proto, -Host, -Port or -Path of requests from outside `trusted_ips`; a pre-function can";
    let is_forwarded = |entry: &str| {
        let name = entry.split(':').next().unwrap_or("").to_ascii_lowercase();
        matches!(
            name.strip_prefix("x-forwarded-"),
            Some("proto" | "host" | "port" | "path")
        )
    };
    let fields = [
        "config.remove.headers",
        "config.replace.headers",
        "config.add.headers",
        "config.append.headers",
    ];
    let field = fields.into_iter().find(|field| {
        values_at(instance, field)
            .into_iter()
            .filter_map(Value::as_str)
            .any(is_forwarded)
    });
    InstanceLint {
        warning: field.map(|field| (Code::NoEffect, field, MESSAGE)),
        ..InstanceLint::default()
    }
}
