//! API keys of consumers. A key may expire.

use crate::{
    entity::Entity,
    field::{Auto, Field, OnDelete},
    record::Record,
    typedef,
};

/// The tag of a key that a rotation has replaced. A field would keep rotations from working while any node is of a version
/// that lacks it.
pub const REPLACED_TAG: &str = "troop-replaced";

pub fn is_replaced(key: &Record) -> bool {
    let tags = key.get("tags").and_then(|tags| tags.as_array());
    tags.is_some_and(|tags| tags.iter().any(|tag| tag == REPLACED_TAG))
}

pub(crate) fn table() -> Entity {
    Entity::table(
        "keyauth_credentials",
        vec![
            ("id", typedef::id()),
            ("created_at", typedef::created_at()),
            (
                "consumer",
                Field::foreign("consumers")
                    .required()
                    .on_delete(OnDelete::Cascade)
                    .describe("Consumer that the credential belongs to."),
            ),
            (
                "key",
                Field::string()
                    .unique()
                    .auto(Auto::Token)
                    .secret()
                    .describe("API key that the client sends."),
            ),
            ("tags", typedef::tags()),
        ],
    )
    .of_credentials()
    .at("key-auths")
    .nested_at("key-auth")
    .found_by("key")
    .cached_by(vec!["key"])
    .with_ttl()
}
