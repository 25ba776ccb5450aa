//! Computes cache keys from the caller's identity and from the request, both as the client sent it and as the service
//! gets it.
//! Two requests never have the same key if the service can tell them apart by any part that the key covers.

use super::{
    cache::{CacheKey, RESOURCE_BYTES},
    cache_control::Audience,
    credentials::{self, is_secret_argument},
    forwarded::{FORWARDED_FOR, Forwarded},
    key_parts::KeyParts,
    request_body::RequestBody,
};
use aws_lc_rs::digest::{SHA256, digest};
use http::HeaderValue;
use serde::Deserialize;
use siphasher::sip128::SipHasher13;
use std::{
    hash::{BuildHasher as _, RandomState},
    sync::LazyLock,
};
use troop_plugin_api::{Destination, Exchange, UpstreamEdits, is_same_field, keys};
use troop_web::query;

/// Forwarding headers that are part of the key if they come from a trusted proxy. Services build links and redirects
/// from them, and many proxies pass on whatever the client sent.
const FORWARDED: [&str; 5] = [
    "x-forwarded-proto",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-path",
    "x-forwarded-prefix",
];

/// Headers that identify the end user if one consumer is an application with many users. Scripts may identify the user
/// only in these headers, as Kong's `oauth2` plugin does.
const USER: [&str; 2] = ["x-authenticated-userid", "x-authenticated-scope"];

/// The keyed hasher for credentials. Cache keys appear in responses and logs, so its key is a secret of this process,
/// which prevents offline guessing of passwords from a cache key.
static CREDENTIALS_HASHER: LazyLock<SipHasher13> = LazyLock::new(|| {
    let random = RandomState::new();
    SipHasher13::new_with_keys(random.hash_one(0), random.hash_one(1))
});

/// The settings that decide which parts of a request go into its cache key.
#[derive(Deserialize)]
pub(super) struct KeyRules {
    cache_control: bool,
    ignore_uri_case: bool,
    /// The query arguments that are part of the key. Kong: an empty list means all arguments, like null.
    vary_query_params: Vec<String>,
    vary_headers: Vec<String>,
}

/// The cache keys under which a response for one request may be stored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Keys {
    /// The key for responses to requests without credentials, and for responses that may be shared.
    pub shared: CacheKey,
    /// The key for non-public responses to requests with the same credentials. `None` if the request has no
    /// credentials.
    pub personal: Option<CacheKey>,
    /// The narrowest audience that lets this request share a response with other credentials.
    pub audience: Audience,
}

impl Keys {
    /// The key of a response that is not `public`.
    pub fn non_public(&self) -> CacheKey {
        self.personal.unwrap_or(self.shared)
    }
}

impl KeyRules {
    pub fn normalized(mut self) -> Self {
        for name in &mut self.vary_headers {
            name.make_ascii_lowercase();
        }
        self.vary_headers.sort_unstable();
        self
    }

    pub fn has_headers(&self) -> bool {
        !self.vary_headers.is_empty()
    }

    /// Whether the operator has asked for one response per value of `Authorization`.
    pub fn has_authorization(&self) -> bool {
        self.vary_headers.iter().any(|name| name == "authorization")
    }

    /// Whether the keys distinguish this caller from all other callers. For a caller without a known identity,
    /// `vary_headers` must list a header that identifies it: a credential header, or a header set by the authorizer.
    pub fn distinguish_caller(&self, exchange: &Exchange<'_>) -> bool {
        let caller = exchange.caller();
        let stands_for_caller = |name: &String| match name.as_str() {
            "authorization" | "cookie" => exchange.request.has_header(name),
            _ => caller.subjects().any(|subject| subject.has_detail(name)),
        };
        !caller.is_indistinct() || self.vary_headers.iter().any(stands_for_caller)
    }

    pub fn keys(&self, exchange: &Exchange<'_>, body: Option<&RequestBody>) -> Keys {
        let mut parts = KeyParts::with_room();
        // The settings are part of the key, so that entries cached under other settings are not served after a
        // change.
        parts.add([u8::from(self.cache_control), u8::from(self.ignore_uri_case)]);
        self.vary_query_params.iter().for_each(|name| parts.add(name));
        parts.end_list();
        add_caller(&mut parts, exchange);
        self.add_address(&mut parts, exchange);
        self.add_edits(&mut parts, exchange);
        self.add_queries(&mut parts, exchange);
        if self.has_headers() || body.is_some() {
            self.add_headers_and_body(&mut parts, exchange, body);
        }
        let mut shared = CacheKey::default();
        shared.copy_from_slice(digest(&SHA256, &parts.into_bytes()).as_ref());
        if let Some(host) = host_beside_listener(exchange) {
            let seed = shared.last_chunk().expect("invariant: a key has 32 bytes");
            shared = narrowed(shared, &SipHasher13::new_with_key(seed), host);
        }
        let mut credentials = credentials::of(exchange);
        let audience = if credentials.is_empty() {
            Audience::AnyCookies
        } else {
            Audience::Everybody
        };
        credentials::add_application_headers(&mut credentials, exchange);
        // Without this list, every argument is already part of the shared key.
        if !self.vary_query_params.is_empty() {
            credentials::add_application_arguments(&mut credentials, exchange);
        }
        let personal = (!credentials.is_empty()).then(|| {
            credentials.add(shared);
            narrowed(shared, &CREDENTIALS_HASHER, &credentials.into_bytes())
        });
        Keys {
            shared,
            personal,
            audience,
        }
    }

    /// Returns the requested URL in a canonical form for invalidation, independent of the caller and the route.
    /// Different encodings and orders of the query give the same result, because a write must invalidate all of them.
    pub fn url(&self, exchange: &Exchange<'_>) -> Vec<u8> {
        let mut parts = KeyParts::with_room();
        parts.add(exchange.info.host);
        self.add_path(&mut parts, exchange.request.raw_path());
        let query = sent_query(exchange).unwrap_or_default().as_bytes();
        let mut arguments: Vec<_> = query
            .split(|byte| *byte == b'&')
            .filter(|argument| !argument.is_empty() && self.counts(argument))
            .map(query::split)
            .map(|(name, value)| (query::decode(name), query::decode(value.unwrap_or_default())))
            .collect();
        arguments.sort_unstable();
        for (name, value) in &arguments {
            parts.add(name);
            parts.add(value);
        }
        parts.into_bytes()
    }

    /// Adds the route, scheme, host, method and path of the client's request.
    fn add_address(&self, parts: &mut KeyParts, exchange: &Exchange<'_>) {
        let (request, info) = (&exchange.request, &exchange.info);
        parts.add(info.route.map(|route| route.id).unwrap_or_default());
        // The scheme and the host are part of the cache key, because a service may redirect to another scheme, and a
        // route may have several hosts.
        parts.add(info.scheme.as_str());
        parts.add(info.host);
        if info.peer.is_trusted {
            for name in FORWARDED {
                request.each_header(name, &mut |value| {
                    if self.ignore_uri_case {
                        parts.add(value.to_ascii_lowercase());
                    } else {
                        parts.add(value);
                    }
                });
                parts.end_list();
            }
        }
        parts.end_list();
        parts.add(request.arrived().method());
        self.add_path(parts, request.raw_path());
    }

    /// Adds the changes that plugins and the route's filters have made to the request and to its destination.
    fn add_edits(&self, parts: &mut KeyParts, exchange: &Exchange<'_>) {
        let edits = exchange.request.edits();
        // The service is part of the key, because a route with `backends` has several services.
        parts.add(
            exchange
                .info
                .service
                .map(|service| service.id)
                .unwrap_or_default(),
        );
        // Responses that were cached before a rerouting plugin such as `canary` was added must not be served in a way
        // that skips that plugin.
        parts.add([u8::from(is_rerouted_later(exchange))]);
        parts.add(exchange.request.method());
        self.add_path(parts, edits.path.as_deref().unwrap_or_default());
        parts.add(edits.host.as_ref().map(HeaderValue::as_bytes).unwrap_or_default());
        // A `Host` header that was set before routing is part of the cache key, because with `preserve_host` the
        // service receives it.
        if edits.headers.touches("host") {
            parts.add(exchange.request.first_header("host").unwrap_or_default());
        }
        parts.end_list();
        if let Some(upstream) = &edits.upstream {
            add_upstream(parts, upstream);
        }
        parts.end_list();
    }

    fn add_path(&self, parts: &mut KeyParts, path: &str) {
        if self.ignore_uri_case {
            parts.add(path.to_lowercase());
        } else {
            parts.add(path);
        }
    }

    /// Adds the query that the service gets, and also the client's query if a plugin has changed it.
    fn add_queries(&self, parts: &mut KeyParts, exchange: &Exchange<'_>) {
        let sent = sent_query(exchange);
        let Some(edited) = exchange.request.edits().query.as_deref() else {
            return self.add_query(parts, sent, &|_| true);
        };
        self.add_query(parts, Some(edited).filter(|query| !query.is_empty()), &|_| true);
        // Credential arguments that a plugin has removed are left out here, because they are part of the credentials'
        // key.
        self.add_query(parts, sent, &|argument| !is_secret_argument(exchange, argument));
        parts.end_list();
    }

    /// Adds the query arguments without decoding them, because many services treat `1,2` and `1%2C2`, or `a` and `a=`,
    /// differently.
    fn add_query(&self, parts: &mut KeyParts, query: Option<&str>, is_kept: &dyn Fn(&[u8]) -> bool) {
        if let Some(query) = query {
            let arguments = query.as_bytes().split(|byte| *byte == b'&');
            let arguments = arguments.filter(|argument| self.counts(argument) && is_kept(argument));
            if self.cache_control {
                arguments.for_each(|argument| parts.add(argument));
            } else {
                // Kong: the order of arguments does not affect the key. The sort is stable, because services may use
                // the first or the last value of a repeated name.
                let mut sorted: Vec<_> = arguments.collect();
                sorted.sort_by_key(|argument| query::decode(query::split(argument).0));
                sorted.into_iter().for_each(|argument| parts.add(argument));
            }
        }
        parts.end_list();
    }

    /// Whether this argument is part of the key, because a service may read it as one of `vary_query_params`. Some
    /// services ignore the case of names, treat `q[]` as `q`, or also split arguments at semicolons.
    fn counts(&self, argument: &[u8]) -> bool {
        let is_listed = |argument: &[u8]| {
            let name = query::decode(query::split(argument).0);
            let base = name.split(|byte| *byte == b'[').next().unwrap_or_default();
            let mut listed = self.vary_query_params.iter().map(String::as_bytes);
            listed.any(|configured| is_same_field(configured, &name) || is_same_field(configured, base))
        };
        self.vary_query_params.is_empty()
            || is_listed(argument)
            || argument.split(|byte| *byte == b';').skip(1).any(is_listed)
    }

    fn add_headers_and_body(
        &self,
        parts: &mut KeyParts,
        exchange: &Exchange<'_>,
        body: Option<&RequestBody>,
    ) {
        let (request, forwarded) = (&exchange.request, Forwarded::of(exchange));
        for name in &self.vary_headers {
            parts.add(name);
            parts.add(forwarded.header(&request.edited(), name));
            // If a plugin has removed or renamed the header, the value that the client sent is used.
            if !request.has_header(name) {
                request.arrived().each_of(name, &mut |value| parts.add(value));
            }
            parts.end_list();
        }
        parts.end_list();
        if let Some(body) = body {
            parts.add(body.digest);
            parts.add(forwarded.header(&request.edited(), "content-type"));
            parts.add(forwarded.header(&request.edited(), "content-encoding"));
        }
    }
}

pub(super) fn is_rerouted_later(exchange: &Exchange<'_>) -> bool {
    exchange.shared.has(keys::REROUTED_LATER)
}

/// Returns the client's query without the question mark, or `None` if the target had no question mark.
fn sent_query<'a>(exchange: &Exchange<'a>) -> Option<&'a str> {
    let (_, query) = exchange.request.arrived().target().split_once('?')?;
    Some(query)
}

/// Returns the client's `Host` header verbatim, or `None` if it is just the routed host with the listener's port. That
/// exception gives a URL the same key on nodes that listen on different ports. The port is stored in the cached
/// response instead.
fn host_beside_listener<'a>(exchange: &Exchange<'a>) -> Option<&'a [u8]> {
    let (host, info) = (exchange.request.arrived().first("host"), &exchange.info);
    let host = host.unwrap_or_default();
    let mut digits = itoa::Buffer::new();
    let port = host
        .strip_prefix(info.host.as_bytes())
        .and_then(|rest| rest.strip_prefix(b":"));
    (port != Some(digits.format(info.published_port).as_bytes())).then_some(host)
}

/// Derives another key of the same resource, by replacing the second half of `key` with the hash of `text`.
fn narrowed(mut key: CacheKey, hasher: &SipHasher13, text: &[u8]) -> CacheKey {
    key[RESOURCE_BYTES..].copy_from_slice(&hasher.hash(text).as_bytes());
    key
}

fn add_caller(parts: &mut KeyParts, exchange: &Exchange<'_>) {
    exchange.caller().each_distinction(|kind, value| {
        parts.add(kind);
        parts.add(value);
    });
    parts.end_list();
    let request = &exchange.request;
    for name in USER {
        if request.edits().headers.touches(name) {
            request.each_header(name, &mut |value| parts.add(value));
        }
        parts.end_list();
    }
}

fn add_upstream(parts: &mut KeyParts, upstream: &UpstreamEdits) {
    match &upstream.destination {
        Some(Destination::Host(host, port)) => {
            parts.add(host);
            parts.add(port.to_be_bytes());
        }
        Some(Destination::Upstream(name)) => parts.add(name),
        None => {}
    }
    parts.end_list();
    // Buffering is part of the key, because the `response` phase runs only for buffered responses and its changes are
    // cached.
    let tls = upstream.tls.map_or(2, u8::from);
    parts.add([tls, u8::from(upstream.buffer_response)]);
    let chain = upstream.client_certificate.iter().flat_map(|key| &key.cert);
    chain.for_each(|certificate| parts.add(certificate));
    parts.end_list();
    let forwarded = upstream.forwarded.iter();
    for (name, value) in forwarded.filter(|(name, _)| name != FORWARDED_FOR) {
        parts.add(name);
        parts.add(value);
    }
}
