//! `redirect`: redirects the client to another URL.

mod handler;

use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_schema::{Category, Descriptor, Effect, Field, Meaning, PluginSchema, TrafficEffect, typedef};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Changes, Effect::Terminates)
    .summary("Clients are sent to another address.")
    .fields(&[("status_code", Meaning::Status)]);

pub struct Redirect;

impl Plugin for Redirect {
    fn name(&self) -> &'static str {
        "redirect"
    }

    fn priority(&self) -> i32 {
        779
    }

    fn schema(&self) -> PluginSchema {
        schema()
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::Answers, "status_code location keep_incoming_path")
    }

    fn shares_handlers(&self) -> bool {
        true
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(handler::Redirector::configure(setup.read(self)?)?))
    }
}

/// The schema has the same fields and defaults as Kong's plugin.
fn schema() -> PluginSchema {
    PluginSchema::new(
        "redirect",
        vec![
            (
                "status_code",
                Field::integer()
                    .required()
                    .default(301)
                    .between(100, 599)
                    .describe("Status of the response."),
            ),
            (
                "location",
                typedef::url()
                    .required()
                    .describe("URL to which clients are redirected."),
            ),
            (
                "keep_incoming_path",
                Field::boolean()
                    .default(false)
                    .describe("Whether the path and query of the request replace those in `location`."),
            ),
        ],
    )
}
