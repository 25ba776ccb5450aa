//! Keys that verify the JSON Web Tokens of consumers.
//!
//! A token refers to a credential by `key`. Tokens are verified with `secret` for the HS algorithms and with
//! `rsa_public_key` for all others.

use crate::{
    access::Access,
    check::{Check, Match},
    entity::Entity,
    field::{Auto, Field},
    field_errors::FieldError,
    masking_rule::Masking,
    pki::PublicKey,
    record::Record,
    rule::{Custom, Rule},
    typedef,
};
use serde_json::Value;
use troop_jose::ALGORITHMS;

/// Kong: the algorithms for which `rsa_public_key` is required when the credential is written. The `ES…` algorithms are
/// not included.
const WITH_PUBLIC_KEY: [&str; 7] = ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "EdDSA"];

pub(crate) fn table() -> Entity {
    Entity::table(
        "jwt_secrets",
        vec![
            ("id", typedef::id()),
            ("created_at", typedef::created_at()),
            ("consumer", typedef::owner()),
            (
                "key",
                Field::string()
                    .unique()
                    .identifying()
                    .auto(Auto::Token)
                    .masked(Masking::Never)
                    .describe("Value that identifies this credential. By default, tokens carry it in the `iss` claim."),
            ),
            (
                "secret",
                Field::string()
                    .auto(Auto::Token)
                    .secret()
                    .access(Access::Credential(uses_secret))
                    .describe("Shared secret for the algorithms `HS256`, `HS384` and `HS512`."),
            ),
            (
                "rsa_public_key",
                Field::string().access(Access::Credential(|_| true)).describe(
                    "PEM-encoded public key for any asymmetric algorithm, not only RSA.",
                ),
            ),
            (
                "algorithm",
                Field::string()
                    .one_of(ALGORITHMS)
                    .default("HS256")
                    .identifying()
                    .describe("Algorithm with which tokens must be signed."),
            ),
            ("tags", typedef::tags()),
        ],
    )
.of_credentials()
    .at("jwts")
    .nested_at("jwt")
    .found_by("key")
    .cached_by(vec!["key"])
    .check(Check::conditional(
        "algorithm",
        Match::one_of(WITH_PUBLIC_KEY),
        "rsa_public_key",
        Match::required().and(Rule::Custom(Custom::new(public_key))),
    ))
}

/// A credential with a public key has a generated secret too, which nothing uses.
fn uses_secret(credential: &Record) -> bool {
    let algorithm = credential.get("algorithm").and_then(Value::as_str);
    algorithm.is_none_or(|name| name.starts_with("HS"))
}

fn public_key(value: &Value) -> Result<(), FieldError> {
    match PublicKey::from_pem(value.as_str().unwrap_or_default()) {
        Ok(_) => Ok(()),
        Err(_) => Err("invalid key".into()),
    }
}
