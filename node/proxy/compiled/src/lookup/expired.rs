//! Remembers whose API keys have expired. The store deletes such a key within a second, and its consumer would then look
//! like a stranger with a wrong key. Only a keyed hash of each key is kept.

use arc_swap::ArcSwap;
use imbl::HashMap;
use serde::Deserialize;
use uuid::Uuid;

pub(super) const KEYS: &str = "keyauth_credentials";

/// How long a key is remembered. A job that runs once a week still fails with the right reason.
const KEPT_MS: u64 = 8 * 86_400_000;
/// The number of keys in each of the two generations. Together they take less than 2 MB.
const GENERATION_MAX: usize = 8_192;

/// The members of a stored key that has an expiry time.
#[derive(Deserialize)]
pub(super) struct ExpiredKey {
    pub key: String,
    #[serde(flatten)]
    pub owner: Owner,
}

#[derive(Clone, Copy, Deserialize)]
pub(super) struct Owner {
    consumer: Reference,
    expires_at_ms: u64,
}

#[derive(Clone, Copy, Deserialize)]
struct Reference {
    id: Uuid,
}

/// The young generation and the old one, which is dropped when the young one is full.
#[derive(Default)]
pub(super) struct ExpiredKeys(ArcSwap<[HashMap<u128, Owner>; 2]>);

impl ExpiredKeys {
    pub fn insert(&self, hash: u128, owner: Owner) {
        self.0.rcu(|generations| {
            let [young, old] = &**generations;
            match young.len() < GENERATION_MAX {
                true => [young.update(hash, owner), old.clone()],
                false => [HashMap::unit(hash, owner), young.clone()],
            }
        });
    }

    pub fn owner(&self, hash: u128, now_ms: u64) -> Option<Uuid> {
        let owner = *self
            .0
            .load()
            .iter()
            .find_map(|generation| generation.get(&hash))?;
        let age_ms = now_ms.checked_sub(owner.expires_at_ms)?;
        (age_ms < KEPT_MS).then_some(owner.consumer.id)
    }
}
