//! OAuth 2.0 tokens. `expires_in` is the lifetime of the access token. The stored entity expires after its `ttl`
//! instead, because the refresh token is valid for longer.

use crate::{
    entity::Entity,
    field::{Auto, Field},
    typedef,
};
use serde_json::Value;

pub(crate) fn table() -> Entity {
    Entity::table(
        "oauth2_tokens",
        vec![
            ("id", typedef::id()),
            ("created_at", typedef::created_at()),
            (
                "service",
                typedef::deleted_with("services")
                    .default(Value::Null)
                    .describe("Service that the token is valid for; null means all services."),
            ),
            (
                "credential",
                typedef::deleted_with("oauth2_credentials")
                    .required()
                    .describe("OAuth 2.0 application that the token was issued to."),
            ),
            (
                "token_type",
                Field::string()
                    .one_of(["bearer"])
                    .required()
                    .default("bearer")
                    .describe("Type of the token."),
            ),
            (
                "expires_in",
                Field::integer()
                    .required()
                    .describe("Lifetime of `access_token`, in seconds; 0 means that it does not expire."),
            ),
            (
                "access_token",
                Field::string()
                    .unique()
                    .auto(Auto::Token)
                    .secret()
                    .describe("Token that clients send with their requests."),
            ),
            (
                "refresh_token",
                Field::string()
                    .unique()
                    .secret()
                    .describe("Token that the application can exchange for a new access token."),
            ),
            (
                "authenticated_userid",
                Field::string().describe("Id of the user on whose behalf the application acts."),
            ),
            (
                "scope",
                Field::string().describe("Scopes of the token, separated by spaces."),
            ),
        ],
    )
    .of_credentials()
    .found_by("access_token")
    .cached_by(vec!["access_token"])
    .with_ttl()
    .made_at_run_time()
}
