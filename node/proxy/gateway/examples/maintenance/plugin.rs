//! A complete plugin. While it is configured, write requests get 503 with `Retry-After`, and all other
//! responses get an `x-maintenance` header.
//!
//! Methods, message and time are configurable, so one route can reject only `DELETE` and another all writes.

use http::{
    HeaderName, HeaderValue,
    header::{CACHE_CONTROL, RETRY_AFTER},
};
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;
use troop_plugin_api::{
    AccessResult, Exchange, Handler, Misconfigured, Phases, Plugin, PluginError, Reply, Response, Setup,
    Shared,
};
use troop_schema::{Field, PluginSchema, typedef};

/// Added to every response.
const MAINTENANCE: HeaderName = HeaderName::from_static("x-maintenance");

/// Defines name, priority and configuration fields.
pub struct Maintenance;

impl Plugin for Maintenance {
    fn name(&self) -> &'static str {
        "maintenance"
    }

    /// After authentication, before plugins that do expensive work.
    fn priority(&self) -> i32 {
        900
    }

    fn schema(&self) -> PluginSchema {
        let writes = json!(["POST", "PUT", "PATCH", "DELETE"]);
        let message = "This service is under maintenance";
        PluginSchema::new(
            "maintenance",
            vec![
                (
                    "methods",
                    Field::set(typedef::http_method())
                        .required()
                        .default(writes)
                        .describe("Methods that are rejected."),
                ),
                (
                    "message",
                    Field::string()
                        .required()
                        .default(message)
                        .describe("Message of the error response."),
                ),
                (
                    "retry_after_seconds",
                    Field::integer()
                        .between(1, 86_400)
                        .required()
                        .default(600)
                        .describe("Value of `Retry-After`, in s."),
                ),
            ],
        )
    }

    /// Called once per plugin instance and after each change, never while a request waits.
    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let config: Config = setup.read(self)?;
        Ok(Arc::new(MaintenanceHandler {
            methods: config.methods,
            message: config.message,
            retry_after: config.retry_after_seconds.into(),
        }))
    }
}

/// The fields of the schema.
#[derive(Deserialize)]
struct Config {
    methods: Vec<String>,
    message: String,
    retry_after_seconds: u32,
}

/// One configured instance, shared by all requests.
struct MaintenanceHandler {
    methods: Vec<String>,
    message: String,
    retry_after: HeaderValue,
}

impl Handler for MaintenanceHandler {
    /// Only these phases are called.
    fn phases(&self) -> Phases {
        Phases::ACCESS | Phases::HEADER_FILTER
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        let method = exchange.request.method();
        if !self.methods.iter().any(|rejected| rejected == method) {
            return AccessResult::CONTINUE;
        }
        let reply =
            Reply::error(503, self.message.clone()).with_header(RETRY_AFTER, self.retry_after.clone());
        AccessResult::Done(Ok(reply.into()))
    }

    /// Runs for every response, including the plugin's own 503.
    fn header_filter(&self, _shared: &mut Shared, response: &mut Response<'_>) -> Result<(), PluginError> {
        response.set_header(MAINTENANCE, self.retry_after.clone());
        response.set_header(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        Ok(())
    }
}
