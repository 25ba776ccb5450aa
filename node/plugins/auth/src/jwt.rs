//! `jwt`: authentication with a signed token.

mod credentials;
mod handler;
mod key;
mod verified_tokens;

use crate::credential_check::CredentialCheck as _;
use serde_json::json;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::{anonymous, flag, realm, run_on_preflight};
use troop_schema::{
    Access, Category, Check, Descriptor, Effect, Field, Match, PluginSchema, Rule, TrafficEffect,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authenticates)
    .summary("Clients send a signed token.")
    .essential("claims_to_verify key_claim_name maximum_expiration anonymous")
    .credentials("jwt_secrets");

pub struct Jwt;

impl Plugin for Jwt {
    fn name(&self) -> &'static str {
        "jwt"
    }

    fn priority(&self) -> i32 {
        1450
    }

    fn schema(&self) -> PluginSchema {
        schema()
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::None, "realm")
    }

    fn shares_handlers(&self) -> bool {
        true
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        handler::TokenCheck::configure(setup.read(self)?, setup.read(self)?)?.into_handler(setup)
    }
}

/// The schema has the same fields, defaults and validation rule as Kong's plugin.
fn schema() -> PluginSchema {
    let names = |default| Field::set(Field::string()).default(default);
    PluginSchema::new(
        "jwt",
        vec![
            (
                "uri_param_names",
                names(json!(["jwt"])).access(Access::Accepts).describe("Query arguments that may hold the token."),
            ),
            (
                "cookie_names",
                names(json!([])).access(Access::Accepts).describe("Cookies that may hold the token."),
            ),
            (
                "key_claim_name",
                Field::string().default("iss").access(Access::Selects).describe(
                    "Claim that identifies the consumer's JWT credential. Its value must equal the \
                         credential's `key`.",
                ),
            ),
            (
                "secret_is_base64",
                flag(false).access(Access::Selects).describe("Whether the `secret` of credentials is written in Base64."),
            ),
            (
                "claims_to_verify",
                Field::set(Field::string().one_of(["exp", "nbf"])).access(Access::Requirement).describe(
                    "Claims that every token must have: `exp` (expiry) and `nbf` (not before). A token that has \
                     these claims is checked against them even if they are not listed.",
                ),
            ),
            ("anonymous", anonymous()),
            ("run_on_preflight", run_on_preflight()),
            (
                "maximum_expiration",
                Field::number().default(0).between(0, 31_536_000).access(Access::OPTIONAL_MAXIMUM).describe(
                    "Maximum remaining lifetime of an accepted token, in seconds. 0 means no limit.",
                ),
            ),
            (
                "header_names",
                names(json!(["authorization"]))
                    .access(Access::Accepts).describe("Headers that may hold the token, in the form `Bearer TOKEN`."),
            ),
            ("realm", realm()),
        ],
    )
    .without_consumer()
    .check(Check::conditional(
        "config.maximum_expiration",
        Match::rule(Rule::Gt(0.0)),
        "config.claims_to_verify",
        Match::contains("exp"),
    ))
}
