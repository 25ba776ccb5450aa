//! API keys of consumers. A key may expire.

use crate::{
    entity::Entity,
    field::{Auto, Field, OnDelete},
    record::Record,
    typedef,
};

pub const IS_REPLACED: &str = "is_replaced";

pub fn is_replaced(key: &Record) -> bool {
    key.get(IS_REPLACED)
        .is_some_and(|is_replaced| *is_replaced == true)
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
            (
                IS_REPLACED,
                Field::boolean().default(false).state().since(10).describe(
                    "Whether a rotation has replaced the key. Such a key cannot get a successor from \
                     `key-self-service`. Null means false.",
                ),
            ),
        ],
    )
    .of_credentials()
    .at("key-auths")
    .nested_at("key-auth")
    .found_by("key")
    .cached_by(vec!["key"])
    .with_ttl()
}
