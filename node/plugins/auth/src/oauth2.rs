//! `oauth2`: an OAuth 2.0 authorization server for the applications of consumers, and authentication with the tokens
//! that it issues.

mod application;
mod authorize;
mod binding;
mod grants;
mod handler;
mod parameters;
mod pkce;
mod reply;
mod settings;
mod tokens;

use crate::hidden_credentials;
use serde_json::Value;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::{anonymous, flag, realm};
use troop_schema::{
    Access, Auto, Category, Check, Descriptor, Effect, Field, FieldError, Match, Meaning, PluginSchema,
    Shape, TrafficEffect,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authenticates)
    .extra_kib(1)
    .summary("Applications get tokens from the gateway.")
    .fields(&[("global_credentials", Meaning::GlobalTokens)])
    .essential(
        "enable_authorization_code enable_client_credentials scopes mandatory_scope \
         token_expiration",
    )
    .credentials("oauth2_credentials");

pub struct OAuth2;

impl Plugin for OAuth2 {
    fn name(&self) -> &'static str {
        "oauth2"
    }

    fn priority(&self) -> i32 {
        1400
    }

    fn schema(&self) -> PluginSchema {
        schema()
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::EditsRequests, "hide_credentials")
            .on_traffic(TrafficEffect::None, "realm")
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(handler::OAuth2Handler::new(setup.read(self)?, setup)))
    }
}

const GRANTS: [&str; 4] = [
    "enable_authorization_code",
    "enable_implicit_grant",
    "enable_client_credentials",
    "enable_password_grant",
];

fn has_grant(config: &Value) -> Result<(), FieldError> {
    if GRANTS
        .iter()
        .any(|grant| config.get(grant) == Some(&Value::Bool(true)))
    {
        Ok(())
    } else {
        Err(format!("at least one of these fields must be true: {}", GRANTS.join(", ")).into())
    }
}

/// The schema has the same fields and validation rules as Kong's plugin.
fn schema() -> PluginSchema {
    let shape =
        Shape::new(vec![
        (
            "scopes",
            Field::array(Field::string())
                .access(Access::Selects)
                .describe("Scopes that applications can request."),
        ),
        (
            "mandatory_scope",
            flag(false)
                .access(Access::CHECKS)
                .describe("Whether applications must ask for a scope."),
        ),
        (
            "provision_key",
            Field::string()
                .required()
                .unique()
                .auto(Auto::Token)
                .secret()
                .credential()
                .describe(
                    "Secret with which your login page requests codes and tokens on behalf of a user. If \
                     omitted, a random secret is generated.",
                ),
        ),
        (
            "token_expiration",
            Field::number()
                .required()
                .default(7200)
                .access(Access::OPTIONAL_MAXIMUM)
                .describe("Lifetime of access tokens, in seconds. With 0, they never expire."),
        ),
        (
            "enable_authorization_code",
            flag(false)
                .access(Access::Accepts)
                .describe("Whether applications can exchange a code for tokens (authorization code grant)."),
        ),
        (
            "enable_implicit_grant",
            flag(false).access(Access::Accepts).describe(
                "Whether applications can get tokens without an authorization code (implicit grant).",
            ),
        ),
        (
            "enable_client_credentials",
            flag(false)
                .access(Access::Accepts)
                .describe("Whether applications can get tokens for themselves (client credentials grant)."),
        ),
        (
            "enable_password_grant",
            flag(false)
                .access(Access::Accepts)
                .describe("Whether applications can get tokens for a user whose password they know."),
        ),
        ("hide_credentials", hidden_credentials::field()),
        (
            "accept_http_if_already_terminated",
            flag(false).access(Access::Accepts).describe(
                "Whether tokens are issued over HTTP if a trusted proxy says that the client uses HTTPS.",
            ),
        ),
        ("anonymous", anonymous()),
        (
            "global_credentials",
            flag(false).access(Access::Accepts).describe(
                "Whether new tokens are valid for every service whose `oauth2` plugin enables this option. \
                 If false, a token is valid only for the service for which it was issued.",
            ),
        ),
        (
            "auth_header_name",
            Field::string()
                .default("authorization")
                .access(Access::Selects)
                .describe("Header that holds the access token."),
        ),
        (
            "refresh_token_ttl",
            Field::number()
                .required()
                .default(1_209_600)
                .between(0, 100_000_000)
                .access(Access::OPTIONAL_MAXIMUM)
                .describe("Lifetime of refresh tokens, in seconds. With 0, they never expire."),
        ),
        (
            "reuse_refresh_token",
            flag(false)
                .access(Access::Accepts)
                .describe("Whether a refresh token stays valid after it was used."),
        ),
        (
            "pkce",
            Field::string()
                .default("lax")
                .one_of(["none", "lax", "strict"])
                .access(Access::Strictness(&["strict", "lax", "none"]))
                .describe(
                    "Whether PKCE is required for public clients (`lax`), for all clients (`strict`), or \
                     not at all (`none`).",
                ).protects_when("strict").protects_when("lax"),
        ),
        ("realm", realm()),
    ]);
    let needs_scopes = Check::conditional("mandatory_scope", Match::eq(true), "scopes", Match::required());
    PluginSchema::with_config("oauth2", shape.check(needs_scopes))
        .config_rule(has_grant)
        .without_consumer()
}
