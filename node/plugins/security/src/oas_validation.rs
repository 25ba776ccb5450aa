//! `oas-validation`: refuses requests that an OpenAPI document does not describe.

mod handler;
mod log_limit;
mod operation;
#[cfg(test)]
mod tests;

use serde_json::Value;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::{flag, refuse_foreign, wrong};
use troop_schema::{
    Access, Category, Descriptor, Effect, Field, FieldError, FieldErrors, Masking, PluginSchema, Property,
    Shape, TrafficEffect,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authorizes)
    .extra_kib(1)
    .summary("Requests must fit an OpenAPI document.")
    .replaceable()
    .properties(&[Property::ProtectsByBody, Property::SkipsEnvelopes]);

pub struct OasValidation;

impl Plugin for OasValidation {
    fn name(&self) -> &'static str {
        "oas-validation"
    }

    fn priority(&self) -> i32 {
        840
    }

    fn schema(&self) -> PluginSchema {
        let config = Shape::new(fields())
            .leaving_out("validate_response_body", Some(false.into()))
            .leaving_out("notify_only_response_body_validation_failure", None)
            .leaving_out("collect_all_errors", Some(false.into()))
            .leaving_out("structured_errors", Some(false.into()));
        PluginSchema::with_config(self.name(), config)
            .config_rule(check_document)
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::None, "verbose_response")
            .neutral_to_access("verbose_response")
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        refuse_foreign(setup.config, self)?;
        let handler = handler::Validation::configure(setup.read(self)?);
        Ok(Arc::new(handler.map_err(|reason| wrong("api_spec", &reason))?))
    }
}

/// The same fields and defaults as Kong's plugin has.
fn fields() -> Vec<(&'static str, Field)> {
    vec![
        (
            "api_spec",
            Field::string()
                .required()
                .masked(Masking::Never)
                .access(Access::Opaque)
                .describe("The text of an OpenAPI 3.0 or 3.1 document, in JSON or YAML."),
        ),
        (
            "api_spec_encoded",
            flag(true).access(Access::Opaque).describe(
                "Whether `api_spec` is URL-decoded. A document that contains a literal `{` or several lines \
                 is recognized as plain text and is never decoded.",
            ),
        ),
        (
            "include_base_path",
            flag(false).access(Access::Selects).describe(
                "Whether request paths must start with the path of a URL that is listed under `servers` in \
                 the OpenAPI document.",
            ),
        ),
        (
            "custom_base_path",
            Field::string()
                .starts_with("/")
                .masked(Masking::Url)
                .access(Access::Selects)
                .describe(
                    "Base path that replaces the paths in the OpenAPI document's `servers`, if \
                 `include_base_path` is on.",
                ),
        ),
        (
            "validate_request_body",
            flag(true)
                .access(Access::CHECKS)
                .describe("Whether request bodies and their content types are validated."),
        ),
        (
            "validate_request_header_params",
            flag(true)
                .access(Access::CHECKS)
                .describe("Whether headers and cookies are validated."),
        ),
        (
            "validate_request_query_params",
            flag(true)
                .access(Access::CHECKS)
                .describe("Whether query arguments are validated."),
        ),
        (
            "validate_request_uri_params",
            flag(true)
                .access(Access::CHECKS)
                .describe("Whether parameters in the path are validated."),
        ),
        (
            "query_parameter_check",
            flag(false).access(Access::CHECKS).describe(
                "Whether requests are rejected if they have a query argument that the OpenAPI operation \
                 does not declare.",
            ),
        ),
        (
            "header_parameter_check",
            flag(false).access(Access::CHECKS).describe(
                "Whether requests are rejected if they have a header that the OpenAPI operation does not \
                 declare.",
            ),
        ),
        (
            "allowed_header_parameters",
            Field::string()
                .default("Host,Content-Type,User-Agent,Accept,Content-Length")
                .masked(Masking::Never)
                .access(Access::Selects)
                .describe("Comma-separated list of headers that are exempt from `header_parameter_check`."),
        ),
        (
            "notify_only_request_validation_failure",
            flag(false)
                .access(Access::SKIPS)
                .describe("Whether an invalid request is logged and forwarded, instead of being rejected."),
        ),
        (
            "verbose_response",
            flag(false)
                .describe("Whether the error response explains why validation failed.")
                .protects_when(false),
        ),
    ]
}

/// Compiles the OpenAPI document, so that an invalid document is refused when the configuration is written.
fn check_document(config: &Value) -> Result<(), FieldError> {
    // If the configuration cannot be deserialized, the validation of the individual fields reports the error.
    if let Ok(config) = serde_json::from_value(config.clone()) {
        handler::Validation::configure(config).map_err(|reason| FieldErrors::of("api_spec", reason))?;
    }
    Ok(())
}
