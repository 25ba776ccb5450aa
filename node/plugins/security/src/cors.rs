//! `cors`: cross-origin resource sharing.

mod handler;
mod origin;

use origin::Origins;
use serde_json::{Value, json};
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::{config::flag, pattern};
use troop_schema::{
    Access, Category, Code, Descriptor, Effect, Entries, Field, FieldError, FieldErrors, InstanceLint,
    Masking, Meaning, PluginSchema, Record, TrafficEffect,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Transforms)
    .on_traffic(TrafficEffect::AffectsCrossOrigin)
    .summary("CORS: pages of other origins may send requests.")
    .fields(&[("origins", Meaning::Pattern), ("origins", Meaning::Origins)])
    .lint(lint);

pub struct Cors;

impl Plugin for Cors {
    fn name(&self) -> &'static str {
        "cors"
    }

    fn priority(&self) -> i32 {
        2000
    }

    fn schema(&self) -> PluginSchema {
        schema()
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::Admits, "origins")
            .on_traffic(TrafficEffect::None, "max_age")
            .on_traffic(
                TrafficEffect::AffectsCrossOrigin,
                "headers exposed_headers methods credentials private_network preflight_continue",
            )
            .neutral_to_access("max_age")
    }

    fn shares_handlers(&self) -> bool {
        true
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(handler::CorsHandler::configure(setup.read(self)?)?))
    }
}

/// The HTTP methods that Kong's `cors` plugin accepts, in the order in which Kong lists them.
const METHODS: [&str; 9] = [
    "GET", "HEAD", "PUT", "PATCH", "POST", "DELETE", "OPTIONS", "TRACE", "CONNECT",
];

const NEEDS_ORIGINS: &str = "must be set if `credentials` is true; list the origins that may act as the user";

fn origins_of(config: &Record) -> Option<Origins> {
    let entries = config
        .get("origins")
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    let entries = entries.filter_map(Value::as_str).map(str::to_owned);
    Origins::read(Some(entries.collect())).ok()
}

fn has_credentials(config: &Record) -> bool {
    config.get("credentials").is_some_and(|is_on| is_on == true)
}

fn shares_credentials_with_all(config: &Record) -> bool {
    has_credentials(config)
        && origins_of(config).is_some_and(|origins| origins.are_stated() && origins.include_all())
}

fn has_credentials_without_origins(config: &Record) -> bool {
    has_credentials(config) && origins_of(config).is_some_and(|origins| !origins.are_stated())
}

fn refuse_credentials_without_origins(config: &Value) -> Result<(), FieldErrors> {
    let mut errors = FieldErrors::new();
    if config.as_object().is_some_and(has_credentials_without_origins) {
        errors.set_path("config.origins", NEEDS_ORIGINS);
        return Err(errors);
    }
    Ok(())
}

/// The schema has the same fields and defaults as Kong's plugin.
fn schema() -> PluginSchema {
    PluginSchema::new(
        "cors",
        vec![
            (
                "origins",
                Field::array(Field::string().custom(is_origin)).access(Access::Alternatives(Entries::Origins)).describe(
                    "Allowed origins, each a literal origin or a regular expression. If null, all origins \
                     are allowed, but without credentials.",
                ),
            ),
            (
                "headers",
                Field::array(Field::string()).masked(Masking::AfterName).access(Access::Selects).describe(
                    "Headers that cross-origin requests may have. If null, every header that a preflight \
                     asks for is allowed.",
                ),
            ),
            (
                "exposed_headers",
                Field::array(Field::string()).masked(Masking::AfterName).access(Access::Accepts).describe(
                    "Response headers that cross-origin scripts may read, in addition to the CORS-safelisted \
                     headers.",
                ),
            ),
            (
                "methods",
                Field::array(Field::string().one_of(METHODS))
                    .default(json!(METHODS))
                    .access(Access::Accepts).describe("Methods that cross-origin requests may use."),
            ),
            (
                "max_age",
                Field::number()
                    .describe("Time for which browsers may cache the response to a preflight, in seconds."),
            ),
            (
                "credentials",
                flag(false).access(Access::Exposes(shares_credentials_with_all, "let the pages of every origin send requests with cookies")).describe("Whether browsers may send credentials such as cookies. It requires `origins`.")
                    .protects_when(false),
            ),
            (
                "private_network",
                flag(false).access(Access::Accepts).describe(
                    "Whether web pages on a public network may send requests to a private network (Private \
                     Network Access).",
                ),
            ),
            (
                "preflight_continue",
                flag(false).access(Access::Accepts).describe("Whether preflights are forwarded to the service."),
            ),
        ],
    )
    .input_check(refuse_credentials_without_origins)
    .without_consumer()
}

/// Validates an entry of `origins`. Kong: every entry must be a valid regular expression, even a literal origin.
fn is_origin(value: &Value) -> Result<(), FieldError> {
    let text = value.as_str().unwrap_or_default();
    if text == "*" || (pattern::validate(value).is_ok() && !repeats_a_repetition(text)) {
        Ok(())
    } else {
        Err(format!("'{text}' is not a valid regex").into())
    }
}

/// Whether a `*` directly follows another quantifier, which PCRE refuses. In an origin that is usually a shell-style
/// wildcard written by mistake.
fn repeats_a_repetition(pattern: &str) -> bool {
    let (mut letters, mut is_in_class, mut is_repeated) = (pattern.chars(), false, false);
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => _ = letters.next(),
            '[' => is_in_class = true,
            ']' => is_in_class = false,
            '*' if is_repeated => return true,
            _ => {}
        }
        is_repeated = !is_in_class && matches!(letter, '*' | '+' | '?');
    }
    false
}

fn lint(instance: &Value) -> InstanceLint {
    let config = instance["config"].as_object();
    if config.is_some_and(has_credentials_without_origins) {
        let message = "allows credentials to no origin, because `origins` is not set";
        return InstanceLint::warning_if(true, Code::NoEffect, "config.credentials", message);
    }
    let is_open = config.is_some_and(shares_credentials_with_all);
    let message = "lets every website act as the user, because all origins are allowed";
    InstanceLint::warning_if(is_open, Code::AnyOrigin, "config.credentials", message)
}
