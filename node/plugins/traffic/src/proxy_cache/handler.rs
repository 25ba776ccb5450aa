//! Sends stored responses, and stores new ones while they are sent to the client.
//! Only whole responses of services are stored, as they were before the filters, which run again for each hit.
//!
//! Plugins with a lower priority may still change the request. So a response that depends on headers, or whose
//! request they changed or may reroute, is looked up after them. Kong: other responses are sent without them.

use super::{
    cache::{CacheKey, PLUGIN, ResponseCache, StoredResponse, key_text},
    cache_control::{Directives, age_s},
    key::{Forwarded, KeyRules, is_rerouted_later},
    media_type::MediaType,
    request_body::RequestBody,
    stored_head::StoredHead,
    storing::{Form, Storing},
};
use http::{HeaderName, HeaderValue, header};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};
use troop_plugin_api::{
    AccessResult, Action, Chunk, Edits, Exchange, Handler, Head, Phases, PluginError, Reply, ReplyBody,
    Response, ScriptValue, Shared, Source,
};
use troop_stdx::clock::now_ms;

/// Names of the shared values: the result of the lookup, and the response that is being stored.
const LOOKUP: &str = PLUGIN;
const STORING: &str = "proxy-cache response";
/// Name of the [`RequestBody`], between the two lookups.
const BODY: &str = "proxy-cache request";
/// Name of the [`StoredHead`] that the service sent.
const UNFILTERED: &str = "proxy-cache head";

/// For a `cache_ttl` of null.
const TTL_DEFAULT_S: u64 = 300;

const CACHE_STATUS: HeaderName = HeaderName::from_static("x-cache-status");
const CACHE_KEY: HeaderName = HeaderName::from_static("x-cache-key");

pub(super) struct CacheHandler {
    cache: Arc<ResponseCache>,
    /// Exists as long as the instance.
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
    /// The schema admits a negative one, which counts as none.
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

/// There was no usable response.
#[derive(Clone)]
struct Lookup {
    status: &'static str,
    /// `None` if the response must not be stored.
    wanted: Option<Wanted>,
}

/// The response that was looked for.
#[derive(Clone)]
struct Wanted {
    key: CacheKey,
    forwarded: Forwarded,
    is_authenticated: bool,
    /// Whether later plugins changed the key, or may change that of an equal request.
    is_edited_later: bool,
    /// The response headers that plugins had written at the first lookup, and at this one.
    first_edits: Edits,
    edits: Edits,
}

impl CacheHandler {
    pub fn new(config: Config, rules: KeyRules, cache: &Arc<ResponseCache>) -> Self {
        let types = config.content_type.iter();
        CacheHandler {
            cache: Arc::clone(cache),
            instance: Arc::default(),
            // Kong: what is not a content type covers none.
            types: types.filter_map(|text| MediaType::read(text)).collect(),
            config,
            rules: rules.normalized(),
        }
    }

    async fn look_up_with_body(&self, exchange: &mut Exchange<'_>) -> Result<Action, PluginError> {
        let Some(body) = RequestBody::read(exchange).await? else {
            return Ok(bypass(exchange));
        };
        let action = self.look_up(exchange, Some(&body), None);
        exchange.shared.put(BODY, body);
        Ok(action)
    }

    /// `first` is `None` in `access`, and what was wanted then when all plugins have run.
    fn look_up(
        &self,
        exchange: &mut Exchange<'_>,
        body: Option<&RequestBody>,
        first: Option<Wanted>,
    ) -> Action {
        let first_key = first.as_ref().map(|first| first.key);
        let request = exchange.request.edited();
        let directives = self.directives(&request);
        if !self.is_cacheable(exchange, &directives) {
            return bypass(exchange);
        }
        let (key, forwarded, now_ms) = (self.rules.key(exchange, body), Forwarded::of(exchange), now_ms());
        let is_final = first_key.is_some();
        let found = if is_final {
            self.cache
                .get(&key, &|name| forwarded.header(&request, name), now_ms)
        } else {
            self.cache
                .newest(&key, now_ms)
                .filter(|found| self.is_for_all(found))
        };
        if let Some(found) = &found
            && is_usable(found, &directives, now_ms)
        {
            let reply = self.reply(found, &key, &request, now_ms);
            exchange
                .shared
                .put(Shared::PROXY_CACHE_HIT, for_scripts(Arc::clone(found)));
            if !found.is_filtered {
                exchange.shared.put(Shared::REPLAYED, ());
            }
            return reply.into();
        }
        // RFC 9111 §5.2.1.7
        if directives.only_if_cached && is_final {
            let mut reply = Reply::empty(504);
            if is_shown(self.config.response_headers.key, &request) {
                reply.headers.push((CACHE_KEY, key_text(&key)));
            }
            return reply.into();
        }
        let lookup = Lookup {
            status: if found.is_some() { "Refresh" } else { "Miss" },
            wanted: Some(Wanted {
                key,
                forwarded,
                is_authenticated: exchange.caller().credential_key().is_some(),
                is_edited_later: first_key.is_some_and(|first| first != key || is_rerouted_later(exchange)),
                first_edits: first.map(|first| first.edits).unwrap_or_default(),
                edits: exchange.response_headers.clone(),
            }),
        };
        exchange.shared.put(LOOKUP, lookup);
        Action::Continue
    }

    fn is_cacheable(&self, exchange: &Exchange<'_>, directives: &Directives) -> bool {
        let method = exchange.request.method();
        self.config.request_method.iter().any(|own| own == method)
            && !directives.no_store
            && !directives.no_cache
            && self.rules.tell_apart(exchange)
    }

    /// Whether it is sent without the plugins that run after the cache.
    fn is_for_all(&self, stored: &StoredResponse) -> bool {
        !self.rules.has_headers() && stored.varies_by.is_empty() && !stored.is_edited_later
    }

    fn directives(&self, head: &dyn Head) -> Directives {
        if self.config.cache_control {
            Directives::of(head)
        } else {
            Directives::default()
        }
    }

    fn reply(&self, found: &StoredResponse, key: &CacheKey, request: &dyn Head, now_ms: u64) -> Reply {
        let mut headers = Vec::with_capacity(found.headers.len() + 3);
        headers.extend_from_slice(&found.headers);
        let shown = &self.config.response_headers;
        if is_shown(shown.age, request) {
            headers.push((header::AGE, HeaderValue::from(age(found, now_ms))));
        }
        if is_shown(shown.status, request) {
            headers.push((CACHE_STATUS, HeaderValue::from_static("Hit")));
        }
        if is_shown(shown.key, request) {
            headers.push((CACHE_KEY, key_text(key)));
        }
        Reply {
            status: found.status,
            headers,
            body: ReplyBody::Exact {
                content_type: found.content_type.clone(),
                bytes: found.body.clone(),
            },
        }
    }

    /// The response without its body, unfiltered and filtered, if it may be stored. That is decided by the head as
    /// earlier filters left it, so they can make a response cacheable.
    fn storable(
        &self,
        response: &Response<'_>,
        wanted: &Wanted,
        sent: StoredHead,
    ) -> Option<[StoredResponse; 2]> {
        let (head, request) = (response.arrived(), response.edited_request());
        let content_type = MediaType::read(std::str::from_utf8(head.first("content-type")?).ok()?)?;
        // Parts of a resource, and answers to conditional requests, are no answers to other requests.
        let is_whole = !matches!(response.status(), 206 | 304) && !matches!(sent.status, 206 | 304);
        if response.source() != Source::Upstream
            || !is_whole
            || !self.config.response_code.contains(&response.status())
            || !self.types.iter().any(|own| own.covers(&content_type))
            || head.first("set-cookie").is_some()
        {
            return None;
        }
        let (directives, now_ms) = (self.directives(head), now_ms());
        if directives.private || directives.no_store || directives.no_cache {
            return None;
        }
        // RFC 9111 §3.5. The key has the caller, but not a credential that the service checks.
        let is_for_all = directives.public || directives.must_revalidate || directives.s_maxage_s.is_some();
        let is_private = self.config.cache_control && !is_for_all;
        if is_private && !wanted.is_authenticated && response.request().first("authorization").is_some() {
            return None;
        }
        let by_credentials = is_private && request.first("authorization").is_some();
        let fresh_for_s = if self.config.cache_control {
            directives.lifetime_s(head, now_ms / 1_000)
        } else {
            self.config.cache_ttl.unwrap_or(TTL_DEFAULT_S)
        };
        if fresh_for_s == 0 {
            return None;
        }
        let storage_ttl_s = self.config.storage_ttl.and_then(|ttl| u64::try_from(ttl).ok());
        let stored = StoredResponse {
            status: sent.status,
            headers: Vec::new(),
            content_type: None,
            is_filtered: false,
            body: bytes::Bytes::new(),
            varies_by: varies_by(response, &wanted.forwarded, by_credentials)?,
            is_edited_later: wanted.is_edited_later,
            stored_at_ms: now_ms,
            initial_age_s: age_s(head),
            fresh_for_s,
            removed_at_ms: now_ms.saturating_add(storage_ttl_s.unwrap_or(fresh_for_s).saturating_mul(1_000)),
            must_revalidate: directives.must_revalidate,
        };
        // The plugins that run before a hit write their headers anew.
        let repeated = match self.is_for_all(&stored) {
            true => &wanted.first_edits,
            false => &wanted.edits,
        };
        let with_head = |mut kept: StoredHead, is_filtered| StoredResponse {
            status: kept.status,
            content_type: kept.content_type.take(),
            headers: kept.into_headers(repeated, response.request().method() == "HEAD"),
            is_filtered,
            ..stored.clone()
        };
        Some([
            with_head(sent, false),
            with_head(StoredHead::of(response.status(), head), true),
        ])
    }

    /// Kong stores what the filters made of a response. A script that asks whether a response is a hit relies on that.
    fn store(&self, shared: &Shared, key: CacheKey, storing: Storing) {
        let asked = shared.get::<Arc<AtomicBool>>(Shared::ASKED_FOR_HIT);
        let form = match asked.is_none_or(|asked| asked.load(Relaxed)) {
            true => storing.filtered,
            false => storing.unfiltered,
        };
        if let Some(response) = form.and_then(Form::finish) {
            self.cache.insert(key, response);
        }
    }
}

fn bypass(exchange: &mut Exchange<'_>) -> Action {
    let lookup = Lookup {
        status: "Bypass",
        wanted: None,
    };
    exchange.shared.put(LOOKUP, lookup);
    Action::Continue
}

/// The request headers that `Vary` names, and `Authorization` if the response goes `by_credentials`. `None` if no other
/// request can get the same response.
fn varies_by(
    response: &Response<'_>,
    forwarded: &Forwarded,
    by_credentials: bool,
) -> Option<Vec<(String, Vec<u8>)>> {
    let mut names = Vec::from_iter(by_credentials.then(|| "authorization".to_owned()));
    response.each_header("vary", &mut |value| {
        let list = String::from_utf8_lossy(value).to_ascii_lowercase();
        let list = list.split(',').map(str::trim).filter(|name| !name.is_empty());
        names.extend(list.map(str::to_owned));
    });
    if names
        .iter()
        .any(|name| name == "*" || name == "x-kong-request-id")
    {
        return None;
    }
    names.sort_unstable();
    names.dedup();
    let with_value = |name: String| (forwarded.header(&response.edited_request(), &name), name);
    let pairs = names.into_iter().map(with_value);
    Some(pairs.map(|(value, name)| (name, value)).collect())
}

/// Kong: with the body as well. Each script that reads any shared value would pay for a copy of it.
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
            "timestamp": found.stored_at_ms / 1_000, "ttl": found.fresh_for_s,
        });
        json!({ "res": response, "req": {} })
    })
}

/// In seconds.
fn age(found: &StoredResponse, now_ms: u64) -> u64 {
    found.initial_age_s + now_ms.saturating_sub(found.stored_at_ms) / 1_000
}

/// Whether a stored response may be sent for a request with these directives.
fn is_usable(found: &StoredResponse, directives: &Directives, now_ms: u64) -> bool {
    let stored_for_ms = now_ms.saturating_sub(found.stored_at_ms);
    let fresh_for_ms = found.fresh_for_s.saturating_mul(1_000);
    let fresh_s = fresh_for_ms.saturating_sub(stored_for_ms) / 1_000;
    let stale_s = stored_for_ms.saturating_sub(fresh_for_ms).div_ceil(1_000);
    let stale_max_s = directives.max_stale_s.filter(|_| !found.must_revalidate);
    directives.max_age_s.is_none_or(|max| age(found, now_ms) <= max)
        && directives.min_fresh_s.is_none_or(|min| fresh_s >= min)
        && stale_s <= stale_max_s.unwrap_or(0)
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
        AccessResult::Done(Ok(self.look_up(exchange, None, None)))
    }

    fn after_access(&self, exchange: &mut Exchange<'_>) -> Result<Action, PluginError> {
        let is_wanted = |first: &Lookup| first.wanted.is_some();
        if !exchange.shared.get::<Lookup>(LOOKUP).is_some_and(is_wanted) {
            return Ok(Action::Continue);
        }
        let body = exchange.shared.take::<RequestBody>(BODY);
        if body.as_ref().is_some_and(|body| !body.is_unchanged(exchange)) {
            return Ok(bypass(exchange));
        }
        let first = exchange.shared.take::<Lookup>(LOOKUP);
        Ok(self.look_up(exchange, body.as_ref(), first.and_then(|first| first.wanted)))
    }

    fn read_unfiltered_head(&self, shared: &mut Shared, status: u16, head: &dyn Head) {
        let lookup = shared.get::<Lookup>(LOOKUP);
        if lookup.is_some_and(|lookup| lookup.wanted.is_some()) {
            let sent = StoredHead::of(status, head);
            // The filters of gRPC need the trailers, which are not stored.
            shared.put(Shared::ASKED_FOR_HIT, Arc::new(AtomicBool::new(sent.is_grpc())));
            shared.put(UNFILTERED, sent);
        }
    }

    fn header_filter(&self, shared: &mut Shared, response: &mut Response<'_>) -> Result<(), PluginError> {
        let Some(lookup) = shared.take::<Lookup>(LOOKUP) else {
            return Ok(());
        };
        let shown = &self.config.response_headers;
        let [shows_status, shows_key] =
            [shown.status, shown.key].map(|own| is_shown(own, &response.edited_request()));
        let wanted = lookup.wanted.as_ref();
        let sent = shared.take::<StoredHead>(UNFILTERED);
        let storable = wanted.and_then(|wanted| Some((wanted.key, self.storable(response, wanted, sent?)?)));
        if shows_status {
            let status = if storable.is_some() {
                lookup.status
            } else {
                "Bypass"
            };
            response.set_header(CACHE_STATUS, HeaderValue::from_static(status));
        }
        if shows_key && let Some(wanted) = wanted {
            response.set_header(CACHE_KEY, key_text(&wanted.key));
        }
        let Some((key, forms)) = storable else {
            return Ok(());
        };
        let has_body = response.request().method() != "HEAD" && forms.iter().all(|form| form.status != 204);
        let [unfiltered, filtered] = forms.map(|form| Some(Form::of(form, has_body)));
        let storing = Storing {
            unfiltered,
            filtered,
            charge: response.body_charge(),
        };
        match has_body {
            true => shared.put(STORING, (key, storing)),
            false => self.store(shared, key, storing),
        }
        Ok(())
    }

    fn read_unfiltered_body(&self, shared: &mut Shared, chunk: &Chunk) {
        if let Some((key, mut storing)) = shared.take::<(CacheKey, Storing)>(STORING)
            && storing.reserve(chunk)
        {
            Form::add(&mut storing.unfiltered, chunk);
            shared.put(STORING, (key, storing));
        }
    }

    fn read_body(&self, shared: &mut Shared, chunk: &Chunk) {
        if let Some((key, mut storing)) = shared.take::<(CacheKey, Storing)>(STORING)
            && storing.reserve(chunk)
        {
            Form::add(&mut storing.filtered, chunk);
            match chunk.last {
                true => self.store(shared, key, storing),
                false => shared.put(STORING, (key, storing)),
            }
        }
    }
}

#[cfg(test)]
mod tests;
