//! `hmac-auth`: authentication with a signature over parts of the request.

mod body_digest;
mod handler;
mod signature;

use crate::{credential_check::CredentialCheck as _, hidden_credentials};
use handler::ALGORITHMS;
use serde_json::json;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::{anonymous, flag, realm};
use troop_schema::{
    Access, Category, Descriptor, Effect, Field, Masking, PluginSchema, Property, TrafficEffect,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authenticates)
    .summary("Clients sign their requests.")
    .properties(&[Property::ProtectsByBody])
    .credentials("hmacauth_credentials");

pub struct HmacAuth;

impl Plugin for HmacAuth {
    fn name(&self) -> &'static str {
        "hmac-auth"
    }

    fn priority(&self) -> i32 {
        1030
    }

    fn schema(&self) -> PluginSchema {
        schema()
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::EditsRequests, "hide_credentials")
            .on_traffic(TrafficEffect::None, "realm")
    }

    fn shares_handlers(&self) -> bool {
        true
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        setup.read::<handler::SignatureCheck>(self)?.into_handler(setup)
    }
}

/// The schema has the same fields as Kong's plugin.
fn schema() -> PluginSchema {
    PluginSchema::new(
        "hmac-auth",
        vec![
            ("hide_credentials", hidden_credentials::field()),
            (
                "clock_skew",
                Field::number()
                    .default(300)
                    .gt(0)
                    .access(Access::MAXIMUM)
                    .describe(
                        "Maximum difference between the date of a request and the clock of the node, in \
                         seconds. The client sends the date in the header `X-Date` or `Date`, and one of \
                         the two must be within this limit.",
                    ),
            ),
            ("anonymous", anonymous()),
            (
                "validate_request_body",
                flag(false)
                    .access(Access::CHECKS)
                    .describe("Whether a request with a body must have the header `Digest`. A signed digest is always verified."),
            ),
            (
                "enforce_headers",
                Field::array(Field::string())
                    .default(json!([]))
                    .masked(Masking::AfterName)
                    .access(Access::Requirement)
                    .describe("Headers that signatures must cover."),
            ),
            (
                "algorithms",
                Field::array(Field::string().one_of(ALGORITHMS).or_unlisted(["hmac-sha224"]))
                    .default(json!(ALGORITHMS))
                    .access(Access::Accepts)
                    .describe("Signature algorithms that are accepted."),
            ),
            ("realm", realm()),
        ],
    )
    .without_consumer()
}
