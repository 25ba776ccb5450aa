//! `azure-functions`: calls an Azure function and returns its response to the client.

mod handler;

use super::keepalive;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_schema::{Bound, Category, Descriptor, Effect, Field, PluginSchema, TrafficEffect, typedef};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Changes, Effect::Forwards)
    .summary("Requests call a function of Azure.")
    .essential("appname functionname apikey clientid");

pub struct AzureFunctions;

impl Plugin for AzureFunctions {
    fn name(&self) -> &'static str {
        "azure-functions"
    }

    fn priority(&self) -> i32 {
        749
    }

    /// The schema has the same fields and defaults as Kong's plugin.
    fn schema(&self) -> PluginSchema {
        let secret = |text| Field::string().secret().referenceable().describe(text);
        PluginSchema::new(
            "azure-functions",
            vec![
                (
                    "timeout",
                    Field::number()
                        .default(600_000)
                        .describe("Timeout for invoking the function, in ms."),
                ),
                (
                    "keepalive",
                    Field::number().default(60_000).describe(keepalive::ABOUT),
                ),
                (
                    "https",
                    Field::boolean()
                        .default(true)
                        .describe("Whether the function is called over TLS.")
                        .protects_when(true),
                ),
                (
                    "https_verify",
                    Field::boolean()
                        .default(true)
                        .describe("Whether the function's certificate is verified.")
                        .protects_when(true),
                ),
                (
                    "apikey",
                    secret("Optional API key, which is sent to Azure in the `x-functions-key` header."),
                ),
                (
                    "clientid",
                    secret(
                        "Optional client id, which is sent to Azure in the `x-functions-clientid` header.",
                    ),
                ),
                (
                    "appname",
                    Field::string().required().describe("Name of the function app."),
                ),
                (
                    "hostdomain",
                    Field::string()
                        .required()
                        .default("azurewebsites.net")
                        .describe("Domain of the function app."),
                ),
                (
                    "routeprefix",
                    Field::string()
                        .default("api")
                        .describe("URL path prefix that precedes the function name."),
                ),
                (
                    "functionname",
                    Field::string().required().describe("Name of the function."),
                ),
            ],
        )
        .protocols(typedef::PROTOCOLS)
        .described(DESCRIPTOR)
        .on_traffic(TrafficEffect::Bounds(Bound::Unmeasured), "timeout")
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(handler::Function::configure(setup.read(self)?)?))
    }
}
