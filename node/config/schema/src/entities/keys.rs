//! Keys for signing, verifying and encrypting, as a JSON Web Key or in PEM. `kid` is the id that tokens use, and is
//! unique only within a key set. Admin API paths identify a key by `name`.

use crate::{
    check::Check,
    entity::Entity,
    field::{Field, Shape},
    field_errors::FieldError,
    hazard::Admission,
    masking_rule::Masking,
    message::Message,
    pki::{PublicKey, jwk},
    record::Record,
    typedef,
};
use serde_json::Value;

pub(crate) fn table() -> Entity {
    Entity::table(
        "keys",
        vec![
            ("id", typedef::id()),
            (
                "set",
                typedef::deleted_with("key_sets").describe("Key set that the key belongs to."),
            ),
            ("name", Field::string().unique().describe("Name of the key.")),
            (
                "kid",
                Field::string().required().reported_not_unique().describe(
                    "Key id, which tokens refer to as `kid`. It must be unique within the key set.",
                ),
            ),
            (
                "jwk",
                Field::string()
                    .referenceable()
                    .secret()
                    .describe("Key in JWK format. Set either `jwk` or `pem`."),
            ),
            (
                "pem",
                Field::record_of(pair())
                    .nullable()
                    .custom(loadable)
                    .describe("Key in PEM format. Set either `jwk` or `pem`."),
            ),
            ("tags", typedef::tags()),
            ("created_at", typedef::created_at()),
            ("updated_at", typedef::updated_at()),
        ],
    )
    .admits(Admission::Grant)
    .found_by("name")
    .cached_by(vec!["kid", "set"])
    .names_first()
    .check(Check::MutuallyExclusive(vec!["jwk", "pem"]))
    .check(Check::AtLeastOneOf(vec!["jwk", "pem"]))
    .check(Check::in_own_words(vec!["jwk", "kid"], jwk_is_valid))
}

fn pair() -> Shape {
    Shape::new(vec![
        (
            "private_key",
            Field::string()
                .referenceable()
                .secret()
                .describe("Private key in PEM."),
        ),
        (
            "public_key",
            Field::string()
                .referenceable()
                .masked(Masking::Never)
                .describe("Public key in PEM."),
        ),
    ])
    .check(Check::AtLeastOneOf(vec!["private_key", "public_key"]))
}

/// Checks that the PEM keys can be parsed and belong together. Kong: the public key is checked first, and vault
/// references are not checked.
fn loadable(value: &Value) -> Result<(), FieldError> {
    let half = |name: &str| {
        let text = value.get(name).and_then(Value::as_str);
        text.filter(|text| !text.starts_with("{vault://"))
    };
    let public = half("public_key")
        .map(PublicKey::from_pem)
        .transpose()
        .map_err(|_| FieldError::from("could not load public key"))?;
    let private = half("private_key")
        .map(PublicKey::from_private_pem)
        .transpose()
        .map_err(|error| Message::own(format!("could not load private key: {error}")))?;
    match (public, private) {
        (Some(public), Some(private)) if public != private => {
            Err("public key does not match private key".into())
        }
        _ => Ok(()),
    }
}

fn jwk_is_valid(record: &Record) -> Result<(), String> {
    let text = |field| record.get(field).and_then(Value::as_str);
    match text("jwk") {
        Some(jwk) => jwk::validate(jwk, text("kid").unwrap_or_default()).map_err(str::to_owned),
        None => Ok(()),
    }
}
