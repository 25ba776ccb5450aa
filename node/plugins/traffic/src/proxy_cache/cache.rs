//! The stored responses of a node, shared by all workers and all instances, within a limit in bytes.
//! Under one key there can be several responses, for requests that differ in the headers that `Vary` names.
//! Which ones are removed first depends on how often and how recently they were used.

use super::{
    cache_control::Lifetime,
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
use troop_stdx::budget::{Budget, Charged, Need, UNCHARGED_MAX_BYTES};
use uuid::Uuid;

pub(super) const PLUGIN: &str = "proxy-cache";

/// Kong's default for its cache.
const CACHE_MAX_BYTES: u64 = 128 << 20;

/// Of the node's memory limit, if that is less.
const MEMORY_PERCENT: u64 = 15;

/// Larger responses are not stored. Two of them fit into a shard.
pub(super) const BODY_MAX_BYTES: usize = 8 << 20;

/// Responses under one key. More would mean that `Vary` names a header that is different for each client.
const VARIANTS_MAX: usize = 16;

/// What an entry needs besides names, values and body: tables and reference counts.
const ENTRY_BYTES: usize = 512;

/// Made when the first instance needs it, so that a process that only reads schemas has no cache.
#[derive(Default)]
pub(super) struct CacheState {
    pub cache: OnceLock<Arc<ResponseCache>>,
    pub records: OnceLock<Arc<dyn Records>>,
}

/// A digest of everything that distinguishes requests.
pub(super) type CacheKey = [u8; 32];

/// The keys of one resource begin with the same bytes, on all nodes. They differ only in credentials and in the spelling
/// of `Host`, and are purged together.
pub(super) const RESOURCE_BYTES: usize = 16;

/// The key in hexadecimal digits.
pub(super) fn parse_key(text: &[u8]) -> Option<CacheKey> {
    let mut key = CacheKey::default();
    hex::decode_to_slice(text, &mut key).ok()?;
    Some(key)
}

/// The key as parsed by [`parse_key`].
pub(super) fn key_text(key: &CacheKey) -> HeaderValue {
    let mut text = [0; 64];
    hex::encode_to_slice(key, &mut text).expect("invariant: two digits for each byte");
    HeaderValue::from_bytes(&text).expect("invariant: digits and letters are a header value")
}

/// A response. Points in time are milliseconds since 1970.
#[derive(Clone)]
pub(super) struct StoredResponse {
    pub key: CacheKey,
    /// The port of the listener that got the request. Services make links of it.
    pub port: u16,
    pub status: u16,
    /// Without `Content-Type`.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    pub content_type: Option<HeaderValue>,
    pub body: Bytes,
    /// Only for filters, which take the status of a gRPC call from them.
    pub trailers: Option<Box<HeaderMap>>,
    /// The [`key_text`] of its key, which every hit sends.
    pub key_text: HeaderValue,
    /// The request headers that `Vary` names, with the values of the request that led here.
    pub varies_by: Vec<(String, Vec<u8>)>,
    /// Plugins that run after the cache made the request into the one of this key.
    pub is_edited_later: bool,
    /// Requests with any credentials may get it.
    pub is_public: bool,
    /// It says `private` or `no-store`, and the instance ignores `Cache-Control`.
    pub is_marked_private: bool,
    /// Its head is stored as the filters before the cache left it, because one of them may skip hits.
    pub is_filtered: bool,
    /// Filters are not told that it is a hit, because one that skips hits may have to change its body.
    pub conceals_hit: bool,
    pub stored_at_ms: u64,
    /// Its age when it arrived.
    pub initial_age_s: u64,
    pub lifetime: Lifetime,
    /// That of its URL, which a write ends, and that of its resource, which a purge ends.
    pub versions: [Version; 2],
    pub removed_at_ms: u64,
    /// It may not be sent once it is not fresh.
    pub must_revalidate: bool,
}

impl StoredResponse {
    /// An empty response under this key, which is not kept.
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
            is_public: false,
            is_marked_private: false,
            is_filtered: false,
            conceals_hit: false,
            stored_at_ms: 0,
            initial_age_s: 0,
            lifetime: Lifetime::default(),
            versions: Default::default(),
            removed_at_ms: 0,
            must_revalidate: false,
        }
    }

    /// In whole seconds.
    pub fn stored_for_s(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.stored_at_ms) / 1_000
    }

    fn is_kept(&self, now_ms: u64) -> bool {
        self.removed_at_ms > now_ms && self.versions.iter().all(Version::is_current)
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

/// Returns a header of the request, in the form of [`StoredResponse::varies_by`].
type ReadHeader<'a> = dyn Fn(&str) -> Vec<u8> + 'a;

#[derive(Clone)]
struct Variants {
    /// The newest one is the first.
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
    /// Bodies that are stored, or were removed and are still being sent. Clients that do not read would keep any number.
    bodies: Arc<Budget>,
    /// The configured instances, by their ids.
    instances: Mutex<HashMap<Uuid, Weak<()>>>,
}

impl Default for ResponseCache {
    fn default() -> Self {
        ResponseCache::with_capacity(CACHE_MAX_BYTES)
    }
}

impl ResponseCache {
    pub fn within(memory_max_bytes: u64) -> Self {
        ResponseCache::with_capacity(CACHE_MAX_BYTES.min(memory_max_bytes / 100 * MEMORY_PERCENT))
    }

    fn with_capacity(bytes: u64) -> Self {
        let capacity = usize::try_from(bytes).unwrap_or(usize::MAX);
        // Parts with a lock each. Their number is a power of two.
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
            // Room for one that is inserted before others are evicted, and for one that was evicted.
            bodies: Budget::new(capacity.saturating_add(2 * BODY_MAX_BYTES), Box::new(|_, _| {})),
            instances: Mutex::default(),
            fetches: Arc::default(),
            versions: Versions::default(),
        }
    }

    /// The response for a request with this key, this listener's port and these headers.
    pub fn get(
        &self,
        key: &CacheKey,
        port: u16,
        header: &ReadHeader<'_>,
        now_ms: u64,
    ) -> Option<Arc<StoredResponse>> {
        let variants = self.responses.get(key)?;
        let found = variants.responses.iter().find(|own| own.fits(port, header))?;
        found.is_kept(now_ms).then(|| Arc::clone(found))
    }

    /// The newest response with this key.
    pub fn newest(&self, key: &CacheKey, now_ms: u64) -> Option<Arc<StoredResponse>> {
        let variants = self.responses.get(key)?;
        let newest = variants.responses.first()?;
        newest.is_kept(now_ms).then(|| Arc::clone(newest))
    }

    /// Replaces the response for the same kind of request. Returns whether it was stored.
    pub fn insert(&self, mut response: StoredResponse) -> bool {
        let (key, now_ms) = (response.key, response.stored_at_ms);
        if !response.is_kept(now_ms) {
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
        others.retain(|other| other.is_kept(now_ms) && !other.is_same_variant(&response));
        self.set_variants(key, Some(response), others);
        true
    }

    /// Removes `old`, or gives its body a new head. What was purged meanwhile does not come back.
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

    /// The present response for the same kind of request as `old`.
    pub fn successor(&self, old: &StoredResponse, now_ms: u64) -> Option<Arc<StoredResponse>> {
        let mut all = self.variants(&old.key).into_iter();
        all.find(|own| own.is_kept(now_ms) && own.is_same_variant(old) && own.is_public == old.is_public)
    }

    fn variants(&self, key: &CacheKey) -> Vec<Arc<StoredResponse>> {
        let known = self.responses.peek(key);
        known.map_or_else(Vec::new, |known| known.responses.to_vec())
    }

    fn set_variants(&self, key: CacheKey, newest: Option<StoredResponse>, others: Vec<Arc<StoredResponse>>) {
        let all = newest.map(Arc::new).into_iter().chain(others);
        let responses: Arc<[_]> = all.take(VARIANTS_MAX).collect();
        match responses.iter().map(|own| own.size_bytes() as u64).sum::<u64>() {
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

    /// What a purge of any key of the same resource ends.
    pub fn resource_version(&self, key: &CacheKey) -> Version {
        self.versions.current(&key[..RESOURCE_BYTES])
    }

    /// Removes the responses under this key, and ends those under the other keys of its resource.
    pub fn purge(&self, key: &CacheKey) {
        self.versions.invalidate(&key[..RESOURCE_BYTES]);
        self.responses.remove(key);
    }

    pub fn clear(&self) {
        self.responses.clear();
    }

    pub fn used_bytes(&self) -> u64 {
        self.responses.weight()
    }

    /// Remembers an instance for as long as `alive` exists.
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
            stored_at_ms: 100,
            lifetime: Lifetime::fixed(10),
            removed_at_ms: 110,
            ..StoredResponse::under(CacheKey::default())
        }
    }

    fn body(cache: &ResponseCache, language: &'static str, now_ms: u64) -> Option<Bytes> {
        let found = cache.get(&CacheKey::default(), 0, &|_| language.into(), now_ms);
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
        assert!(cache.newest(&CacheKey::default(), 100).is_some());
    }
}
