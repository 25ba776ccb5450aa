//! `request-validator`: refuses requests whose body or parameters do not fit a schema.

pub(crate) mod content_types;
mod handler;
pub(crate) mod json_schema;
mod kong_schema;
pub(crate) mod parameter;
mod readings;
pub(crate) mod schema_set;
mod value_types;

use serde_json::{Value, json};
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::{flag, refuse_foreign};
use troop_schema::{
    Access, Category, Check, Descriptor, Effect, Field, FieldError, FieldErrors, Masking, PluginSchema,
    Property, TrafficEffect,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authorizes)
    .summary("Requests must fit a schema.")
    .replaceable()
    .properties(&[Property::ProtectsByBody, Property::SkipsEnvelopes]);

pub struct RequestValidator;

impl Plugin for RequestValidator {
    fn name(&self) -> &'static str {
        "request-validator"
    }

    fn priority(&self) -> i32 {
        999
    }

    fn schema(&self) -> PluginSchema {
        PluginSchema::new(self.name(), fields())
            .check(Check::AtLeastOneOf(vec![
                "config.body_schema",
                "config.parameter_schema",
            ]))
            .config_rule(check_schemas)
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::None, "verbose_response")
            .neutral_to_access("verbose_response")
    }

    fn shares_handlers(&self) -> bool {
        true
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        refuse_foreign(setup.config, self)?;
        Ok(Arc::new(handler::Validation::configure(setup.read(self)?)?))
    }
}

/// The same fields and defaults as Kong's plugin has.
fn fields() -> Vec<(&'static str, Field)> {
    let content_type = Field::string().custom(|text| {
        match content_types::ContentType::parse(text.as_str().unwrap_or_default()) {
            Some(_) => Ok(()),
            None => Err("must be a media type such as application/json".into()),
        }
    });
    vec![
        (
            "body_schema",
            Field::string()
                .masked(Masking::Never)
                .access(Access::Requirement)
                .describe("Schema of JSON bodies, as a string in the format specified by `version`."),
        ),
        (
            "version",
            Field::string()
                .required()
                .default("kong")
                .one_of(json_schema::VERSIONS)
                .access(Access::Opaque)
                .describe("Format of `body_schema`: Kong's list of fields, or a draft of JSON Schema."),
        ),
        (
            "allowed_content_types",
            Field::set(content_type)
                .default(json!(["application/json"]))
                .access(Access::Selects)
                .describe(
                    "Content types that are accepted if `body_schema` is set. Only JSON bodies are validated \
                     against the schema.",
                ),
        ),
        (
            "content_type_parameter_validation",
            flag(true).access(Access::CHECKS).describe(
                "Whether parameters of the content type, such as `charset`, must match those in \
                 `allowed_content_types`.",
            ),
        ),
        (
            "parameter_schema",
            Field::array(parameter_field())
                .access(Access::Requirement)
                .describe("Query arguments, headers and parts of the path to validate."),
        ),
        (
            "array_length_compat",
            flag(true)
                .troop_specific()
                .access(Access::CHECKS)
                .describe("Whether `minLength` and `maxLength` also limit the length of arrays."),
        ),
        (
            "verbose_response",
            flag(false)
                .describe("Whether the error response explains why validation failed.")
                .protects_when(false),
        ),
    ]
}

fn parameter_field() -> Field {
    Field::record(vec![
        (
            "in",
            Field::string()
                .required()
                .one_of(["query", "header", "path"])
                .describe("Part of the request that carries the parameter."),
        ),
        (
            "name",
            Field::string().required().describe(
                "Name of the query argument or header. For a path parameter, use the name of a capture \
                 group in the route's path.",
            ),
        ),
        (
            "required",
            Field::boolean()
                .required()
                .describe("Whether the parameter is required."),
        ),
        (
            "schema",
            Field::string().masked(Masking::Never).describe(
                "JSON Schema (draft 4) of the parameter's value, as a string. If null, any value is \
                 accepted.",
            ),
        ),
        (
            "style",
            Field::string().one_of(parameter::STYLES).describe(
                "How arrays and objects are serialized, as in OpenAPI's `style`. If null, OpenAPI's default \
                 applies.",
            ),
        ),
        (
            "explode",
            Field::boolean().describe(
                "Whether each array item or object property is serialized separately, as in OpenAPI's \
                 `explode`. If null, OpenAPI's default applies.",
            ),
        ),
    ])
}

/// Compiles the schemas, so that an invalid schema is refused when the configuration is written.
fn check_schemas(config: &Value) -> Result<(), FieldError> {
    let error = |field, reason: String| FieldError::from(FieldErrors::of(field, reason));
    if let Some(text) = config["body_schema"].as_str() {
        let version = config["version"].as_str().unwrap_or_default();
        let schema = json_schema::parse(text, false);
        schema
            .and_then(|schema| json_schema::compile(&schema, version))
            .map_err(|reason| error("body_schema", reason))?;
    }
    for parameter in config["parameter_schema"].as_array().into_iter().flatten() {
        // If the parameter cannot be deserialized, the validation of its individual fields reports the error.
        if let Ok(parameter) = serde_json::from_value(parameter.clone()) {
            parameter::Parameter::configure(parameter, false)
                .map_err(|reason| error("parameter_schema", reason))?;
        }
    }
    Ok(())
}
