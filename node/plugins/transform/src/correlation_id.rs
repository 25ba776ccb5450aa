//! `correlation-id`: adds an id to each request for the upstream and, if configured, to the response.

mod handler;

use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_schema::{Category, Descriptor, Effect, Field, PluginSchema, TrafficEffect};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Changes, Effect::Transforms)
    .on_traffic(TrafficEffect::EditsRequests)
    .summary("Each request gets an id for logs.");

pub struct CorrelationId;

impl Plugin for CorrelationId {
    fn name(&self) -> &'static str {
        "correlation-id"
    }

    fn priority(&self) -> i32 {
        100_001
    }

    fn schema(&self) -> PluginSchema {
        schema()
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::EditsRequests, "header_name generator")
            .on_traffic(TrafficEffect::AddsToResponses, "echo_downstream")
    }

    fn shares_handlers(&self) -> bool {
        true
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(handler::Correlator::configure(setup.read(self)?)?))
    }
}

/// The schema has the same fields and defaults as Kong's plugin.
fn schema() -> PluginSchema {
    PluginSchema::new(
        "correlation-id",
        vec![
            (
                "header_name",
                Field::string()
                    .default("Kong-Request-ID")
                    .describe("Header that carries the id of the request."),
            ),
            (
                "generator",
                Field::string()
                    .required()
                    .default("uuid#counter")
                    .one_of(["uuid", "uuid#counter", "tracker"])
                    .describe(
                        "Format of generated ids: a UUID, a UUID with a counter, or an id built from \
                         details of the connection (`tracker`).",
                    ),
            ),
            (
                "echo_downstream",
                Field::boolean()
                    .required()
                    .default(false)
                    .describe("Whether the correlation id is also sent to the client in the response."),
            ),
        ],
    )
}
