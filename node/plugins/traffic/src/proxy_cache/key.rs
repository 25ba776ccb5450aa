//! What distinguishes requests: the client, and the request as the service gets it.
//! Requests that the service can tell apart by a part of the key never have the same one.

use super::{cache::CacheKey, request_body::RequestBody};
use aws_lc_rs::digest::{SHA256, digest};
use http::HeaderValue;
use serde::Deserialize;
use troop_plugin_api::{ClientAddr, Destination, Exchange, Head, Shared, is_same_field};
use troop_web::query;

/// What distinguishes most requests fits into this.
const KEY_TEXT_BYTES: usize = 512;

const FORWARDED_FOR: &str = "x-forwarded-for";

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

/// What of a request counts for its key.
#[derive(Deserialize)]
pub(super) struct KeyRules {
    ignore_uri_case: bool,
    /// `None` for all.
    vary_query_params: Option<Vec<String>>,
    vary_headers: Vec<String>,
}

/// Each part has its length before it, so that parts cannot be moved into each other.
#[derive(Default)]
struct Parts(Vec<u8>);

impl Parts {
    fn add(&mut self, part: impl AsRef<[u8]>) {
        let part = part.as_ref();
        self.0.extend_from_slice(&(part.len() as u64).to_be_bytes());
        self.0.extend_from_slice(part);
    }

    /// Ends a list of any length. No part is this long.
    fn end_list(&mut self) {
        self.0.extend_from_slice(&u64::MAX.to_be_bytes());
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

    pub fn key(&self, exchange: &Exchange<'_>, body: Option<&RequestBody>) -> CacheKey {
        let mut parts = Parts(Vec::with_capacity(KEY_TEXT_BYTES));
        add_client(&mut parts, exchange);
        self.add_address(&mut parts, exchange);
        self.add_edits(&mut parts, exchange);
        self.add_query(&mut parts, exchange.request.query());
        let (request, forwarded) = (exchange.request.edited(), Forwarded::of(exchange));
        for name in &self.vary_headers {
            parts.add(forwarded.header(&request, name));
        }
        if let Some(body) = body {
            parts.add(body.digest);
            parts.add(forwarded.header(&request, "content-type"));
            parts.add(forwarded.header(&request, "content-encoding"));
        }
        let mut key = CacheKey::default();
        key.copy_from_slice(digest(&SHA256, &parts.0).as_ref());
        key
    }

    /// The URL that the client asked for, whoever that is and whichever route it took.
    pub fn url(&self, exchange: &Exchange<'_>) -> Vec<u8> {
        let mut parts = Parts(Vec::with_capacity(KEY_TEXT_BYTES));
        parts.add(exchange.info.host);
        self.add_path(&mut parts, exchange.request.raw_path());
        let target = exchange.request.arrived().target();
        self.add_query(&mut parts, target.split_once('?').map_or("", |(_, query)| query));
        parts.0
    }

    /// What the client asked for.
    fn add_address(&self, parts: &mut Parts, exchange: &Exchange<'_>) {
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

    /// What plugins send instead, and where to.
    fn add_edits(&self, parts: &mut Parts, exchange: &Exchange<'_>) {
        let edits = exchange.request.edits();
        // A route with `backends` has several services.
        parts.add(exchange.info.service.map(|own| own.id).unwrap_or_default());
        // What was stored before a canary was added must not be sent without it.
        parts.add([u8::from(is_rerouted_later(exchange))]);
        parts.add(exchange.request.method());
        self.add_path(parts, edits.path.as_deref().unwrap_or_default());
        parts.add(edits.host.as_ref().map(HeaderValue::as_bytes).unwrap_or_default());
        if let Some(upstream) = &edits.upstream {
            match &upstream.destination {
                Some(Destination::Host(host, port)) => parts.add(format!("{host}:{port}")),
                Some(Destination::Upstream(name)) => parts.add(name),
                None => {}
            }
            for (name, value) in upstream
                .forwarded
                .iter()
                .filter(|(name, _)| name != FORWARDED_FOR)
            {
                parts.add(name);
                parts.add(value);
            }
        }
        parts.end_list();
    }

    fn add_path(&self, parts: &mut Parts, path: &str) {
        if self.ignore_uri_case {
            parts.add(path.to_lowercase());
        } else {
            parts.add(path);
        }
    }

    fn add_query(&self, parts: &mut Parts, text: &str) {
        // As bytes: as text, all values that are not UTF-8 would look alike.
        let mut arguments: Vec<_> = query::pairs(text.as_bytes())
            .map(|(name, value)| (query::decode(name), value.map(query::decode)))
            .filter(|(name, _)| match &self.vary_query_params {
                Some(names) => names.iter().any(|own| own.as_bytes() == &**name),
                None => true,
            })
            .collect();
        // Values of one name keep their order: services take the first or the last one.
        arguments.sort_by(|(one, _), (other, _)| one.cmp(other));
        for (name, value) in &arguments {
            parts.add(&**name);
            parts.add(value.as_deref().unwrap_or_default());
        }
        parts.end_list();
    }
}

pub(super) fn is_rerouted_later(exchange: &Exchange<'_>) -> bool {
    exchange.shared.get::<()>(Shared::REROUTED_LATER).is_some()
}

fn add_client(parts: &mut Parts, exchange: &Exchange<'_>) {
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

/// What the gateway itself tells the service about the connection, as far as it is no part of every key.
#[derive(Clone)]
pub(super) struct Forwarded {
    client: ClientAddr,
    peer: ClientAddr,
    port: u16,
    /// A plugin's value for `X-Forwarded-For`.
    addresses: Option<HeaderValue>,
}

impl Forwarded {
    pub fn of(exchange: &Exchange<'_>) -> Self {
        let upstream = exchange.request.edits().upstream.iter();
        let mut edited = upstream.flat_map(|upstream| &upstream.forwarded);
        let addresses = edited.rfind(|(name, _)| name == FORWARDED_FOR);
        Forwarded {
            client: exchange.info.client.address,
            peer: exchange.info.peer.address,
            port: exchange.info.published_port,
            addresses: addresses.map(|(_, value)| value.clone()),
        }
    }

    /// Everything that decides what the service reads as the header `name`, which is in lower case. `request` has the
    /// changes of plugins.
    pub fn header(&self, request: &dyn Head, name: &str) -> Vec<u8> {
        let is_named = |own: &[u8]| is_same_field(own, name.as_bytes());
        let (mut parts, mut is_listed) = (Parts::default(), false);
        request.each(&mut |own, value| {
            if is_named(own.as_bytes()) {
                parts.add(own);
                parts.add(value);
            } else if own == "connection" {
                is_listed |= value
                    .split(|byte| *byte == b',')
                    .map(<[u8]>::trim_ascii)
                    .any(is_named);
            }
        });
        // The service does not get the client's value then, and its response is not the one for that value.
        if is_listed {
            parts.end_list();
        }
        if is_named(b"x-real-ip") || is_named(FORWARDED_FOR.as_bytes()) {
            parts.add(format!("{} {}", self.client, self.peer));
            self.addresses.iter().for_each(|value| parts.add(value));
        } else if is_named(b"x-forwarded-port") {
            parts.add(self.port.to_be_bytes());
        }
        parts.0
    }
}
