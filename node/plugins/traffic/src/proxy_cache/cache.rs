//! The response cache of a node, which all workers and all plugin instances share. Its size is limited in bytes.
//! One key can hold several variants of a response, for requests that differ in the headers that `Vary` lists.
//! Eviction depends on how often and how recently an entry was used.

use super::{
    cache_control::{Audience, Lifetime},
    coalescing::Fetches,
    invalidation::{Version, Versions},
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use quick_cache::{
    DefaultHashBuilder, OptionsBuilder, Weighter,
    sync::{Cache, DefaultLifecycle},
};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, OnceLock, PoisonError, Weak},
};
use troop_plugin_api::Records;
use troop_stdx::clock::MonotonicTime;
use troop_stdx::{
    budget::{Budget, Charged, Need, UNCHARGED_MAX_BYTES},
    memory::{self, Part, Sizes},
};
use uuid::Uuid;

pub(super) const PLUGIN: &str = "proxy-cache";

/// The largest response body that is cached. Each shard of the cache has room for two such bodies.
pub(super) const BODY_MAX_BYTES: usize = 8 << 20;

/// The maximum number of variants under one key. More variants usually mean that `Vary` lists a header that differs for
/// each client.
const VARIANTS_MAX: usize = 16;

/// The estimated overhead of a cache entry for tables and reference counts, in addition to its headers and body.
const ENTRY_BYTES: usize = 512;

/// The cache and the handle to the store. Both are created when the first plugin instance is configured, so a process
/// that only reads schemas has no cache.
#[derive(Default)]
pub(super) struct CacheState {
    pub cache: OnceLock<Arc<ResponseCache>>,
    pub records: OnceLock<Arc<dyn Records>>,
}

/// A digest of all parts of a request that can affect its response.
pub(super) type CacheKey = [u8; 32];

/// The length of the prefix that all cache keys of one resource share, on all nodes. Such keys differ only by
/// credentials or by the spelling of `Host`, and are purged together.
pub(super) const RESOURCE_BYTES: usize = 16;

/// Parses a cache key from hexadecimal digits.
pub(super) fn parse_key(text: &[u8]) -> Option<CacheKey> {
    let mut key = CacheKey::default();
    hex::decode_to_slice(text, &mut key).ok()?;
    Some(key)
}

/// Formats a cache key in hexadecimal digits, as [`parse_key`] reads it.
pub(super) fn key_text(key: &CacheKey) -> HeaderValue {
    let mut text = [0; 64];
    hex::encode_to_slice(key, &mut text).expect("invariant: two digits for each byte");
    HeaderValue::from_bytes(&text).expect("invariant: digits and letters are a header value")
}

/// A cached response. Its timestamps are in milliseconds since 1970.
#[derive(Clone)]
pub(super) struct StoredResponse {
    pub key: CacheKey,
    /// The port of the listener that received the request. It is part of the variant, because services build links from
    /// it.
    pub port: u16,
    pub status: u16,
    /// The response headers, except for `Content-Type`.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    pub content_type: Option<HeaderValue>,
    pub body: Bytes,
    /// The response trailers. They are kept only for response filters, which read the status of a gRPC call from them.
    pub trailers: Option<Box<HeaderMap>>,
    /// The key formatted by [`key_text`]. It is precomputed, because every hit sends it in `X-Cache-Key`.
    pub key_text: HeaderValue,
    /// The request headers that `Vary` lists, with their values in the request that produced this response.
    pub varies_by: Vec<(String, Vec<u8>)>,
    /// Whether plugins that run after the cache changed the request's key. Such a response can be served only after
    /// those plugins have run.
    pub is_edited_later: bool,
    pub audience: Audience,
    /// Whether the headers were stored after the response filters that run before the cache's filter. That is done if
    /// one of those filters may skip cache hits.
    pub is_filtered: bool,
    /// Whether a hit is hidden from the response filters, because a filter that skips hits may need to change this
    /// response's body.
    pub conceals_hit: bool,
    /// The date of storing in seconds since 1970, which is only shown.
    pub stored_at_s: u64,
    /// When the response was stored, by the monotonic clock. All other times of the cache use that clock too.
    pub stored_at: MonotonicTime,
    /// The value of the response's `Age` header when it arrived, in seconds.
    pub initial_age_s: u64,
    pub lifetime: Lifetime,
    /// The invalidation flags of the response: one for its URL, which an unsafe request sets, and one for its resource,
    /// which a purge sets.
    pub versions: [Version; 2],
    pub removed_at: MonotonicTime,
    /// Whether the response must not be served once it is stale.
    pub must_revalidate: bool,
}

impl StoredResponse {
    /// Returns an empty, already expired response with this key, as a base for struct updates.
    pub fn under(key: CacheKey) -> Self {
        StoredResponse {
            key,
            port: 0,
            status: 0,
            headers: Vec::new(),
            content_type: None,
            body: Bytes::new(),
            trailers: None,
            key_text: key_text(&key),
            varies_by: Vec::new(),
            is_edited_later: false,
            audience: Audience::SameCredentials,
            is_filtered: false,
            conceals_hit: false,
            stored_at_s: 0,
            stored_at: MonotonicTime::default(),
            initial_age_s: 0,
            lifetime: Lifetime::default(),
            versions: Default::default(),
            removed_at: MonotonicTime::default(),
            must_revalidate: false,
        }
    }

    /// Returns how long the response has been in the cache, in whole seconds.
    pub fn stored_for_s(&self, now: MonotonicTime) -> u64 {
        now.ms_since(self.stored_at) / 1_000
    }

    fn is_live(&self, now: MonotonicTime) -> bool {
        self.removed_at > now && self.versions.iter().all(Version::is_current)
    }

    fn size_bytes(&self) -> usize {
        let headers = self.headers.iter().map(|(name, value)| (name, value));
        let trailers = self.trailers.iter().flat_map(|trailers| trailers.iter());
        let headers = headers
            .chain(trailers)
            .map(|(name, value)| name.as_str().len() + value.len());
        let varies_by = self
            .varies_by
            .iter()
            .map(|(name, value)| name.len() + value.len());
        ENTRY_BYTES + self.key_text.len() + self.body.len() + headers.chain(varies_by).sum::<usize>()
    }

    fn fits(&self, port: u16, header: &ReadHeader<'_>) -> bool {
        self.port == port && self.varies_by.iter().all(|(name, value)| header(name) == *value)
    }

    fn is_same_variant(&self, other: &StoredResponse) -> bool {
        self.port == other.port && self.varies_by == other.varies_by
    }
}

/// A function that returns a request header's value in the same encoding as [`StoredResponse::varies_by`].
type ReadHeader<'a> = dyn Fn(&str) -> Vec<u8> + 'a;

#[derive(Clone)]
struct Variants {
    /// The variants, with the newest first.
    responses: Arc<[Arc<StoredResponse>]>,
    size_bytes: u64,
}

#[derive(Clone)]
struct Bytewise;

impl Weighter<CacheKey, Variants> for Bytewise {
    fn weight(&self, _key: &CacheKey, variants: &Variants) -> u64 {
        variants.size_bytes
    }
}

pub(super) struct ResponseCache {
    pub fetches: Arc<Fetches>,
    pub versions: Versions,
    responses: Cache<CacheKey, Variants, Bytewise>,
    /// The memory budget for bodies that are cached, or that were evicted but are still being sent. Without it, clients
    /// that do not read could keep any number of evicted bodies in memory.
    bodies: Arc<Budget>,
    /// The plugin instances that are currently configured, by id.
    instances: Mutex<HashMap<Uuid, Weak<()>>>,
}

impl Default for ResponseCache {
    fn default() -> Self {
        ResponseCache::within(u64::MAX)
    }
}

impl ResponseCache {
    /// Creates a cache whose size follows the node's memory budget.
    pub fn in_budget() -> Arc<Self> {
        let cache = Arc::new(ResponseCache::within(memory::sizes().limit_bytes));
        memory::track_resizable(
            Part::Responses,
            &cache,
            |cache| cache.responses.weight() as usize,
            |cache, max_bytes| cache.responses.set_capacity(max_bytes as u64),
        );
        cache
    }

    fn within(memory_max_bytes: u64) -> Self {
        ResponseCache::with_capacity(Sizes::within(memory_max_bytes).max_bytes(Part::Responses) as u64)
    }

    fn with_capacity(bytes: u64) -> Self {
        let capacity = usize::try_from(bytes).unwrap_or(usize::MAX);
        // Each shard has its own lock. The number of shards must be a power of two.
        let shards = 1_usize << (capacity / (2 * BODY_MAX_BYTES)).max(1).ilog2();
        let average_bytes = 4 * ENTRY_BYTES;
        let options = OptionsBuilder::new()
            .shards(shards)
            .weight_capacity(bytes)
            .estimated_items_capacity(capacity / average_bytes)
            .build()
            .expect("invariant: both capacities are set");
        ResponseCache {
            responses: Cache::with_options(
                options,
                Bytewise,
                DefaultHashBuilder::default(),
                DefaultLifecycle::default(),
            ),
            // The extra room is for one body that is inserted before others are evicted, and for one evicted body that
            // is still being sent.
            bodies: Budget::new(capacity.saturating_add(2 * BODY_MAX_BYTES), Box::new(|_, _| {})),
            instances: Mutex::default(),
            fetches: Arc::new(Fetches::for_cache_of(capacity)),
            versions: Versions::default(),
        }
    }

    /// Returns the cached variant that matches the key, the listener's port and the request's headers.
    pub fn get(
        &self,
        key: &CacheKey,
        port: u16,
        header: &ReadHeader<'_>,
        now: MonotonicTime,
    ) -> Option<Arc<StoredResponse>> {
        let variants = self.responses.get(key)?;
        let found = variants
            .responses
            .iter()
            .find(|variant| variant.fits(port, header))?;
        found.is_live(now).then(|| Arc::clone(found))
    }

    /// The newest response with this key.
    pub fn newest(&self, key: &CacheKey, now: MonotonicTime) -> Option<Arc<StoredResponse>> {
        let variants = self.responses.get(key)?;
        let newest = variants.responses.first()?;
        newest.is_live(now).then(|| Arc::clone(newest))
    }

    /// Stores a response, replacing the same variant if it exists. Returns whether the response was stored.
    pub fn insert(&self, mut response: StoredResponse) -> bool {
        let (key, now) = (response.key, response.stored_at);
        if !response.is_live(now) {
            return false;
        }
        if response.body.len() > UNCHARGED_MAX_BYTES {
            let mut charge = self.bodies.charge(0);
            if !charge.grow(response.body.len(), Need::Unshared) {
                return false;
            }
            response.body = Bytes::from_owner(Charged(response.body, charge));
        }
        let mut others = self.variants(&key);
        others.retain(|other| other.is_live(now) && !other.is_same_variant(&response));
        self.set_variants(key, Some(response), others);
        true
    }

    /// Replaces the status and headers of the cached response `old` with `head`, or removes it if `head` is `None`.
    /// Nothing happens if `old` has been purged in the meantime.
    pub fn update(&self, old: &Arc<StoredResponse>, head: Option<StoredResponse>) {
        let mut others = self.variants(&old.key);
        if let Some(at) = others.iter().position(|other| Arc::ptr_eq(other, old)) {
            others.remove(at);
            let with_body = |head| StoredResponse {
                body: old.body.clone(),
                trailers: old.trailers.clone(),
                ..head
            };
            self.set_variants(old.key, head.map(with_body), others);
        }
    }

    /// Returns the currently cached response for the same variant as `old`, which may be `old` itself.
    pub fn successor(&self, old: &StoredResponse, now: MonotonicTime) -> Option<Arc<StoredResponse>> {
        let mut all = self.variants(&old.key).into_iter();
        all.find(|variant| {
            variant.is_live(now) && variant.is_same_variant(old) && variant.audience == old.audience
        })
    }

    fn variants(&self, key: &CacheKey) -> Vec<Arc<StoredResponse>> {
        let known = self.responses.peek(key);
        known.map_or_else(Vec::new, |known| known.responses.to_vec())
    }

    fn set_variants(&self, key: CacheKey, newest: Option<StoredResponse>, others: Vec<Arc<StoredResponse>>) {
        let all = newest.map(Arc::new).into_iter().chain(others);
        let responses: Arc<[_]> = all.take(VARIANTS_MAX).collect();
        match responses
            .iter()
            .map(|variant| variant.size_bytes() as u64)
            .sum::<u64>()
        {
            0 => _ = self.responses.remove(&key),
            size_bytes => self.responses.insert(
                key,
                Variants {
                    responses,
                    size_bytes,
                },
            ),
        }
    }

    /// Returns the invalidation flag that a purge of any key of the same resource sets.
    pub fn resource_version(&self, key: &CacheKey) -> Version {
        self.versions.current(&key[..RESOURCE_BYTES])
    }

    /// Removes the responses under this key, and invalidates the responses under all other keys of the same resource.
    pub fn purge(&self, key: &CacheKey) {
        self.versions.invalidate(&key[..RESOURCE_BYTES]);
        self.responses.remove(key);
    }

    /// Removes all responses, and keeps those that are being fetched from being stored.
    pub fn clear(&self) {
        self.versions.invalidate_all();
        self.responses.clear();
    }

    pub fn used_bytes(&self) -> u64 {
        self.responses.weight()
    }

    /// Registers a plugin instance for as long as `alive` has a strong reference.
    pub fn register(&self, id: Uuid, alive: &Arc<()>) {
        let mut instances = self.instances.lock().unwrap_or_else(PoisonError::into_inner);
        instances.retain(|_, alive| alive.strong_count() > 0);
        instances.insert(id, Arc::downgrade(alive));
    }

    pub fn has_instance(&self, id: Uuid) -> bool {
        let instances = self.instances.lock().unwrap_or_else(PoisonError::into_inner);
        instances.get(&id).is_some_and(|alive| alive.strong_count() > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(body: &'static str, varies_by: &[(&str, &str)]) -> StoredResponse {
        let pair = |(name, value): &(&str, &str)| ((*name).to_owned(), value.as_bytes().to_vec());
        StoredResponse {
            status: 200,
            body: Bytes::from_static(body.as_bytes()),
            varies_by: varies_by.iter().map(pair).collect(),
            stored_at: MonotonicTime::from_ms(100),
            lifetime: Lifetime::fixed(10),
            removed_at: MonotonicTime::from_ms(110),
            ..StoredResponse::under(CacheKey::default())
        }
    }

    fn body(cache: &ResponseCache, language: &'static str, now_ms: u64) -> Option<Bytes> {
        let found = cache.get(
            &CacheKey::default(),
            0,
            &|_| language.into(),
            MonotonicTime::from_ms(now_ms),
        );
        found.map(|response| response.body.clone())
    }

    #[test]
    fn a_key_is_read_as_it_was_written() {
        let key: CacheKey = std::array::from_fn(|at| (at * 8) as u8);
        let text = key_text(&key);
        assert_eq!(parse_key(text.as_bytes()), Some(key));
        for wrong in [&b""[..], &text.as_bytes()[1..], &[b'x'; 64]] {
            assert_eq!(parse_key(wrong), None);
        }
    }

    #[test]
    fn requests_that_differ_in_a_header_of_vary_get_their_own_responses() {
        let cache = ResponseCache::default();
        for language in ["de", "en"] {
            cache.insert(response(language, &[("accept-language", language)]));
        }
        assert_eq!(body(&cache, "de", 109).as_deref(), Some(&b"de"[..]));
        assert_eq!(body(&cache, "en", 109).as_deref(), Some(&b"en"[..]));
        assert_eq!(body(&cache, "fr", 109), None);
        assert_eq!(body(&cache, "de", 110), None, "its time is over");
        cache.purge(&CacheKey::default());
        assert_eq!(body(&cache, "de", 109), None);
    }

    #[test]
    fn a_response_is_not_stored_if_it_was_purged_during_its_fetch() {
        let purges: [fn(&ResponseCache); 3] = [
            ResponseCache::clear,
            |cache| cache.purge(&CacheKey::default()),
            |cache| cache.versions.invalidate(b"/page"),
        ];
        for purge in purges {
            let cache = ResponseCache::default();
            let fetch = |text| StoredResponse {
                versions: [
                    cache.versions.current(b"/page"),
                    cache.resource_version(&CacheKey::default()),
                ],
                ..response(text, &[])
            };
            let old = fetch("old");
            purge(&cache);
            let new = fetch("new");
            assert!(cache.insert(new) && !cache.insert(old));
            assert_eq!(body(&cache, "", 100).as_deref(), Some(&b"new"[..]));
        }
    }

    #[test]
    fn the_number_of_responses_under_a_key_is_limited() {
        let cache = ResponseCache::default();
        for number in 0..100 {
            let value = number.to_string();
            cache.insert(response("", &[("cookie", &value)]));
        }
        let variants = cache.responses.get(&CacheKey::default()).expect("responses");
        assert_eq!(variants.responses.len(), VARIANTS_MAX);
    }

    #[test]
    fn the_cache_does_not_grow_beyond_its_limit() {
        const LIMIT: u64 = 4 << 20;
        let cache = ResponseCache::with_capacity(LIMIT);
        for number in 0..10_000_u32 {
            let mut stored = response("some bytes", &[]);
            stored.key[..4].copy_from_slice(&number.to_be_bytes());
            cache.insert(stored);
            assert!(cache.used_bytes() <= LIMIT, "{}", cache.used_bytes());
        }
        assert!(cache.used_bytes() > LIMIT / 2, "{}", cache.used_bytes());
        cache.clear();
        assert_eq!(cache.used_bytes(), 0);
    }

    #[test]
    fn removed_responses_count_until_they_are_sent() {
        let cache = ResponseCache::within(256 << 20);
        let mut large = response("", &[]);
        large.body = vec![0; BODY_MAX_BYTES].into();
        let store = |_: usize| {
            cache.clear();
            cache.insert(large.clone());
            body(&cache, "", 100)
        };
        let unsent: Vec<_> = (0..40).filter_map(store).collect();
        assert_eq!(unsent.len(), 6);
        drop(unsent);
        assert!(store(0).is_some());
    }

    #[test]
    fn the_largest_response_fits() {
        let cache = ResponseCache::default();
        let mut large = response("", &[]);
        large.body = vec![0; BODY_MAX_BYTES].into();
        cache.insert(large);
        assert!(
            cache
                .newest(&CacheKey::default(), MonotonicTime::from_ms(100))
                .is_some()
        );
    }
}
