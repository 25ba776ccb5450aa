//! What a session, a stream or a token remembers of the stored credential with which it was obtained.
//! [`Grant::credential`] decides for all of them whether that credential still counts.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::borrow::Cow;
use troop_schema::{Record, names_a_secret, ttl::EXPIRES_AT};
use uuid::Uuid;

/// The fields, besides secrets, that decide whom a credential admits.
const DECIDING_FIELDS: [&str; 8] = [
    "algorithm",
    "ca_certificate",
    "client_id",
    "client_type",
    "key",
    "rsa_public_key",
    "subject_name",
    "username",
];

/// Where a credential is stored, and in which state it was read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Origin {
    /// The type of the entity, such as `keyauth_credentials`.
    pub entity: &'static str,
    /// A hash of the fields that decide whom the credential admits. It must not be shown, because it allows guessing a weak
    /// secret.
    pub fingerprint: u64,
    /// When the credential expires, in milliseconds since 1970.
    pub expires_at_ms: Option<u64>,
}

/// The reference from something that a client has obtained to the stored credential that it has shown for it.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Grant {
    /// See [`Origin::entity`].
    pub entity: Cow<'static, str>,
    /// The id of the credential.
    pub id: Uuid,
    /// The id of the credential's consumer, or nil if it has none.
    pub consumer: Uuid,
    /// See [`Origin::fingerprint`].
    pub fingerprint: u64,
}

impl Origin {
    pub(crate) fn of(entity: &'static str, record: &Record) -> Self {
        // A JWT credential with a public key has a generated secret too, which nothing uses.
        let algorithm = record.get("algorithm").and_then(Value::as_str);
        let uses_secret = algorithm.is_none_or(|name| name.starts_with("HS"));
        let decides = |name: &str| DECIDING_FIELDS.contains(&name) || (uses_secret && names_a_secret(name));
        let mut fields = Vec::from_iter(
            record
                .iter()
                .filter(|(name, value)| !value.is_null() && decides(name)),
        );
        fields.sort_by_key(|(name, _)| *name);
        let hash = Uuid::new_v5(
            &Uuid::NAMESPACE_OID,
            serde_json::json!(fields).to_string().as_bytes(),
        );
        let (high, low) = hash.as_u64_pair();
        Origin {
            entity,
            fingerprint: high ^ low,
            expires_at_ms: record.get(EXPIRES_AT).and_then(Value::as_u64),
        }
    }
}

impl std::fmt::Debug for Grant {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Grant")
            .field("entity", &self.entity)
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

/// Returns what the id of an OAuth 2.0 token shares with those of the tokens that it was refreshed from and into.
pub fn token_family(id: Uuid) -> Uuid {
    Uuid::from_u128(id.as_u128() >> 80 << 80)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_what_decides_whom_a_credential_admits_changes_its_fingerprint() {
        let fingerprint = |record: &Value| Origin::of("any", record.as_object().unwrap()).fingerprint;
        for (record, field, is_changed) in [
            (json!({"key": "k"}), "key", true),
            (json!({"key": "k"}), "tags", false),
            (json!({"key": "k"}), "id", false),
            (json!({"key": "k"}), "expires_at_ms", false),
            (json!({"username": "u", "password": "p"}), "password", true),
            (json!({"client_id": "c"}), "client_secret", true),
            (json!({"client_id": "c"}), "name", false),
            (json!({"client_id": "c"}), "redirect_uris", false),
            (json!({"access_token": "t"}), "access_token", true),
            (json!({"algorithm": "HS256"}), "secret", true),
            (json!({"algorithm": "RS256"}), "secret", false),
            (json!({"algorithm": "RS256"}), "rsa_public_key", true),
        ] {
            let mut changed = record.clone();
            changed[field] = json!("other");
            assert_eq!(
                fingerprint(&record) != fingerprint(&changed),
                is_changed,
                "{field}"
            );
        }
    }

    /// Cookies and the ids of tokens keep fingerprints across releases.
    #[test]
    fn a_fingerprint_stays_the_same() {
        let record = json!({"username": "u", "password": "p", "tags": ["a"]});
        assert_eq!(
            Origin::of("any", record.as_object().unwrap()).fingerprint,
            15_325_937_210_585_796_259
        );
    }
}
