//! `request-termination`: responds without sending the request to the upstream.

mod handler;

use serde_json::Value;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_schema::{
    Category, Descriptor, Effect, Field, FieldError, Meaning, PluginSchema, TrafficEffect, typedef,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Changes, Effect::Terminates)
    .summary("The gateway responds by itself.")
    .fields(&[
        ("status_code", Meaning::Status),
        ("trigger", Meaning::Trigger),
        ("except_addresses", Meaning::Exception),
    ]);

pub struct RequestTermination;

impl Plugin for RequestTermination {
    fn name(&self) -> &'static str {
        "request-termination"
    }

    fn priority(&self) -> i32 {
        2
    }

    fn schema(&self) -> PluginSchema {
        schema().described(DESCRIPTOR).on_traffic(
            TrafficEffect::Answers,
            "status_code message content_type body echo trigger except_addresses",
        )
    }

    fn shares_handlers(&self) -> bool {
        true
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(handler::TerminationHandler::configure(
            setup.read(self)?,
        )?))
    }
}

/// The schema has the same fields, defaults and validation rules as Kong's plugin, and also `except_addresses`.
fn schema() -> PluginSchema {
    PluginSchema::new(
        "request-termination",
        vec![
            (
                "status_code",
                Field::integer()
                    .required()
                    .default(503)
                    .between(100, 599)
                    .describe("Status of the response."),
            ),
            (
                "message",
                Field::string().describe(
                    "Message in the JSON body of the response. If null, the default message for the status \
                     is used.",
                ),
            ),
            (
                "content_type",
                Field::string()
                    .describe("`Content-Type` header to send with `body`. If null, the header is omitted."),
            ),
            (
                "body",
                Field::string().describe("Raw response body to send instead of `message`."),
            ),
            (
                "echo",
                Field::boolean()
                    .required()
                    .default(false)
                    .describe(
                        "Whether the response body echoes the request, the matched route and its service as \
                     JSON.",
                    )
                    .protects_when(false),
            ),
            (
                "trigger",
                typedef::header_name().describe(
                    "If set, only requests that have a header or query argument with this name are \
                     terminated.",
                ),
            ),
            (
                "except_addresses",
                Field::array(typedef::ip_or_cidr())
                    .unlisted()
                    .describe("IP addresses and ranges of clients whose requests are not terminated."),
            ),
        ],
    )
    .config_rule(fits_together)
}

fn fits_together(config: &Value) -> Result<(), FieldError> {
    let given = |field: &str| config.get(field).is_some_and(Value::is_string);
    let echo = config.get("echo").and_then(Value::as_bool).unwrap_or(false);
    let (typed, body) = (given("content_type"), given("body"));
    if given("message") && (typed || body) {
        return Err("message cannot be used with content_type or body".into());
    }
    if typed && !body {
        return Err("content_type requires a body".into());
    }
    if echo && (typed || body) {
        return Err("echo cannot be used with content_type and body".into());
    }
    Ok(())
}
