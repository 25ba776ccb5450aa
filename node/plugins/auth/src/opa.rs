//! `opa`: a policy in Open Policy Agent decides whether a request may pass.

mod decision;
mod handler;
mod input;

use super::{authorizer_client, authorizer_headers::names_field};
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::{flag, refuse_foreign};
use troop_schema::{
    Access, Bound, Category, Descriptor, Effect, Field, PluginSchema, Property, TrafficEffect, typedef,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authorizes)
    .summary("A policy in Open Policy Agent decides who may pass.")
    .replaceable()
    .properties(&[Property::NamesCaller, Property::ProtectsByBody])
    .essential("opa_host opa_port opa_path opa_protocol");

pub struct Opa;

impl Plugin for Opa {
    fn name(&self) -> &'static str {
        "opa"
    }

    fn priority(&self) -> i32 {
        920
    }

    fn schema(&self) -> PluginSchema {
        let mut fields = fields();
        fields.extend(authorizer_client::fields());
        PluginSchema::new(self.name(), fields)
            .without_consumer()
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::Bounds(Bound::Unmeasured), "timeout")
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        refuse_foreign(setup.config, self)?;
        let client = authorizer_client::configure(setup, self)?;
        let policy = handler::Policy::configure(setup.read(self)?, setup.read(self)?, client)?;
        Ok(Arc::new(policy))
    }
}

/// The same fields and defaults as Kong's plugin has, plus `identity_headers`.
fn fields() -> Vec<(&'static str, Field)> {
    vec![
        (
            "opa_protocol",
            Field::string()
                .required()
                .default("http")
                .one_of(["http", "https"])
                .access(Access::Opaque)
                .describe("Protocol of OPA's API.")
                .protects_when("https"),
        ),
        (
            "opa_host",
            typedef::host()
                .required()
                .default("localhost")
                .access(Access::Opaque)
                .describe("Host of the OPA server."),
        ),
        (
            "opa_port",
            typedef::port()
                .required()
                .default(8181)
                .access(Access::Opaque)
                .describe("Port of the OPA server."),
        ),
        (
            "opa_path",
            typedef::path()
                .required()
                .access(Access::Opaque)
                .describe("Path of the policy decision in OPA's API, such as `/v1/data/gateway/allow`."),
        ),
        (
            "include_service_in_opa_input",
            flag(false)
                .access(Access::Opaque)
                .describe("Whether OPA's input includes the whole service entity."),
        ),
        (
            "include_route_in_opa_input",
            flag(false)
                .access(Access::Opaque)
                .describe("Whether OPA's input includes the whole route entity."),
        ),
        (
            "include_consumer_in_opa_input",
            flag(false)
                .access(Access::Opaque)
                .describe("Whether OPA's input includes the authenticated consumer."),
        ),
        (
            "include_body_in_opa_input",
            flag(false)
                .access(Access::Opaque)
                .describe("Whether OPA's input includes the request body as a string, and the body's size."),
        ),
        (
            "include_parsed_json_body_in_opa_input",
            flag(false).access(Access::Opaque).describe(
                "Whether OPA's input includes the parsed JSON body. A request with invalid JSON then gets a \
                 400.",
            ),
        ),
        (
            "include_uri_captures_in_opa_input",
            flag(false)
                .access(Access::Opaque)
                .describe("Whether OPA's input includes the capture groups of the route's path."),
        ),
        (
            "identity_headers",
            names_field()
                .troop_specific()
                .access(Access::Requirement)
                .describe(
                    "Request headers that only the OPA policy may set. Any values that the client sends in \
                 these headers are always removed.",
                ),
        ),
    ]
}
