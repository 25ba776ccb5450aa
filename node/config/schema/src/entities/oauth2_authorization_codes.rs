//! OAuth 2.0 authorization codes. The gateway creates them, they expire within minutes, and they have no Admin API
//! endpoints.

use crate::{
    entity::Entity,
    field::{Auto, Field},
    typedef,
};
use serde_json::Value;

pub(crate) fn table() -> Entity {
    Entity::table(
        "oauth2_authorization_codes",
        vec![
            ("id", typedef::id()),
            ("created_at", typedef::created_at()),
            (
                "service",
                typedef::deleted_with("services")
                    .default(Value::Null)
                    .describe("Service that the code is valid for; null means all services."),
            ),
            (
                "credential",
                typedef::deleted_with("oauth2_credentials")
                    .required()
                    .describe("OAuth 2.0 application that the code was issued to."),
            ),
            (
                "code",
                Field::string()
                    .unique()
                    .auto(Auto::Token)
                    .secret()
                    .describe("Authorization code. The application can exchange it for a token once."),
            ),
            (
                "authenticated_userid",
                Field::string().describe("Id of the user who gave consent."),
            ),
            (
                "scope",
                Field::string().describe("Scopes that the user granted, separated by spaces."),
            ),
            (
                "challenge",
                Field::string().describe(
                    "PKCE challenge. The application must send the matching verifier to get a token. Null \
                     means none.",
                ),
            ),
            (
                "challenge_method",
                Field::string()
                    .one_of(["S256"])
                    .describe("Hash method of `challenge`."),
            ),
            (
                "plugin",
                typedef::deleted_with("plugins")
                    .default(Value::Null)
                    .describe("Plugin instance that issued the code."),
            ),
        ],
    )
    .of_credentials()
    .with_ttl()
    .made_at_run_time()
    .without_endpoints()
}
