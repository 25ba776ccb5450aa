//! Remembers which keys, passwords and secrets were revoked, so that a change which brings one back is recognized. It keeps
//! only hashes, under a key that never leaves the process.

use std::{
    collections::HashSet,
    hash::{BuildHasher, RandomState},
};
use troop_schema::{
    Admission, Entity, Record, Registry,
    ttl::{TTL, expires_at_ms},
};

/// The maximum number of revoked secrets, which then take about 20 MiB.
const SECRETS_MAX: usize = 2_000_000;

/// Two times of expiry are the same if they differ by no more than this. A `ttl` is rounded to seconds, and some time passes
/// between reading it and writing it back.
const EXPIRY_SLACK_MS: u64 = 10_000;

#[derive(Default)]
pub struct Revoked {
    hasher: RandomState,
    hashes: HashSet<u64>,
}

impl Revoked {
    /// Returns whether entities of this type can hold a secret that admits a client.
    pub fn concerns(entity: &Entity) -> bool {
        entity.is_configuration()
            && (entity.name() == "plugins" || entity.admission() == Some(Admission::Grant))
    }

    /// Notes the secrets that a write takes out of use. A credential that is set to expire sooner counts as revoked. The secrets of
    /// a deleted plugin do not, because enabling that plugin again restores a protection.
    pub fn note(&mut self, registry: &Registry, entity: &Entity, before: &Record, after: Option<&Record>) {
        if after.is_none() && entity.name() == "plugins" {
            return;
        }
        let is_ending = |after: &&Record| {
            let [old, new] = [before, after].map(|record| expires_at_ms(record).unwrap_or(u64::MAX));
            ends_sooner(new, old)
        };
        let kept = after
            .filter(|after| !is_ending(after))
            .map(|after| self.hashes_of(registry, entity, after));
        let ended = self.hashes_of(registry, entity, before).into_iter();
        for hash in ended.filter(|hash| !kept.as_ref().is_some_and(|kept| kept.contains(hash))) {
            if !self.is_full() {
                self.hashes.insert(hash);
            }
        }
    }

    /// Returns whether some revocations may not have been noted.
    pub fn is_full(&self) -> bool {
        self.hashes.len() >= SECRETS_MAX
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.hashes.is_empty()
    }

    pub(crate) fn contains(&self, hash: u64) -> bool {
        self.hashes.contains(&hash)
    }

    /// Returns a hash for each secret in a credential or a plugin instance.
    pub(crate) fn hashes_of(&self, registry: &Registry, entity: &Entity, record: &Record) -> HashSet<u64> {
        if entity.name() != "plugins" {
            let proofs = entity.proofs(record).into_iter();
            return proofs
                .map(|proof| self.hasher.hash_one((entity.name(), proof)))
                .collect();
        }
        let name = record.get("name").and_then(|name| name.as_str());
        let secrets = registry.access_values(record).credentials.into_iter();
        secrets
            .filter(|secret| !secret.trim().is_empty())
            .map(|secret| self.hasher.hash_one((name, secret)))
            .collect()
    }
}

/// Returns when a credential stops being valid, in whichever of its two forms the record has an expiry.
pub(crate) fn valid_until_ms(record: &Record, now_ms: u64) -> u64 {
    let ttl_s = record
        .get(TTL)
        .and_then(|ttl| ttl.as_u64())
        .filter(|ttl_s| *ttl_s > 0);
    let of_ttl = ttl_s.map(|ttl_s| now_ms.saturating_add(ttl_s.saturating_mul(1_000)));
    expires_at_ms(record).or(of_ttl).unwrap_or(u64::MAX)
}

pub(crate) fn ends_sooner(until_ms: u64, other_ms: u64) -> bool {
    until_ms.saturating_add(EXPIRY_SLACK_MS) < other_ms
}
