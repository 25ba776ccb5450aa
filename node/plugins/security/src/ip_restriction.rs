//! `ip-restriction`: allows or denies clients by IP address.

mod handler;

use serde_json::Value;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_schema::{
    Access, Category, Check, Descriptor, Effect, Entries, Field, FieldError, PluginSchema, TrafficEffect,
    typedef,
};

const DESCRIPTOR: Descriptor =
    Descriptor::new(Category::Security, Effect::Authorizes).summary("Only some addresses may pass.");

pub struct IpRestriction;

impl Plugin for IpRestriction {
    fn name(&self) -> &'static str {
        "ip-restriction"
    }

    fn priority(&self) -> i32 {
        990
    }

    fn schema(&self) -> PluginSchema {
        schema()
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::None, "status message")
            .neutral_to_access("status message")
    }

    fn shares_handlers(&self) -> bool {
        true
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(handler::AddressCheck::configure(setup.read(self)?)?))
    }
}

/// The schema has the same fields and validation rules as Kong's plugin.
fn schema() -> PluginSchema {
    PluginSchema::new(
        "ip-restriction",
        vec![
            (
                "allow",
                Field::array(typedef::ip_or_cidr())
                    .access(Access::AllowList(Entries::Addresses))
                    .describe(
                        "IP addresses and ranges of allowed clients. If null, all clients that are not in \
                     `deny` are allowed.",
                    ),
            ),
            (
                "deny",
                Field::array(typedef::ip_or_cidr())
                    .access(Access::DenyList(Entries::Addresses))
                    .describe("IP addresses and ranges of clients to refuse, even if `allow` contains them."),
            ),
            (
                "status",
                Field::number()
                    .custom(is_status)
                    .describe("Status code that is returned to rejected clients. If null, 403 is used."),
            ),
            (
                "message",
                Field::string().describe(
                    "Error message for rejected clients. If null, the message contains the client's IP \
                     address.",
                ),
            ),
        ],
    )
    .protocols(typedef::PROTOCOLS)
    .usual_protocols(["http", "https", "tcp", "tls", "grpc", "grpcs"])
    .check(Check::AtLeastOneOf(vec!["config.allow", "config.deny"]))
}

/// Validates the `status` field. Kong accepts any number here and then fails to send the response.
fn is_status(value: &Value) -> Result<(), FieldError> {
    match value.as_u64() {
        Some(200..=599) => Ok(()),
        _ => Err("value should be between 200 and 599".into()),
    }
}
