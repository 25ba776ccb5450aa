//! `grpc-gateway`: lets HTTP clients call gRPC services, by the URLs that their `.proto` file gives to methods.

mod handler;
mod rule;

use crate::grpc::messages::JsonFormat;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_schema::{Category, Descriptor, Effect, Field, Meaning, PluginSchema, typedef};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Changes, Effect::Transforms)
    .properties(&[troop_schema::Property::SkipsEnvelopes])
    .summary("JSON requests reach a gRPC service.")
    .fields(&[("proto", Meaning::File)]);

pub struct GrpcGateway;

impl Plugin for GrpcGateway {
    fn name(&self) -> &'static str {
        "grpc-gateway"
    }

    fn priority(&self) -> i32 {
        998
    }

    fn schema(&self) -> PluginSchema {
        let proto = Field::string().describe(
            "Path of the gRPC service's `.proto` file on each node. The methods in the file must have the \
             `google.api.http` option.",
        );
        let use_response_body = Field::boolean().default(false).unlisted().describe(
            "If true, and a method's `google.api.http` option names a field in `response_body`, only that \
             field is returned. Otherwise the whole response message is returned.",
        );
        PluginSchema::new(
            "grpc-gateway",
            vec![
                ("proto", proto),
                ("json_format", JsonFormat::field()),
                ("use_response_body", use_response_body),
            ],
        )
        .protocols(typedef::PROTOCOLS)
        .described(DESCRIPTOR)
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(handler::Transcoder::configure(setup.read(self)?)))
    }
}
