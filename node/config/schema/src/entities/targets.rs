//! Targets: the addresses of an upstream.
//!
//! Addresses are normalized to `host:port` before they are compared or stored. The default port is 8000, and IPv6
//! addresses are written in full and in brackets.

use crate::{
    entity::Entity,
    field::{Field, OnDelete},
    field_errors::{FieldError, FieldErrors},
    hazard::Risk,
    record::Record,
    traffic::TrafficEffect,
    typedef,
};
use serde_json::Value;

/// Kong: the port of a target whose address has no port.
const DEFAULT_PORT: u16 = 8000;

pub(crate) fn table() -> Entity {
    Entity::table(
        "targets",
        vec![
            ("id", typedef::id()),
            ("created_at", typedef::created_at_with_fraction()),
            ("updated_at", typedef::updated_at_with_fraction()),
            (
                "upstream",
                Field::foreign("upstreams")
                    .required()
                    .on_delete(OnDelete::Cascade)
                    .describe("Upstream that the target belongs to."),
            ),
            (
                "target",
                Field::string()
                    .required()
                    .custom(target)
                    .describe("Host name or IP address with an optional port. The default port is 8000."),
            ),
            (
                "weight",
                Field::integer()
                    .between(0, 65535)
                    .default(100)
                    .never_null()
                    .describe("Relative load-balancing weight. A target with weight 0 receives no requests."),
            ),
            (
                "failover",
                Field::boolean().default(false).unlisted().describe(
                    "Whether this is a backup target, which gets requests only while the other targets are \
                     unavailable.",
                ),
            ),
            (
                "zone",
                Field::string().unlisted().describe(
                    "Availability zone of the target. If the upstream sets `prefer_zone`, each node \
                     prefers the targets whose zone equals its own `zone` setting.",
                ),
            ),
            ("external_only", typedef::external_only()),
            ("tags", typedef::tags()),
        ],
    )
    .risks(&[Risk::Backend])
    .on_traffic(TrafficEffect::Routes, "upstream target")
    .on_traffic(TrafficEffect::Balances, "weight failover zone")
    .found_by("target")
    .cached_by(vec!["upstream", "target"])
    .nested_only()
    .newest_first()
    .prepare(normalize)
}

fn target(value: &Value) -> Result<(), FieldError> {
    let text = value.as_str().unwrap_or_default();
    match typedef::parse_address(text) {
        Ok(_) => Ok(()),
        Err(_) => Err(format!("Invalid target ('{text}'); not a valid hostname or ip address").into()),
    }
}

/// Normalizes the target's address to `host:port`. Kong: this happens before validation, and has its own, shorter error
/// message.
fn normalize(record: &mut Record) -> Result<(), FieldErrors> {
    let Some(Value::String(target)) = record.get_mut("target") else {
        return Ok(());
    };
    match typedef::parse_address(target) {
        Ok(address) => *target = address.with_port(DEFAULT_PORT),
        Err(_) => {
            let text = "Invalid target; not a valid hostname or ip address";
            return Err(FieldErrors::of("target", text));
        }
    }
    Ok(())
}
