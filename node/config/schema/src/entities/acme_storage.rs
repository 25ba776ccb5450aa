//! Storage of the ACME client: accounts, challenges and issued certificates.

use crate::{
    entity::Entity,
    field::{Auto, Field},
    masking_rule::Masking,
    typedef,
};

pub(crate) fn table() -> Entity {
    Entity::table(
        "acme_storage",
        vec![
            ("id", typedef::id()),
            (
                "key",
                Field::string()
                    .required()
                    .unique()
                    .auto(Auto::Token)
                    .masked(Masking::Whole)
                    .describe("Key under which the value is stored."),
            ),
            (
                "value",
                Field::string()
                    .required()
                    .auto(Auto::Token)
                    .secret()
                    .describe("The stored ACME account, challenge or certificate."),
            ),
            ("created_at", typedef::created_at()),
        ],
    )
    .cached_by(vec!["key"])
    .with_ttl()
    .made_at_run_time()
}
