//! Caller blocks: an IP address, a network or a consumer whose requests all nodes refuse on all routes. A block may
//! expire.
//!
//! A block has no tags, so a role that is limited to certain entities can only block the consumers that it manages.

use crate::{
    check::Check,
    entity::Entity,
    field::{Field, OnDelete},
    field_errors::FieldErrors,
    record::Record,
    typedef,
};
use serde_json::Value;
use troop_stdx::Network;

pub const CALLER_BLOCKS: &str = "caller_blocks";

pub(crate) fn table() -> Entity {
    Entity::table(
        CALLER_BLOCKS,
        vec![
            ("id", typedef::id()),
            ("created_at", typedef::created_at()),
            (
                "address",
                Field::string().unique().describe(
                    "IP address or network to refuse, such as `203.0.113.0/24`. Behind a proxy in \
                     `trusted_ips`, the block applies to the address that the proxy reports.",
                ),
            ),
            (
                "consumer",
                Field::foreign("consumers")
                    .unique()
                    .on_delete(OnDelete::Cascade)
                    .describe("Consumer to refuse."),
            ),
            (
                "comment",
                Field::string().describe("Reason for the block. Clients do not see it."),
            ),
        ],
    )
    .at("caller-blocks")
    .found_by("address")
    .with_ttl()
    .check(Check::OnlyOneOf(vec!["address", "consumer"]))
    .prepare(normalize)
    .apart_from_configuration()
}

/// Normalizes the notation of `address`. Otherwise the same network could be blocked twice, and would stay blocked when
/// one block is removed.
fn normalize(record: &mut Record) -> Result<(), FieldErrors> {
    if let Some(Value::String(address)) = record.get_mut("address") {
        let network = address.parse::<Network>();
        *address = network
            .map_err(|reason| FieldErrors::of("address", reason))?
            .to_string();
    }
    Ok(())
}
