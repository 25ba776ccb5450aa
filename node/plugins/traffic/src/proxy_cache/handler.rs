//! Serves cached responses, and caches new responses while they are sent to the client. Only complete responses from
//! services are cached. They are stored before the response filters change them, because those run again on each hit.
//!
//! Plugins with a lower priority may still change the request. So a response is looked up only after them if it depends
//! on headers, or if they changed or may reroute its request. Kong: other hits are served without running those
//! plugins.

mod storable;

use super::{
    cache::{BODY_MAX_BYTES, CacheKey, PLUGIN, ResponseCache, StoredResponse, key_text},
    cache_control::Directives,
    coalescing::{Fetch, FetchRole, Waiter},
    forwarded::Forwarded,
    invalidation::Version,
    key::{KeyRules, Keys, is_rerouted_later},
    media_type::MediaType,
    request_body::RequestBody,
    revalidation,
    stored_head::{StoredHead, remove_written},
    storing::{Form, Storing},
    vary::Vary,
};
use http::{HeaderName, HeaderValue, Version as HttpVersion, header};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};
use troop_plugin_api::{
    AccessResult, Action, Chunk, Edits, Exchange, Handler, Head, Phases, PluginError, Reply, ReplyBody,
    Response, ScriptValue, Shared, keys,
};
use troop_stdx::clock::MonotonicTime;

/// `LOOKUP` and `STORING` are the keys of the shared values for the lookup result and for the response that is being
/// cached.
const LOOKUP: &str = PLUGIN;
const STORING: &str = "proxy-cache response";
/// The key of the shared value that carries the [`RequestBody`] from the first cache lookup to the second.
const BODY: &str = "proxy-cache request";
/// The key of the shared value that holds the service's response head, before any filter, as a [`StoredHead`].
const UNFILTERED: &str = "proxy-cache head";
/// The key of the shared value that collects the [`Vary`] lists of the service's original head and of the head before
/// the filters.
const VARY: &str = "proxy-cache vary";

/// Conditional headers that only the service can evaluate, so requests with them bypass the cache (RFC 9111 §4.3.2).
const PRECONDITIONS: [&str; 2] = ["if-match", "if-unmodified-since"];

/// The request headers with which a client asks for less than the full response, namely a 304 or a range.
const CONDITIONS: [&str; 3] = ["if-none-match", "if-modified-since", "range"];

const CACHE_STATUS: HeaderName = HeaderName::from_static("x-cache-status");
const CACHE_KEY: HeaderName = HeaderName::from_static("x-cache-key");

pub(super) struct CacheHandler {
    cache: Arc<ResponseCache>,
    /// A liveness token. The cache holds a weak reference to it to know whether this plugin instance still exists.
    pub instance: Arc<()>,
    config: Config,
    types: Vec<MediaType>,
    rules: KeyRules,
}

#[derive(Deserialize)]
pub(super) struct Config {
    response_code: Vec<u16>,
    request_method: Vec<String>,
    content_type: Vec<String>,
    cache_ttl: Option<u64>,
    /// The schema allows a negative value, which is treated as null.
    storage_ttl: Option<i64>,
    cache_control: bool,
    response_headers: ShownHeaders,
}

#[derive(Deserialize)]
struct ShownHeaders {
    age: Option<bool>,
    #[serde(rename = "X-Cache-Status")]
    status: Option<bool>,
    #[serde(rename = "X-Cache-Key")]
    key: Option<bool>,
}

/// The state of a request for which the cache lookup has not produced a hit.
#[derive(Clone)]
enum Lookup {
    /// The request bypasses the cache. For an unsafe method, the value is the URL to invalidate if the request
    /// succeeds.
    Bypass(Option<Vec<u8>>),
    /// The first lookup missed, and later plugins have yet to run. The values are its keys and the response headers
    /// that earlier plugins have set.
    First(Keys, Edits),
    Forwarded(CacheMiss),
}

/// How a cached response is presented to one request: which cache headers are added, and whether the request's
/// conditions are evaluated.
#[derive(Clone, Copy)]
struct Presentation {
    shows_age: bool,
    shows_status: bool,
    shows_key: bool,
    /// Whether the client sent any of the [`CONDITIONS`] headers, and no plugin has changed them.
    is_conditional: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Revalidation {
    None,
    Asked,
    Confirmed,
}

/// A cache miss: the data that is needed to cache the response to a request that was forwarded to the service.
#[derive(Clone)]
struct CacheMiss {
    keys: Keys,
    forwarded: Forwarded,
    is_authenticated: bool,
    /// Whether later plugins changed the cache key, or may reroute an identical request.
    is_edited_later: bool,
    /// `first_edits` and `edits` are the response headers that plugins had set at the first and at the second lookup.
    first_edits: Edits,
    edits: Edits,
    presentation: Presentation,
    /// The cached response, if there was a response that is too old for this request.
    stale: Option<Arc<StoredResponse>>,
    revalidation: Revalidation,
    /// The invalidation flags from before the request was forwarded, so that a response is not cached if a write or a
    /// purge happened in the meantime.
    versions: [Version; 2],
    fetch: Arc<Fetch>,
}

impl CacheHandler {
    pub fn new(config: Config, rules: KeyRules, cache: &Arc<ResponseCache>) -> Self {
        let types = config.content_type.iter();
        CacheHandler {
            cache: Arc::clone(cache),
            instance: Arc::default(),
            // Kong: an entry that is not a valid content type is ignored, so it matches nothing.
            types: types.filter_map(|text| MediaType::read(text)).collect(),
            config,
            rules: rules.normalized(),
        }
    }

    async fn look_up_with_body(&self, exchange: &mut Exchange<'_>) -> Result<Action, PluginError> {
        let Some(body) = RequestBody::read(exchange).await? else {
            return Ok(self.bypass(exchange));
        };
        let action = self.look_up(exchange, Some(&body));
        exchange.shared.put(BODY, body);
        Ok(action)
    }

    /// The first cache lookup, in the `access` phase. It serves only responses that do not depend on later plugins.
    fn look_up(&self, exchange: &mut Exchange<'_>, body: Option<&RequestBody>) -> Action {
        let directives = self.directives(&exchange.request.edited());
        if !self.is_cacheable(exchange, &directives) {
            return self.bypass(exchange);
        }
        let (keys, now) = (self.rules.keys(exchange, body), MonotonicTime::now());
        if let Some(found) = find(&keys, |key| self.cache.newest(key, now))
            && self.is_served_at_first_lookup(&found)
            && found.port == exchange.info.published_port
            && is_usable(&found, found.lifetime.fresh_s, &directives, now)
        {
            let presentation = self.presentation(exchange);
            return hit(&found, presentation, &mut exchange.shared, now).into();
        }
        let lookup = Lookup::First(keys, exchange.response_headers.clone());
        exchange.shared.put(LOOKUP, lookup);
        Action::Continue
    }

    /// The second cache lookup, after all plugins have run. If another request with the same key is fetching the
    /// response, it waits for that fetch.
    async fn look_up_again(
        &self,
        exchange: &mut Exchange<'_>,
        first_keys: Keys,
        first_edits: Edits,
    ) -> Action {
        let body = exchange.shared.take::<RequestBody>(BODY);
        let directives = self.directives(&exchange.request.edited());
        if body.as_ref().is_some_and(|body| !body.is_unchanged(exchange))
            || !self.is_cacheable(exchange, &directives)
        {
            return self.bypass(exchange);
        }
        let (keys, forwarded) = (self.rules.keys(exchange, body.as_ref()), Forwarded::of(exchange));
        let (presentation, request) = (self.presentation(exchange), exchange.request.edited());
        let header = |name: &str| forwarded.header(&request, name);
        let (mut turn, mut waiter) = (None, Waiter::default());
        // The cache is checked again after joining a fetch and after each wait, because the response may have been
        // stored in between.
        let (stale, fetch) = loop {
            let now = MonotonicTime::now();
            let found = find(&keys, |key| self.cache.get(key, forwarded.port, &header, now));
            if let Some(found) = &found {
                let usable_s = match matches!(turn, Some(FetchRole::Wait(_))) || waiter.has_waited() {
                    true => found.lifetime.updating_s,
                    false => found.lifetime.fresh_s,
                };
                if is_usable(found, usable_s, &directives, now) {
                    let reply = hit(found, presentation, &mut exchange.shared, now);
                    return self
                        .after_plugins(reply, found, &exchange.response_headers)
                        .into();
                }
            }
            // `only-if-cached` gets a 504 if there is no usable cached response (RFC 9111 §5.2.1.7).
            if directives.only_if_cached {
                let mut reply = Reply::empty(504);
                if presentation.shows_key {
                    reply.headers.push((CACHE_KEY, key_text(&keys.non_public())));
                }
                return reply.into();
            }
            turn = match turn {
                Some(FetchRole::Fetch(fetch)) => break (found, fetch),
                Some(FetchRole::Wait(other)) => waiter.wait(other).await.map(FetchRole::Fetch),
                None => {
                    // Requests with different credentials share a fetch only when they refresh a stale response that
                    // all of them may get.
                    let key = found.as_ref().map_or(keys.non_public(), |stale| stale.key);
                    let newest = self.cache.newest(&key, now);
                    let names = newest.iter().flat_map(|newest| &newest.varies_by);
                    let variant: Vec<_> = names.map(|(name, _)| header(name)).collect();
                    // Conditional requests get a separate fetch, because their uncacheable 304 or 206 says nothing
                    // about whether other requests can be cached.
                    let is_special = presentation.is_conditional && found.is_none();
                    Some(
                        self.cache
                            .fetches
                            .join((key, forwarded.port, variant, is_special)),
                    )
                }
            };
        };
        let is_asked = stale
            .as_ref()
            .is_some_and(|stale| revalidation::ask(stale, &mut exchange.request));
        let miss = CacheMiss {
            keys,
            forwarded,
            is_authenticated: exchange.caller().credential_key().is_some(),
            is_edited_later: first_keys != keys || is_rerouted_later(exchange),
            first_edits,
            edits: exchange.response_headers.clone(),
            presentation,
            stale,
            revalidation: if is_asked {
                Revalidation::Asked
            } else {
                Revalidation::None
            },
            versions: [
                self.cache.versions.current(&self.rules.url(exchange)),
                self.cache.resource_version(&keys.shared),
            ],
            fetch: Arc::new(fetch),
        };
        exchange.shared.put(LOOKUP, Lookup::Forwarded(miss));
        Action::Continue
    }

    fn bypass(&self, exchange: &mut Exchange<'_>) -> Action {
        let method = exchange.request.method();
        // A method that is configured as cacheable, such as `POST`, is assumed to be used for queries and so
        // invalidates nothing.
        let is_safe = matches!(method, "GET" | "HEAD" | "OPTIONS" | "TRACE" | "QUERY")
            || self.config.request_method.iter().any(|listed| listed == method);
        let changed = (!is_safe).then(|| self.rules.url(exchange));
        exchange.shared.put(LOOKUP, Lookup::Bypass(changed));
        Action::Continue
    }

    fn is_cacheable(&self, exchange: &Exchange<'_>, directives: &Directives) -> bool {
        let method = exchange.request.method();
        self.config.request_method.iter().any(|listed| listed == method)
            && !directives.no_store
            && !directives.no_cache
            && self.rules.distinguish_caller(exchange)
            && !needs_the_service(exchange)
    }

    /// Whether this response can be served at the first lookup, without running the plugins that come after the cache.
    fn is_served_at_first_lookup(&self, stored: &StoredResponse) -> bool {
        !self.rules.has_headers() && stored.varies_by.is_empty() && !stored.is_edited_later
    }

    fn directives(&self, head: &dyn Head) -> Directives {
        if self.config.cache_control {
            Directives::of(head)
        } else {
            Directives::default()
        }
    }

    fn presentation(&self, exchange: &Exchange<'_>) -> Presentation {
        let (shown, request) = (&self.config.response_headers, &exchange.request);
        Presentation {
            shows_age: is_shown(shown.age, &request.edited()),
            shows_status: is_shown(shown.status, &request.edited()),
            shows_key: is_shown(shown.key, &request.edited()),
            is_conditional: CONDITIONS
                .iter()
                .any(|name| request.arrived().first(name).is_some())
                && !CONDITIONS
                    .iter()
                    .any(|name| request.edits().headers.touches(name)),
        }
    }

    /// Adapts a hit that is served after the later plugins have run. A response for the first lookup is stored with
    /// those plugins' headers, so they are removed here to avoid duplicates.
    fn after_plugins(&self, mut reply: Reply, stored: &StoredResponse, edits: &Edits) -> Reply {
        if self.is_served_at_first_lookup(stored) {
            remove_written(&mut reply.headers, edits);
        }
        reply
    }

    /// Builds the response for a successful revalidation: the cached response, updated with the headers of the
    /// service's 304. It then passes through the filters and is cached like a new response.
    fn revalidated(&self, shared: &mut Shared, mut miss: CacheMiss, head: &dyn Head) -> Option<Reply> {
        let stale = miss.stale.as_ref()?;
        let reply = replay(stale, miss.presentation, shared);
        let mut reply = self.after_plugins(reply, stale, &miss.edits);
        revalidation::update(&mut reply.headers, head);
        miss.revalidation = Revalidation::Confirmed;
        shared.put(LOOKUP, Lookup::Forwarded(miss));
        Some(reply)
    }

    /// Returns the stale cached response in place of a failure, if `stale-if-error` allows it and it has not been
    /// purged. It counts as a hit, so the `response` phase does not run for it.
    fn instead_of_failure(&self, shared: &mut Shared, miss: CacheMiss) -> Option<Reply> {
        let now = MonotonicTime::now();
        let found = self.cache.successor(miss.stale.as_ref()?, now)?;
        let stored_for_s = found.stored_for_s(now);
        if stored_for_s >= found.lifetime.failing_s {
            return None;
        }
        miss.fetch.end(stored_for_s < found.lifetime.updating_s);
        shared.take::<Lookup>(LOOKUP);
        let reply = hit(&found, miss.presentation, shared, now);
        Some(self.after_plugins(reply, &found, &miss.edits))
    }

    /// Decides whether the service's response is cached, and starts storing it. Returns the value for `X-Cache-Status`
    /// and the cache key.
    fn begin_storing(
        &self,
        shared: &mut Shared,
        response: &Response<'_>,
        miss: CacheMiss,
    ) -> (&'static str, CacheKey) {
        let sent = shared
            .take::<StoredHead>(UNFILTERED)
            .zip(shared.take::<Vary>(VARY));
        // Only these statuses make the stale response obsolete. Other errors concern the request or the service, not
        // the resource.
        let supersedes = sent
            .as_ref()
            .is_some_and(|(sent, _)| matches!(sent.status, 200..=303 | 307 | 308 | 401 | 403 | 404 | 410));
        let forms = sent.and_then(|(sent, vary)| self.storable(response, &miss, sent, vary));
        if let Some(stale) = &miss.stale
            && forms.as_ref().is_none_or(|[new, _]| new.key != stale.key)
            && supersedes
            && stale.stored_for_s(MonotonicTime::now()) >= stale.lifetime.fresh_s
        {
            self.cache.update(stale, None);
        }
        let Some([unfiltered, filtered]) = forms else {
            miss.fetch.end(false);
            return ("Bypass", miss.keys.non_public());
        };
        let key = unfiltered.key;
        if let (Some(stale), Revalidation::Confirmed) = (&miss.stale, miss.revalidation) {
            let is_shared = unfiltered.lifetime.updating_s > 0;
            self.cache.update(stale, Some(unfiltered));
            miss.fetch.end(is_shared);
            return ("Refresh", key);
        }
        let has_body =
            response.request().method() != "HEAD" && unfiltered.status != 204 && filtered.status != 204;
        if has_body && is_too_long_to_wait_for(response.arrived()) {
            miss.fetch.end(false);
        }
        let storing = Storing {
            fetch: miss.fetch,
            unfiltered: Some(Form::of(unfiltered, has_body)),
            filtered: Some(Form::of(filtered, has_body)),
            charge: response.body_charge(),
            was_hit_checked: take_hit_checked(shared),
        };
        match has_body {
            true => shared.put(STORING, storing),
            false => self.store(storing),
        }
        (if miss.stale.is_some() { "Refresh" } else { "Miss" }, key)
    }

    fn store(&self, storing: Storing) {
        let fetch = Arc::clone(&storing.fetch);
        let is_shared = storing.finish().is_some_and(|response| {
            let is_usable = response.lifetime.updating_s > 0;
            self.cache.insert(response) && is_usable
        });
        fetch.end(is_shared);
    }
}

/// Looks up both the response for the request's credentials and a shared response whose audience includes the request,
/// and returns the newer of the two.
fn find(keys: &Keys, get: impl Fn(&CacheKey) -> Option<Arc<StoredResponse>>) -> Option<Arc<StoredResponse>> {
    let Some(personal) = &keys.personal else {
        return get(&keys.shared);
    };
    let public = get(&keys.shared).filter(|found| found.audience >= keys.audience);
    let both = public.into_iter().chain(get(personal));
    both.max_by_key(|found| found.stored_at)
}

/// Whether the request must go to the service: it has preconditions, is a WebSocket upgrade, or is a gRPC call.
fn needs_the_service(exchange: &Exchange<'_>) -> bool {
    let request = &exchange.request;
    // gRPC calls cannot be served from the cache, because the gateway converts any response that it generates itself
    // into a gRPC status.
    let is_grpc = |kind: &[u8]| kind.starts_with(b"application/grpc");
    let is_websocket = |protocols: &[u8]| {
        protocols
            .windows(9)
            .any(|window| window.eq_ignore_ascii_case(b"websocket"))
    };
    PRECONDITIONS.iter().any(|name| request.has_header(name))
        || request.first_header("upgrade").is_some_and(is_websocket)
        || (exchange.info.version >= HttpVersion::HTTP_2
            && request.arrived().first("content-type").is_some_and(is_grpc))
}

/// Whether a script has read [`PROXY_CACHE_HIT`](troop_plugin_api::keys::PROXY_CACHE_HIT) since the last call. The flag
/// is reset.
fn take_hit_checked(shared: &Shared) -> bool {
    let is_asked = shared.value(keys::ASKED_FOR_HIT);
    is_asked.is_some_and(|is_asked| is_asked.swap(false, Relaxed))
}

/// Adds the `Vary` list of this response head to the lists collected for the request.
fn remember_vary(shared: &mut Shared, head: &dyn Head) {
    let mut vary = shared.take::<Vary>(VARY).unwrap_or_default();
    vary.add_listed(head);
    shared.put(VARY, vary);
}

fn hit(
    found: &Arc<StoredResponse>,
    presentation: Presentation,
    shared: &mut Shared,
    now: MonotonicTime,
) -> Reply {
    shared.set(keys::PROXY_CACHE_HIT, for_scripts(Arc::clone(found)));
    if found.conceals_hit {
        shared.set(keys::CONCEALED_HIT, ());
    }
    let mut reply = replay(found, presentation, shared);
    let headers = &mut reply.headers;
    if presentation.shows_age {
        headers.push((header::AGE, HeaderValue::from(age(found, now))));
    }
    if presentation.shows_status {
        headers.push((CACHE_STATUS, HeaderValue::from_static("Hit")));
    }
    if presentation.shows_key {
        headers.push((CACHE_KEY, found.key_text.clone()));
    }
    reply
}

fn replay(found: &StoredResponse, presentation: Presentation, shared: &mut Shared) -> Reply {
    if !found.is_filtered {
        shared.set(keys::REPLAYED, ());
    }
    if presentation.is_conditional {
        shared.set(keys::CONDITIONAL, ());
    }
    if found.trailers.is_some() {
        shared.trailers.clone_from(&found.trailers);
    }
    // The extra capacity is for the three cache headers of a hit, and for `Content-Type`, which the gateway adds.
    let mut headers = Vec::with_capacity(found.headers.len() + 4);
    headers.extend_from_slice(&found.headers);
    Reply {
        status: found.status,
        headers,
        body: ReplyBody::Exact {
            content_type: found.content_type.clone(),
            bytes: found.body.clone(),
        },
    }
}

fn is_too_long_to_wait_for(head: &dyn Head) -> bool {
    let number = |text: &[u8]| std::str::from_utf8(text).ok()?.parse::<usize>().ok();
    head.first("content-length").and_then(number) > Some(BODY_MAX_BYTES)
        || head
            .first("content-type")
            .is_some_and(|content_type| content_type.starts_with(b"text/event-stream"))
}

/// Builds the description of a hit that scripts see. Kong: it includes the body too. troop omits it, because every
/// script that reads any shared value would pay for a copy.
fn for_scripts(found: Arc<StoredResponse>) -> ScriptValue {
    ScriptValue::new(move || {
        let content_type = found.content_type.iter().map(|value| ("content-type", value));
        let headers = found.headers.iter().map(|(name, value)| (name.as_str(), value));
        let headers: Map<String, Value> = headers
            .chain(content_type)
            .map(|(name, value)| (name.to_owned(), String::from_utf8_lossy(value.as_bytes()).into()))
            .collect();
        let response = json!({
            "status": found.status, "headers": headers, "body_len": found.body.len(),
            "timestamp": found.stored_at_s, "ttl": found.lifetime.fresh_s,
        });
        json!({ "res": response, "req": {} })
    })
}

/// Returns the current age of a cached response, in seconds.
fn age(found: &StoredResponse, now: MonotonicTime) -> u64 {
    found.initial_age_s + found.stored_for_s(now)
}

/// Whether a cached response may be served to a request with these directives. `usable_s` is the applicable lifetime,
/// either `fresh_s` or `updating_s`.
fn is_usable(found: &StoredResponse, usable_s: u64, directives: &Directives, now: MonotonicTime) -> bool {
    let stored_for_ms = now.ms_since(found.stored_at);
    let fresh_for_ms = found.lifetime.fresh_s.saturating_mul(1_000);
    let fresh_s = fresh_for_ms.saturating_sub(stored_for_ms) / 1_000;
    let stale_s = stored_for_ms.saturating_sub(fresh_for_ms).div_ceil(1_000);
    let stale_max_s = directives.max_stale_s.filter(|_| !found.must_revalidate);
    directives.max_age_s.is_none_or(|max| age(found, now) <= max)
        && directives.min_fresh_s.is_none_or(|min| fresh_s >= min)
        && (found.stored_for_s(now) < usable_s || stale_max_s.is_some_and(|max| stale_s <= max))
}

fn is_shown(configured: Option<bool>, request: &dyn Head) -> bool {
    configured != Some(false) || request.first("kong-debug").is_some()
}

impl Handler for CacheHandler {
    fn phases(&self) -> Phases {
        Phases::ACCESS | Phases::AFTER_ACCESS | Phases::UNFILTERED | Phases::HEADER_FILTER | Phases::BODY_READ
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        if RequestBody::is_expected(&mut exchange.request)
            && self.is_cacheable(exchange, &self.directives(&exchange.request.edited()))
        {
            return AccessResult::later(self.look_up_with_body(exchange));
        }
        AccessResult::Done(Ok(self.look_up(exchange, None)))
    }

    fn before_forward<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        if matches!(exchange.shared.get::<Lookup>(LOOKUP), Some(Lookup::First(..)))
            && let Some(Lookup::First(keys, edits)) = exchange.shared.take::<Lookup>(LOOKUP)
        {
            return AccessResult::later(async move { Ok(self.look_up_again(exchange, keys, edits).await) });
        }
        AccessResult::CONTINUE
    }

    fn replace_response(&self, shared: &mut Shared, upstream: Option<(u16, &dyn Head)>) -> Option<Reply> {
        // `Vary` is recorded here, because this is the only phase that sees the service's head before anything has
        // changed it.
        if let (Some(Lookup::Forwarded(_)), Some((_, head))) = (shared.get::<Lookup>(LOOKUP), upstream) {
            remember_vary(shared, head);
        }
        let miss = match (shared.get::<Lookup>(LOOKUP)?, upstream) {
            (Lookup::Bypass(Some(url)), Some((200..400, _))) => {
                self.cache.versions.invalidate(url);
                return None;
            }
            (Lookup::Forwarded(miss), _) if miss.stale.is_some() => miss.clone(),
            _ => return None,
        };
        match upstream {
            Some((304, head)) if miss.revalidation == Revalidation::Asked => {
                self.revalidated(shared, miss, head)
            }
            // These are the errors to which `stale-if-error` applies (RFC 5861 §4).
            None | Some((500 | 502..=504, _)) => self.instead_of_failure(shared, miss),
            Some(_) => None,
        }
    }

    fn read_unfiltered_head(&self, shared: &mut Shared, status: u16, head: &dyn Head) {
        if matches!(shared.get::<Lookup>(LOOKUP), Some(Lookup::Forwarded(_))) {
            shared.set(keys::ASKED_FOR_HIT, Arc::new(AtomicBool::new(false)));
            let mut sent = StoredHead::of(status, head);
            if let Some(edits) = shared.value(keys::ROUTE_RESPONSE_EDITS) {
                // The headers that the route's filters set are not stored, because those filters set them again on each
                // hit.
                remove_written(&mut sent.headers, edits);
            }
            shared.put(UNFILTERED, sent);
            remember_vary(shared, head);
        }
    }

    fn header_filter(&self, shared: &mut Shared, response: &mut Response<'_>) -> Result<(), PluginError> {
        let Some(lookup) = shared.take::<Lookup>(LOOKUP) else {
            return Ok(());
        };
        let shown = &self.config.response_headers;
        let [shows_status, shows_key] =
            [shown.status, shown.key].map(|configured| is_shown(configured, &response.edited_request()));
        let (status, key) = match lookup {
            Lookup::Bypass(_) => ("Bypass", None),
            Lookup::First(keys, _) => ("Bypass", Some(keys.non_public())),
            Lookup::Forwarded(miss) => {
                let (status, key) = self.begin_storing(shared, response, miss);
                (status, Some(key))
            }
        };
        if shows_status {
            response.set_header(CACHE_STATUS, HeaderValue::from_static(status));
        }
        if shows_key && let Some(key) = key {
            response.set_header(CACHE_KEY, key_text(&key));
        }
        Ok(())
    }

    fn read_unfiltered_body(&self, shared: &mut Shared, chunk: &Chunk) {
        if let Some(mut storing) = shared.take::<Storing>(STORING)
            && storing.reserve(chunk)
        {
            Form::add(&mut storing.unfiltered, chunk);
            if let (Some(form), true) = (&mut storing.unfiltered, chunk.last) {
                form.set_trailers(shared.trailers.clone());
            }
            // Discard the flag from filters that run after the cache. Their changes are never stored, so it does not
            // matter whether they check for hits.
            take_hit_checked(shared);
            shared.put(STORING, storing);
        }
    }

    fn read_body(&self, shared: &mut Shared, chunk: &Chunk) {
        if let Some(mut storing) = shared.take::<Storing>(STORING)
            && storing.reserve(chunk)
        {
            Form::add(&mut storing.filtered, chunk);
            storing.was_hit_checked |= take_hit_checked(shared);
            match chunk.last {
                true => self.store(storing),
                false => shared.put(STORING, storing),
            }
        }
    }
}

#[cfg(test)]
mod tests;
