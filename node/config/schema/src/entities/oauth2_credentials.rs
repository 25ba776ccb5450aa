//! OAuth 2.0 applications of consumers.
//!
//! `hash_secret` decides at write time whether `client_secret` is stored as a hash. The two fields must therefore be
//! sent together, or a stored hash would be hashed again.

use crate::{
    entity::Entity,
    field::{Auto, Field},
    field_errors::FieldError,
    fingerprint,
    masking_rule::Masking,
    message::Message,
    password,
    record::Record,
    traffic::TrafficEffect,
    transform::{Hash, Transform},
    typedef,
    write_context::WriteContext,
};
use serde_json::{Value, json};

pub(crate) fn table() -> Entity {
    Entity::table(
        "oauth2_credentials",
        vec![
            ("id", typedef::id()),
            ("created_at", typedef::created_at()),
            (
                "consumer",
                typedef::owner().describe("Consumer that the application belongs to."),
            ),
            (
                "name",
                Field::string().required().describe("Name of the application."),
            ),
            (
                "client_id",
                Field::string()
                    .unique()
                    .identifying()
                    .auto(Auto::Token)
                    .describe("Public id of the application (`client_id`)."),
            ),
            (
                "client_secret",
                Field::string()
                    .auto(Auto::Token)
                    .secret()
                    .describe("Secret with which the application authenticates."),
            ),
            (
                "hash_secret",
                Field::boolean()
                    .required()
                    .default(false)
                    .identifying()
                    .describe("Whether `client_secret` is stored and shown as a hash.")
                    .protects_when(true),
            ),
            (
                "redirect_uris",
                Field::array(Field::string().custom(redirect_uri))
                    .masked(Masking::Never)
                    .describe("URLs to which users can be redirected with a code or a token."),
            ),
            ("tags", typedef::tags()),
            (
                "client_type",
                Field::string()
                    .one_of(["confidential", "public"])
                    .required()
                    .default("confidential")
                    .identifying()
                    .describe("Use `public` if the application cannot keep a secret."),
            ),
            (fingerprint::KEPT, fingerprint::kept_field()),
        ],
    )
    .on_traffic(TrafficEffect::None, "name")
    .of_credentials()
    .at("oauth2")
    .found_by("client_id")
    .cached_by(vec!["client_id"])
    .transform(Transform {
        input: "hash_secret",
        needs: Some("client_secret"),
        write: hash,
        hash: Some(Hash {
            is_in: |record| is_hashed(record) && password::looks_hashed(secret(record)),
            keep: Some(keep),
            in_form_of: Some(in_form_of),
        }),
        derived: None,
    })
}

/// Validates a redirect URI. Kong: it must be an absolute URL without a fragment.
fn redirect_uri(value: &Value) -> Result<(), FieldError> {
    let uri = value.as_str().unwrap_or_default();
    if typedef::validate_url(value).is_err() {
        Err(Message::quoting("cannot parse '", uri, "'").into())
    } else if uri.contains('#') {
        Err(Message::quoting("fragment not allowed in '", uri, "'").into())
    } else {
        Ok(())
    }
}

fn is_hashed(record: &Record) -> bool {
    record.get("hash_secret") == Some(&Value::Bool(true))
}

fn secret(record: &Record) -> &str {
    let secret = record.get("client_secret").and_then(Value::as_str);
    secret.unwrap_or_default()
}

fn hash(record: &mut Record, context: &mut WriteContext<'_>) {
    if is_hashed(record) {
        let hash = password::hashed(secret(record), &context.salt());
        record.insert("client_secret".into(), json!(hash));
    }
}

/// Reuses the stored hash if the secret is unchanged, and returns whether it did. Each hash has a random salt, so
/// hashing the same secret again would give a different value.
fn keep(record: &mut Record, stored: &Record) -> bool {
    let is_same = is_hashed(record) && is_hashed(stored) && password::is_of(secret(stored), secret(record));
    if is_same {
        record.insert("client_secret".into(), json!(secret(stored)));
    }
    is_same
}

fn in_form_of(record: &Record, stored: &Record) -> Option<Record> {
    let (hashed, plain) = match (is_hashed(record), is_hashed(stored)) {
        (true, false) => (record, stored),
        (false, true) => (stored, record),
        _ => return None,
    };
    password::is_of(secret(hashed), secret(plain)).then(|| {
        let mut converted = record.clone();
        converted.insert("hash_secret".into(), is_hashed(stored).into());
        converted.insert("client_secret".into(), secret(stored).into());
        converted
    })
}
