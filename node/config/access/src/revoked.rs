//! Remembers which keys, passwords and secrets were revoked, so that a change which brings one back is recognized. It keeps
//! only hashes, under a key that never leaves the process.

use std::{
    collections::HashSet,
    hash::{BuildHasher, RandomState},
};
use troop_schema::{Admission, Entity, Record, Registry, ttl::expires_at_ms};

/// The maximum number of revoked secrets, which then take about 20 MiB.
const SECRETS_MAX: usize = 2_000_000;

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

    /// Notes the secrets that a write takes out of use. A credential that is set to expire counts as revoked. The secrets of
    /// a deleted plugin do not, because enabling that plugin again restores a protection.
    pub fn note(&mut self, registry: &Registry, entity: &Entity, before: &Record, after: Option<&Record>) {
        if after.is_none() && entity.name() == "plugins" {
            return;
        }
        let is_ending = |after: &&Record| expires_at_ms(after).is_some() && expires_at_ms(before).is_none();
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
