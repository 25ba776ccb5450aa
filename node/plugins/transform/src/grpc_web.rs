//! `grpc-web`: lets browsers call gRPC services, by gRPC-Web or by JSON.

mod encoding;
mod handler;

use crate::grpc::messages::JsonFormat;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_schema::{Category, Descriptor, Effect, Field, Meaning, PluginSchema, typedef};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Changes, Effect::Transforms)
    .summary("Browsers reach a gRPC service.")
    .fields(&[
        ("proto", Meaning::File),
        ("allow_origin_header", Meaning::LiteralOrigins),
    ]);

pub struct GrpcWeb;

impl Plugin for GrpcWeb {
    fn name(&self) -> &'static str {
        "grpc-web"
    }

    fn priority(&self) -> i32 {
        3
    }

    fn schema(&self) -> PluginSchema {
        PluginSchema::new(
            "grpc-web",
            vec![
                (
                    "proto",
                    Field::string().describe(
                        "Path of the gRPC service's `.proto` file on each node. The file is needed only for \
                         JSON requests.",
                    ),
                ),
                (
                    "pass_stripped_path",
                    Field::boolean().describe(
                        "Whether the gRPC method is taken from the upstream path, after the route's \
                         `strip_path` and the service's `path` have been applied. Otherwise it is taken from \
                         the client's original path.",
                    ),
                ),
                (
                    "allow_origin_header",
                    Field::string()
                        .default("*")
                        .describe("Value of `Access-Control-Allow-Origin` in responses."),
                ),
                ("json_format", JsonFormat::field()),
            ],
        )
        .protocols(typedef::PROTOCOLS)
        .described(DESCRIPTOR)
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(handler::Translator::configure(setup.read(self)?)?))
    }
}
