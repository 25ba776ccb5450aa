//! `request-size-limiting`: refuses requests with a large body.

mod handler;

use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::flag;
use troop_schema::{
    Access, Bound, Category, Descriptor, Effect, Field, PluginSchema, Property, TrafficEffect,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Traffic, Effect::Limits)
    .on_traffic(TrafficEffect::None)
    .summary("Large requests are refused.")
    .properties(&[Property::LimitsEnvelopes]);

pub struct RequestSizeLimiting;

impl Plugin for RequestSizeLimiting {
    fn name(&self) -> &'static str {
        "request-size-limiting"
    }

    fn priority(&self) -> i32 {
        951
    }

    fn schema(&self) -> PluginSchema {
        schema()
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::Bounds(Bound::Size), "allowed_payload_size")
            .on_traffic(
                TrafficEffect::Bounds(Bound::SizeUnit(handler::UNITS)),
                "size_unit",
            )
    }

    fn shares_handlers(&self) -> bool {
        true
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(handler::SizeCheck::configure(setup.read(self)?)?))
    }
}

/// The schema has the same fields and defaults as Kong's plugin.
fn schema() -> PluginSchema {
    PluginSchema::new(
        "request-size-limiting",
        vec![
            (
                "allowed_payload_size",
                Field::integer()
                    .default(128)
                    .access(Access::MAXIMUM)
                    .describe("Maximum size of a request body, in `size_unit`."),
            ),
            (
                "size_unit",
                Field::string()
                    .required()
                    .default("megabytes")
                    .one_of(handler::UNITS.iter().map(|(unit, _)| *unit))
                    .access(Access::Selects)
                    .describe("Unit of `allowed_payload_size`; a kilobyte has 1024 bytes."),
            ),
            (
                "require_content_length",
                flag(false)
                    .access(Access::CHECKS)
                    .describe("Whether a `Content-Length` header is required. Chunked requests are exempt."),
            ),
        ],
    )
}
