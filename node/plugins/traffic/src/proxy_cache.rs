//! `proxy-cache`: caches responses in memory and serves later requests from the cache.

mod cache;
mod cache_control;
mod coalescing;
mod credentials;
mod endpoints;
mod forwarded;
mod handler;
mod invalidation;
mod key;
mod key_parts;
mod media_type;
mod request_body;
mod revalidation;
mod stored_head;
mod storing;
mod vary;

use bytes::Bytes;
use cache::{CacheState, PLUGIN, ResponseCache};
use serde_json::json;
use std::sync::Arc;
use troop_plugin_api::{AdminEndpoints, Handler, Misconfigured, Node, Plugin, Setup};
use troop_plugins_shared::config::flag;
use troop_schema::{
    Access, Category, Check, Descriptor, Effect, Field, Masking, PluginSchema, Property, Record, typedef,
};
use troop_telemetry::{Exposition, metric};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Traffic, Effect::Transforms)
    .extra_kib(1)
    .summary("Responses are stored and sent again.")
    .properties(&[Property::KeepsStateByCaller])
    .essential("strategy cache_ttl content_type response_code request_method");

/// The `proxy-cache` plugin. It holds this node's response cache, which all its instances share.
#[derive(Default)]
pub struct ProxyCache {
    state: Arc<CacheState>,
}

impl Plugin for ProxyCache {
    fn name(&self) -> &'static str {
        PLUGIN
    }

    fn priority(&self) -> i32 {
        100
    }

    fn schema(&self) -> PluginSchema {
        schema().described(DESCRIPTOR).neutral_to_access(
            "response_code request_method content_type cache_ttl strategy cache_control storage_ttl \
             memory response_headers",
        )
    }

    fn report(&self, _node: &Node, out: &mut Exposition) {
        if let Some(cache) = self.state.cache.get() {
            out.number(metric::PROXY_CACHE_BYTES, cache.used_bytes());
        }
    }

    fn admin_endpoints(&self) -> Option<Arc<dyn AdminEndpoints>> {
        Some(Arc::new(endpoints::CacheEndpoints {
            state: Arc::clone(&self.state),
        }))
    }

    fn receive(&self, message: Option<&Bytes>) {
        if let Some(cache) = self.state.cache.get() {
            match message.and_then(|key| cache::parse_key(key)) {
                Some(key) => cache.purge(&key),
                // An empty message purges everything. So does a missing or unknown message, because messages may have
                // been lost or may come from a newer version.
                None => cache.clear(),
            }
        }
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let cache = Arc::clone(self.state.cache.get_or_init(ResponseCache::in_budget));
        self.state
            .records
            .get_or_init(|| setup.background_tasks.records());
        let handler = handler::CacheHandler::new(setup.read(self)?, setup.read(self)?, &cache);
        cache.register(setup.id, &handler.instance);
        Ok(Arc::new(handler))
    }
}

/// Kong: the names of the nginx shared dictionaries that Kong always defines. Only these are valid in
/// `memory.dictionary_name`.
const DICTIONARIES: [&str; 9] = [
    "kong",
    "kong_cluster_events",
    "kong_core_db_cache",
    "kong_db_cache",
    "kong_healthchecks",
    "kong_locks",
    "kong_rate_limiting_counters",
    "kong_secrets",
    "prometheus_metrics",
];

fn has_dictionary(record: &Record) -> Result<(), String> {
    let memory = record.get("config").and_then(|config| config.get("memory"));
    let name = memory.and_then(|memory| memory.get("dictionary_name")?.as_str());
    match name.filter(|name| !DICTIONARIES.contains(name)) {
        None => Ok(()),
        Some(name) => Err(format!("missing shared dict '{name}'")),
    }
}

fn response_header(text: &'static str) -> Field {
    Field::boolean().default(true).describe(text)
}

/// The schema has the same fields, defaults and validation rules as Kong's plugin.
fn schema() -> PluginSchema {
    PluginSchema::new(
        PLUGIN,
        vec![
            (
                "response_code",
                Field::array(Field::integer().between(100, 900))
                    .required()
                    .len_min(1)
                    .default(json!([200, 301, 404]))
                    .describe("Status codes of the responses that are cached."),
            ),
            (
                "request_method",
                Field::array(Field::string().one_of(["HEAD", "GET", "POST", "PATCH", "PUT"]))
                    .required()
                    .default(json!(["GET", "HEAD"]))
                    .describe(
                        "Methods of the requests whose responses are cached. The request body is part \
                               of the cache key.",
                    ),
            ),
            (
                "content_type",
                Field::array(Field::string())
                    .required()
                    .default(json!(["text/plain", "application/json"]))
                    .describe(
                        "Content types of the responses that are cached. Parameters must match too, so \
                         `application/json` does not match `application/json; charset=utf-8`. `*` matches \
                         any type or subtype.",
                    ),
            ),
            (
                "cache_ttl",
                Field::integer().default(300).gt(0).describe(
                    "How long a response is served from the cache if `cache_control` is false, in seconds. \
                         A shorter lifetime in the response's headers takes precedence.",
                ),
            ),
            (
                "strategy",
                Field::string().required().one_of(["memory"]).describe(
                    "Where responses are cached. With `memory`, each node caches them in its own memory.",
                ),
            ),
            (
                "cache_control",
                flag(false).describe(
                    "If true, only responses that state a lifetime are cached, for that time, and the \
                     `Cache-Control` of requests applies. If false, `cache_ttl` is the default and the \
                     longest lifetime. `private`, `no-store` and `no-cache` in a response always apply.",
                ),
            ),
            (
                "ignore_uri_case",
                Field::boolean()
                    .default(false)
                    .access(Access::Accepts)
                    .describe("Whether the request path is case-insensitive in the cache key."),
            ),
            (
                "storage_ttl",
                Field::integer().describe(
                    "How long a response is kept in the cache, in seconds. This can be longer than the \
                     response is fresh. If `cache_control` is true, a stale response is still served to \
                     clients that accept stale responses.",
                ),
            ),
            (
                "memory",
                Field::record(vec![(
                    "dictionary_name",
                    Field::string().required().default("kong_db_cache").describe(
                        "Has no effect. In Kong, it selects an nginx shared dictionary. In troop, all \
                         instances of the plugin on a node share one cache.",
                    ),
                )])
                .describe("Settings of the `memory` strategy."),
            ),
            (
                "vary_query_params",
                Field::array(Field::string()).access(Access::Selects).describe(
                    "Query arguments that are part of the cache key. If null or empty, all \
                               arguments are included.",
                ),
            ),
            (
                "vary_headers",
                Field::array(Field::string())
                    .masked(Masking::AfterName)
                    .access(Access::Requirement)
                    .describe(
                        "Request headers that are part of the cache key, in addition to the headers in the \
                     response's `Vary`.",
                    ),
            ),
            (
                "response_headers",
                Field::record(vec![
                    (
                        "age",
                        response_header("Whether the `Age` header is added to responses from the cache."),
                    ),
                    (
                        "X-Cache-Status",
                        response_header("Whether responses have the header `X-Cache-Status`."),
                    ),
                    (
                        "X-Cache-Key",
                        response_header("Whether responses have the header `X-Cache-Key`."),
                    ),
                ])
                .describe(
                    "Turns each of the plugin's response headers on or off. A request with the header \
                     `Kong-Debug` gets them even if they are off.",
                ),
            ),
        ],
    )
    .protocols(typedef::PROTOCOLS)
    .check(Check::in_own_words(
        vec!["config.memory.dictionary_name"],
        has_dictionary,
    ))
}
