//! Binds codes and tokens to the secret and the consumer that their application had when they were issued.
//!
//! The binding is in the id of the record, so that the stored form stays that of Kong. The id is a UUID of version 8: the
//! [family](token_family) of the token, and a hash of the application's fingerprint and of the record's own secret. That
//! secret keeps those who see only the id from guessing the application's.

use serde_json::Value;
use troop_plugin_api::{Credential, token_family};
use troop_schema::Record;
use uuid::{Builder, Uuid, Version};

/// The fields that may hold the secret of a record, by preference. A refresh token stays while its access token is replaced.
const SECRETS: [&str; 3] = ["code", "refresh_token", "access_token"];

/// Gives a new record its id. `predecessor` is the id of the token that it is refreshed from.
pub(super) fn bind(record: &mut Record, application: &Credential, predecessor: Option<Uuid>) {
    let id = bound_id(predecessor.unwrap_or_else(Uuid::new_v4), record, application);
    record.insert("id".to_owned(), id.to_string().into());
}

/// Whether the application still has the secret for which the record was issued. A record that an operator, Kong or 0.5.0 has
/// created is not bound to any.
pub(super) fn holds(record: &Record, application: &Credential) -> bool {
    let id = record.get("id").and_then(Value::as_str);
    let id: Uuid = id.and_then(|id| id.parse().ok()).unwrap_or_default();
    id.get_version() != Some(Version::Custom) || id == bound_id(id, record, application)
}

fn bound_id(relative: Uuid, record: &Record, application: &Credential) -> Uuid {
    let secret = SECRETS.iter().find_map(|field| record.get(*field)?.as_str());
    let fingerprint = application.origin().map_or(0, |origin| origin.fingerprint);
    // A token that was issued for one consumer must not admit anybody as another.
    let hash = Uuid::new_v5(
        &Uuid::from_u128(application.consumer.as_u128() ^ u128::from(fingerprint)),
        secret.unwrap_or_default().as_bytes(),
    );
    let id = token_family(relative).as_u128() | (hash.as_u128() ^ token_family(hash).as_u128());
    Builder::from_custom_bytes(id.to_be_bytes()).into_uuid()
}
