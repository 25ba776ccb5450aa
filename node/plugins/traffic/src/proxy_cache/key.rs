//! What distinguishes requests: the caller, and the request both as the client sent it and as the service gets it.
//! Requests that the service can tell apart by a part of the key never have the same one.

use super::{
    cache::{CacheKey, RESOURCE_BYTES},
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

/// Services get these as a trusted proxy sends them, and make links and redirects of them. Many proxies pass on what
/// the client sent.
const FORWARDED: [&str; 5] = [
    "x-forwarded-proto",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-path",
    "x-forwarded-prefix",
];

/// One consumer can be an application with many users. Scripts may tell them apart only in these, as Kong's `oauth2` does.
const USER: [&str; 2] = ["x-authenticated-userid", "x-authenticated-scope"];

/// Keys are shown in responses and logs. Only this process knows the key of this hash, so nobody can use a cache key to
/// test guesses of a password.
static CREDENTIALS_HASHER: LazyLock<SipHasher13> = LazyLock::new(|| {
    let random = RandomState::new();
    SipHasher13::new_with_keys(random.hash_one(0), random.hash_one(1))
});

/// What of a request counts for its key.
#[derive(Deserialize)]
pub(super) struct KeyRules {
    cache_control: bool,
    ignore_uri_case: bool,
    /// Kong: an empty list stands for all arguments, as null does.
    vary_query_params: Vec<String>,
    vary_headers: Vec<String>,
}

/// Where the responses for one request are stored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Keys {
    /// For the responses to requests without credentials, and for `public` responses.
    pub shared: CacheKey,
    /// For the other responses to requests with the same credentials. `None` if the request has no credential.
    pub personal: Option<CacheKey>,
}

impl Keys {
    /// The key of a response that is not `public`.
    pub fn own(&self) -> CacheKey {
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

    /// Whether no other caller has the same keys. `vary_headers` can say what stands for one who has no name: a
    /// credential, or a header of the authorizer.
    pub fn tell_apart(&self, exchange: &Exchange<'_>) -> bool {
        let caller = exchange.caller();
        let stands_for_caller = |name: &String| match name.as_str() {
            "authorization" | "cookie" => exchange.request.has_header(name),
            _ => caller.subjects().any(|subject| subject.has_detail(name)),
        };
        !caller.is_indistinct() || self.vary_headers.iter().any(stands_for_caller)
    }

    pub fn keys(&self, exchange: &Exchange<'_>, body: Option<&RequestBody>) -> Keys {
        let mut parts = KeyParts::with_room();
        // What was stored under other rules, such as a private response, must not outlive them.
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
        let personal = (!credentials.is_empty()).then(|| {
            credentials.add(shared);
            narrowed(shared, &CREDENTIALS_HASHER, &credentials.into_bytes())
        });
        Keys { shared, personal }
    }

    /// The URL that the client asked for, whoever that is and whichever route it took. Spellings of its query count as
    /// one, because a write is to invalidate them all.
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

    /// What the client asked for.
    fn add_address(&self, parts: &mut KeyParts, exchange: &Exchange<'_>) {
        let (request, info) = (&exchange.request, &exchange.info);
        parts.add(info.route.map(|route| route.id).unwrap_or_default());
        // A service may redirect to another scheme, and a route may have several hosts.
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

    /// What plugins and the route's filters send instead, and where to.
    fn add_edits(&self, parts: &mut KeyParts, exchange: &Exchange<'_>) {
        let edits = exchange.request.edits();
        // A route with `backends` has several services.
        parts.add(exchange.info.service.map(|own| own.id).unwrap_or_default());
        // What was stored before a canary was added must not be sent without it.
        parts.add([u8::from(is_rerouted_later(exchange))]);
        parts.add(exchange.request.method());
        self.add_path(parts, edits.path.as_deref().unwrap_or_default());
        parts.add(edits.host.as_ref().map(HeaderValue::as_bytes).unwrap_or_default());
        // With `preserve_host`, the service gets a `Host` that was set before routing.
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

    /// The query that the service gets, and the client's if that is another.
    fn add_queries(&self, parts: &mut KeyParts, exchange: &Exchange<'_>) {
        let sent = sent_query(exchange);
        let Some(edited) = exchange.request.edits().query.as_deref() else {
            return self.add_query(parts, sent, &|_| true);
        };
        self.add_query(parts, Some(edited).filter(|own| !own.is_empty()), &|_| true);
        // A credential that a plugin has hidden counts among the credentials.
        self.add_query(parts, sent, &|argument| !is_secret_argument(exchange, argument));
        parts.end_list();
    }

    /// Arguments count as they are written, because many services read `1,2` and `1%2C2`, or `a` and `a=`, differently.
    fn add_query(&self, parts: &mut KeyParts, query: Option<&str>, is_kept: &dyn Fn(&[u8]) -> bool) {
        if let Some(query) = query {
            let arguments = query.as_bytes().split(|byte| *byte == b'&');
            let arguments = arguments.filter(|argument| self.counts(argument) && is_kept(argument));
            if self.cache_control {
                arguments.for_each(|argument| parts.add(argument));
            } else {
                // Kong: the order does not count. Values of one name keep theirs: services take the first or the last.
                let mut sorted: Vec<_> = arguments.collect();
                sorted.sort_by_key(|argument| query::decode(query::split(argument).0));
                sorted.into_iter().for_each(|argument| parts.add(argument));
            }
        }
        parts.end_list();
    }

    /// Whether a service may read this argument as one of `vary_query_params`. Some ignore the case of names, take
    /// `q[]` for `q`, or also end an argument at a semicolon.
    fn counts(&self, argument: &[u8]) -> bool {
        let is_listed = |argument: &[u8]| {
            let name = query::decode(query::split(argument).0);
            let base = name.split(|byte| *byte == b'[').next().unwrap_or_default();
            let mut listed = self.vary_query_params.iter().map(String::as_bytes);
            listed.any(|own| is_same_field(own, &name) || is_same_field(own, base))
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
            // A plugin has removed or renamed it, so only the client's value can be meant.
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

/// Without the question mark. `None` if the client sent none.
fn sent_query<'a>(exchange: &Exchange<'a>) -> Option<&'a str> {
    let (_, query) = exchange.request.arrived().target().split_once('?')?;
    Some(query)
}

/// The client's `Host` with its port and its case, unless it is just the host with the port of the listener. So nodes
/// that listen on different ports show the same key for a URL. A stored response itself knows its listener's port.
fn host_beside_listener<'a>(exchange: &Exchange<'a>) -> Option<&'a [u8]> {
    let (host, info) = (exchange.request.arrived().first("host"), &exchange.info);
    let host = host.unwrap_or_default();
    let mut digits = itoa::Buffer::new();
    let port = host
        .strip_prefix(info.host.as_bytes())
        .and_then(|rest| rest.strip_prefix(b":"));
    (port != Some(digits.format(info.published_port).as_bytes())).then_some(host)
}

/// Another key of the same resource.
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
    // The changes of the phase `response` are stored, and it runs only for a response that is buffered.
    let tls = upstream.tls.map_or(2, u8::from);
    parts.add([tls, u8::from(upstream.buffer_response)]);
    let chain = upstream.client_certificate.iter().flat_map(|own| &own.cert);
    chain.for_each(|certificate| parts.add(certificate));
    parts.end_list();
    let forwarded = upstream.forwarded.iter();
    for (name, value) in forwarded.filter(|(name, _)| name != FORWARDED_FOR) {
        parts.add(name);
        parts.add(value);
    }
}
