//! A bounded cache of consumers, credentials and groups, shared by all workers. Reads take no lock, unlike those of
//! `quick_cache`.
//!
//! The cache has two generations. When the young one is full it becomes the old one, and entries that were not used
//! since the previous rotation are dropped. A value read from the store before an invalidation is returned but not
//! cached.

use super::expired::{ExpiredKey, ExpiredKeys, KEYS};
use crate::records::CONFIG_ENTITIES;
use arc_swap::ArcSwap;
use imbl::{GenericHashMap, shared_ptr::DefaultSharedPtr};
use rustc_hash::FxBuildHasher;
use serde_json::Value;
use siphasher::sip128::SipHasher24;
use std::{
    collections::HashSet,
    hash::BuildHasher,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};
use troop_plugin_api::{Consumer, ConsumerGroup, ConsumerGroups, Credential, Groups};
use troop_schema::{MEMBERSHIPS, Record};
use troop_stdx::memory::{self, Part};
use troop_store::{EventBody, Key};
use uuid::Uuid;

/// The number of cache shards. It exceeds the number of workers on any machine, so that two writers rarely contend.
const SHARDS: usize = 64;

/// The entity that assigns consumers to ACL groups.
pub(crate) const GROUPS: &str = "acls";

/// The entity that maps the subject names of client certificates to consumers.
pub(crate) const CERTIFICATE_NAMES: &str = "mtls_auth_credentials";

/// The entities of the compiled configuration that are also cached as whole records.
pub(crate) const CACHED_RECORDS: [&str; 3] = ["ca_certificates", "routes", "services"];

#[derive(Clone, Copy)]
pub enum LookupKey<'a> {
    /// A whole record of one of the entities in [`CACHED_RECORDS`], by entity name and id.
    Record(&'a str, Uuid),
    /// An mTLS credential, by the subject name in a client certificate and the id of its CA.
    CertificateName(&'a str, Option<Uuid>),
    Consumer(Uuid),
    Username(&'a str),
    CustomId(&'a str),
    Groups(Uuid),
    ConsumerGroups(Uuid),
    ConsumerGroupName(&'a str),
    /// A credential, by the value of a unique field.
    Credential {
        schema: &'a str,
        field: &'a str,
        value: &'a str,
    },
}

/// A cache key, which is either a masked id or a 128-bit hash keyed with a per-process secret. Hashing keeps clients
/// from choosing colliding keys, and keeps credential values out of the keys in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CacheKey(u128);

type CacheMap = GenericHashMap<CacheKey, CachedEntity, FxBuildHasher, DefaultSharedPtr>;

/// A cached lookup result. An inner `None` means that the entity does not exist.
#[derive(Clone)]
pub enum CachedEntity {
    Record(Option<Arc<Record>>),
    Consumer(Option<Arc<Consumer>>),
    Credential(Option<Arc<Credential>>, Expiry),
    Groups(Arc<Groups>),
    ConsumerGroups(Arc<ConsumerGroups>),
    ConsumerGroup(Option<Arc<ConsumerGroup>>),
}

/// When a credential expires, in Unix milliseconds, or `None` if it does not.
pub(crate) type Expiry = Option<u64>;

#[derive(Clone, Default)]
struct Generations {
    young: CacheMap,
    old: CacheMap,
    epoch: u64,
}

/// The keys of the records that lookups treat as missing, although the store still has them.
pub(crate) type Withheld = Arc<ArcSwap<HashSet<Key>>>;

pub struct LookupCache {
    pub(crate) withheld: Withheld,
    shards: Vec<ArcSwap<Generations>>,
    hasher: SipHasher24,
    /// Random masks that turn ids into cache keys, one for each kind of lookup. Ids need no hashing, because clients do
    /// not choose them.
    id_masks: [u128; 3],
    generation_max: AtomicUsize,
    expired: ExpiredKeys,
}

/// The number of invalidations that a shard had seen when a store read began.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Epoch(u64);

/// The size of the stack buffer for hashing keys. Nearly all keys fit, and are hashed without allocating.
const INLINE_KEY_BYTES: usize = 128;

/// Returns the most entries in one generation of one shard.
fn generation_max(entries_max: usize) -> usize {
    (entries_max / SHARDS / 2).max(1)
}

impl LookupCache {
    /// Creates a cache that holds approximately `entries_max` entries.
    pub fn new(entries_max: usize) -> Self {
        LookupCache {
            withheld: Arc::default(),
            shards: (0..SHARDS).map(|_| ArcSwap::default()).collect(),
            hasher: SipHasher24::new_with_keys(rand::random(), rand::random()),
            id_masks: rand::random(),
            generation_max: AtomicUsize::new(generation_max(entries_max)),
            expired: ExpiredKeys::default(),
        }
    }

    /// Creates a cache whose size follows the node's memory budget.
    pub fn in_budget() -> Arc<Self> {
        const ENTRY_BYTES: usize = Part::Lookups.entry_bytes();
        let cache = Arc::new(LookupCache::new(memory::max_entries(Part::Lookups)));
        memory::track_resizable(
            Part::Lookups,
            &cache,
            |cache| cache.entries() * ENTRY_BYTES,
            |cache, max_bytes| cache.resize(max_bytes / ENTRY_BYTES),
        );
        cache
    }

    fn entries(&self) -> usize {
        let shards = self.shards.iter().map(|shard| shard.load());
        shards
            .map(|contents| contents.young.len() + contents.old.len())
            .sum()
    }

    /// Sets the size of the cache, and drops the entries that exceed it.
    fn resize(&self, entries_max: usize) {
        let max = generation_max(entries_max);
        self.generation_max.store(max, Relaxed);
        let cut = |map: &CacheMap| -> CacheMap {
            let kept = map.iter().take(max);
            kept.map(|(key, entity)| (*key, entity.clone())).collect()
        };
        let exceeds = |contents: &Generations| contents.young.len().max(contents.old.len()) > max;
        for shard in self.shards.iter().filter(|shard| exceeds(&shard.load())) {
            shard.rcu(|contents| Generations {
                young: cut(&contents.young),
                old: cut(&contents.old),
                epoch: contents.epoch,
            });
        }
    }

    #[inline]
    pub fn cache_key(&self, lookup_key: LookupKey<'_>) -> CacheKey {
        match lookup_key {
            LookupKey::Record(schema, id) => self.hashed_with_id(schema, Some(id), ""),
            LookupKey::CertificateName(name, authority) => {
                self.hashed_with_id(CERTIFICATE_NAMES, authority, name)
            }
            LookupKey::Consumer(id) => CacheKey(id.as_u128() ^ self.id_masks[0]),
            LookupKey::Groups(consumer) => CacheKey(consumer.as_u128() ^ self.id_masks[1]),
            LookupKey::ConsumerGroups(consumer) => CacheKey(consumer.as_u128() ^ self.id_masks[2]),
            LookupKey::ConsumerGroupName(name) => self.hashed("consumer_groups", "name", name),
            LookupKey::Username(name) => self.hashed("consumers", "username", name),
            LookupKey::CustomId(id) => self.hashed("consumers", "custom_id", id),
            LookupKey::Credential { schema, field, value } => self.hashed(schema, field, value),
        }
    }

    /// Builds a key from an id and a name. It is not inlined, to keep the path for the common keys small.
    #[inline(never)]
    fn hashed_with_id(&self, schema: &str, id: Option<Uuid>, name: &str) -> CacheKey {
        let mut buffer = Uuid::encode_buffer();
        let id = id.map_or("", |id| id.hyphenated().encode_lower(&mut buffer));
        self.hashed(schema, "", &[id, " ", name].concat())
    }

    /// Builds a key from a field value. `schema` and `field` are constants, so a fast hash is enough for them, but
    /// clients choose `value`, so it needs the keyed hash.
    fn hashed(&self, schema: &str, field: &str, value: &str) -> CacheKey {
        let kind = FxBuildHasher.hash_one((schema, field)).to_le_bytes();
        let mut short = [0; INLINE_KEY_BYTES];
        let length = kind.len() + value.len();
        let hash = if let Some(place) = short.get_mut(kind.len()..length) {
            place.copy_from_slice(value.as_bytes());
            short[..kind.len()].copy_from_slice(&kind);
            self.hasher.hash(&short[..length])
        } else {
            self.hasher.hash(&[&kind, value.as_bytes()].concat())
        };
        CacheKey(hash.as_u128())
    }

    fn shard(&self, key: CacheKey) -> &ArcSwap<Generations> {
        &self.shards[key.0 as usize % SHARDS]
    }

    /// Returns the cached entity, or on a miss the epoch to pass to [`insert`](LookupCache::insert).
    pub fn get(&self, key: CacheKey) -> Result<CachedEntity, Epoch> {
        let contents = self.shard(key).load();
        if let Some(entity) = contents.young.get(&key) {
            return Ok(entity.clone());
        }
        let epoch = Epoch(contents.epoch);
        let entity = contents.old.get(&key).cloned().ok_or(epoch)?;
        // The entry was used again, so move it to the young generation.
        drop(contents);
        self.insert(key, entity.clone(), epoch);
        Ok(entity)
    }

    /// Caches an entity unless there was an invalidation since `epoch`.
    pub fn insert(&self, key: CacheKey, entity: CachedEntity, epoch: Epoch) {
        self.shard(key).rcu(|contents| {
            let mut next = Generations::clone(contents);
            if next.epoch != epoch.0 {
                return next;
            }
            if next.young.len() >= self.generation_max.load(Relaxed) {
                next.old = std::mem::take(&mut next.young);
            }
            next.young.insert(key, entity.clone());
            next
        });
    }

    pub fn invalidate(&self, lookup_key: LookupKey<'_>) {
        let key = self.cache_key(lookup_key);
        self.shard(key).rcu(|contents| {
            let mut next = Generations::clone(contents);
            next.young.remove(&key);
            next.old.remove(&key);
            next.epoch += 1;
            next
        });
    }

    pub fn invalidate_all(&self) {
        for cache in &self.shards {
            cache.rcu(|contents| Generations {
                epoch: contents.epoch + 1,
                ..Generations::default()
            });
        }
    }

    /// Returns the consumer of the credential that is cached under `key`, or was deleted, if that credential has expired.
    pub(super) fn owner_of_expired(&self, key: CacheKey, now_ms: u64) -> Option<Uuid> {
        match self.get(key) {
            Ok(CachedEntity::Credential(Some(stored), Some(ends))) => {
                (ends <= now_ms).then_some(stored.consumer)
            }
            _ => self.expired.owner(key.0, now_ms),
        }
    }

    /// Remembers whose API key an event deletes, if the key had an expiry time.
    pub(super) fn remember_expiry(&self, event: &EventBody) {
        if let EventBody::Crud {
            schema,
            entity: None,
            old_entity: Some(deleted),
            ..
        } = event
            && schema == KEYS
            && let Ok(ExpiredKey { key, owner }) = serde_json::from_slice(deleted)
        {
            self.expired.insert(self.hashed(KEYS, "key", &key).0, owner);
        }
    }

    /// Evicts the entries that an event affects, under both the old and the new field values, including cached "not
    /// found" results.
    pub fn invalidate_after(&self, event: &EventBody) {
        let EventBody::Crud {
            schema,
            id,
            entity,
            old_entity,
            ..
        } = event
        else {
            return;
        };
        if CACHED_RECORDS.contains(&schema.as_str())
            && let Ok(id) = Uuid::from_slice(id)
        {
            self.invalidate(LookupKey::Record(schema, id));
        }
        if CONFIG_ENTITIES.contains(&schema.as_str()) {
            return;
        }
        self.remember_expiry(event);
        if schema == "consumer_groups" {
            // Cached memberships include the group's name, so a rename clears the cache. Deleting a group needs nothing
            // here, because its memberships are deleted by separate events.
            let name = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).ok()?.get("name").cloned();
            if let (Some(new), Some(old)) = (entity, old_entity)
                && name(new) != name(old)
            {
                self.invalidate_all();
            }
        }
        if schema == "consumers"
            && let Ok(id) = Uuid::from_slice(id)
        {
            self.invalidate(LookupKey::Consumer(id));
        }
        for bytes in [entity, old_entity].into_iter().flatten() {
            each_lookup_key(schema, bytes, |lookup_key| self.invalidate(lookup_key));
        }
    }
}

/// Calls `visit` with every key under which a record may be cached. All string fields are included, because only the
/// schema knows which are unique, and evicting an unused key is harmless.
fn each_lookup_key(schema: &str, bytes: &[u8], mut visit: impl FnMut(LookupKey<'_>)) {
    let Ok(Value::Object(record)) = serde_json::from_slice(bytes) else {
        return;
    };
    if schema == "consumers" {
        if let Some(name) = record.get("username").and_then(Value::as_str) {
            visit(LookupKey::Username(name));
        }
        if let Some(id) = record.get("custom_id").and_then(Value::as_str) {
            visit(LookupKey::CustomId(id));
        }
        return;
    }
    if schema == "consumer_groups" {
        if let Some(name) = record.get("name").and_then(Value::as_str) {
            visit(LookupKey::ConsumerGroupName(name));
        }
        return;
    }
    if schema == GROUPS || schema == MEMBERSHIPS {
        let id = record
            .get("consumer")
            .and_then(|consumer| consumer.get("id")?.as_str());
        if let Some(id) = id.and_then(|id| id.parse().ok()) {
            visit(match schema {
                GROUPS => LookupKey::Groups(id),
                _ => LookupKey::ConsumerGroups(id),
            });
        }
        return;
    }
    if schema == CERTIFICATE_NAMES {
        let name = record.get("subject_name").and_then(Value::as_str);
        let authority = record
            .get("ca_certificate")
            .and_then(|authority| authority.get("id")?.as_str()?.parse().ok());
        visit(LookupKey::CertificateName(name.unwrap_or_default(), authority));
    }
    for (field, value) in &record {
        if let Some(value) = value.as_str() {
            visit(LookupKey::Credential { schema, field, value });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use troop_store::Operation;

    fn absent() -> CachedEntity {
        CachedEntity::Credential(None, None)
    }

    fn key(value: &str) -> LookupKey<'_> {
        LookupKey::Credential {
            schema: "keyauth_credentials",
            field: "key",
            value,
        }
    }

    fn look(cache: &LookupCache, lookup_key: LookupKey<'_>) -> Result<CachedEntity, Epoch> {
        cache.get(cache.cache_key(lookup_key))
    }

    fn fill(cache: &LookupCache, lookup_key: LookupKey<'_>, entity: CachedEntity) {
        let epoch = look(cache, lookup_key).err().expect("a gap");
        cache.insert(cache.cache_key(lookup_key), entity, epoch);
    }

    #[test]
    fn every_lookup_has_its_own_cache_key() {
        let cache = LookupCache::new(1000);
        let long = "x".repeat(2 * INLINE_KEY_BYTES);
        let credential = |schema, field, value| LookupKey::Credential { schema, field, value };
        let id = Uuid::from_bytes(*b"0123456789abcdef");
        let lookup_key = [
            credential("a", "b", "c"),
            credential("a", "b", "c\0"),
            credential("ab", "", "c"),
            credential("a", "bc", ""),
            credential("a", "b", &long),
            credential("a", "b", &long[1..]),
            LookupKey::Username("c"),
            LookupKey::Username("0123456789abcdef"),
            LookupKey::CustomId("c"),
            LookupKey::Consumer(id),
            LookupKey::Groups(id),
            LookupKey::ConsumerGroups(id),
        ];
        let places: std::collections::HashSet<u128> = lookup_key
            .iter()
            .map(|lookup_key| cache.cache_key(*lookup_key).0)
            .collect();
        assert_eq!(places.len(), lookup_key.len());
        assert_eq!(
            cache.cache_key(credential("a", "b", &long)),
            cache.cache_key(lookup_key[4])
        );
    }

    #[test]
    fn a_cached_entity_is_found_until_it_is_invalidated() {
        let cache = LookupCache::new(1000);
        fill(&cache, key("a"), absent());
        assert!(look(&cache, key("a")).is_ok());
        cache.invalidate(key("a"));
        assert!(look(&cache, key("a")).is_err());
        fill(&cache, key("a"), absent());
        cache.invalidate_all();
        assert!(look(&cache, key("a")).is_err());
    }

    #[test]
    fn a_value_read_before_an_invalidation_is_not_cached() {
        let cache = LookupCache::new(1000);
        let epoch = look(&cache, key("a")).err().expect("a gap");
        cache.invalidate(key("a"));
        cache.insert(cache.cache_key(key("a")), absent(), epoch);
        assert!(look(&cache, key("a")).is_err());
    }

    #[test]
    fn the_cache_does_not_grow_beyond_its_limit() {
        let cache = LookupCache::new(SHARDS * 4);
        for n in 0..10_000 {
            fill(&cache, key(&n.to_string()), absent());
        }
        let held: usize = cache
            .shards
            .iter()
            .map(|s| s.load().young.len() + s.load().old.len())
            .sum();
        assert!(held <= SHARDS * 4, "{held}");
    }

    #[test]
    fn a_cache_that_shrinks_frees_its_entries_at_once_and_remembers_invalidations() {
        let cache = LookupCache::new(100_000);
        let fill_from =
            |first: usize| (first..first + 5_000).for_each(|n| fill(&cache, key(&n.to_string()), absent()));
        fill_from(0);
        let epoch = look(&cache, key("a")).err().expect("a gap");
        cache.invalidate(key("a"));
        assert_eq!(cache.entries(), 5_000);
        cache.resize(SHARDS * 8);
        assert!((1..=SHARDS * 8).contains(&cache.entries()));
        cache.insert(cache.cache_key(key("a")), absent(), epoch);
        assert!(look(&cache, key("a")).is_err());
        fill_from(5_000);
        assert!(cache.entries() <= SHARDS * 8);
        cache.resize(100_000);
        fill_from(10_000);
        assert!(cache.entries() > 5_000);
    }

    #[test]
    fn an_event_invalidates_old_and_new_values() {
        let cache = LookupCache::new(1000);
        let record = |value: &str| {
            Some(Bytes::from(format!(
                r#"{{"key":"{value}","consumer":{{"id":"x"}}}}"#
            )))
        };
        for value in ["old", "new", "other"] {
            fill(&cache, key(value), absent());
        }
        cache.invalidate_after(&EventBody::Crud {
            schema: "keyauth_credentials".into(),
            operation: Operation::Update,
            id: Bytes::new(),
            entity: record("new"),
            old_entity: record("old"),
        });
        assert!(look(&cache, key("old")).is_err() && look(&cache, key("new")).is_err());
        assert!(look(&cache, key("other")).is_ok());
    }

    #[test]
    fn a_change_of_groups_invalidates_the_groups_of_the_consumer() {
        let cache = LookupCache::new(1000);
        let (bob, eve) = (Uuid::from_u128(1), Uuid::from_u128(2));
        for id in [bob, eve] {
            fill(
                &cache,
                LookupKey::Groups(id),
                CachedEntity::Groups(Arc::default()),
            );
        }
        cache.invalidate_after(&EventBody::Crud {
            schema: GROUPS.into(),
            operation: Operation::Delete,
            id: Bytes::new(),
            entity: None,
            old_entity: Some(Bytes::from(format!(
                r#"{{"group":"g","consumer":{{"id":"{bob}"}}}}"#
            ))),
        });
        assert!(look(&cache, LookupKey::Groups(bob)).is_err());
        assert!(look(&cache, LookupKey::Groups(eve)).is_ok());
    }

    #[test]
    fn a_consumer_is_invalidated_by_id_name_and_custom_id() {
        let cache = LookupCache::new(1000);
        let id = Uuid::from_u128(5);
        let all = [
            LookupKey::Consumer(id),
            LookupKey::Username("bob"),
            LookupKey::CustomId("b-1"),
        ];
        for lookup_key in all {
            fill(&cache, lookup_key, CachedEntity::Consumer(None));
        }
        cache.invalidate_after(&EventBody::Crud {
            schema: "consumers".into(),
            operation: Operation::Delete,
            id: Bytes::copy_from_slice(id.as_bytes()),
            entity: None,
            old_entity: Some(Bytes::from_static(br#"{"username":"bob","custom_id":"b-1"}"#)),
        });
        assert!(
            all.into_iter()
                .all(|lookup_key| look(&cache, lookup_key).is_err())
        );
    }
}
