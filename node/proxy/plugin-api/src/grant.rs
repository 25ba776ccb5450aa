//! What a session, a stream or a token remembers of the stored credential with which it was obtained.
//! [`Grant::credential`] decides for all of them whether that credential still counts.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::borrow::Cow;
use troop_schema::{Record, fingerprint, ttl::EXPIRES_AT};
use uuid::Uuid;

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
        Origin {
            entity,
            fingerprint: fingerprint(entity, record),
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
