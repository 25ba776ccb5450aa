//! User names and shared secrets of consumers that sign their requests.

use crate::{
    entity::Entity,
    field::{Auto, Field},
    typedef,
};

pub(crate) fn table() -> Entity {
    Entity::table(
        "hmacauth_credentials",
        vec![
            ("id", typedef::id()),
            ("created_at", typedef::created_at()),
            ("consumer", typedef::owner()),
            (
                "username",
                Field::string()
                    .required()
                    .unique()
                    .identifying()
                    .describe("User name that the client sends in signed requests."),
            ),
            (
                "secret",
                Field::string()
                    .auto(Auto::Token)
                    .secret()
                    .describe("Secret with which the client signs requests."),
            ),
            ("tags", typedef::tags()),
        ],
    )
    .of_credentials()
    .at("hmac-auths")
    .nested_at("hmac-auth")
    .found_by("username")
    .cached_by(vec!["username"])
}
