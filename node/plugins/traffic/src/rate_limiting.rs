//! `rate-limiting`: limits the number of requests per period, and the number of requests in flight.

mod concurrency;
mod handler;
mod in_flight;

use serde_json::Value;
use std::sync::{Arc, OnceLock};
use troop_plugin_api::{Handler, Misconfigured, Node, Plugin, Setup};
use troop_plugins_shared::{
    limits::{self, admission::CounterSets, cluster_counters::ClusterCounters},
    redis_client::RedisClients,
    redis_fields,
};
use troop_schema::{
    Bound, Category, Check, Descriptor, Effect, Field, FieldError, InstanceLint, Match, PluginSchema,
    Property, TrafficEffect, typedef,
};
use troop_telemetry::{Exposition, Kind};
use uuid::Uuid;

const ABOUT_HIDE_CLIENT_HEADERS: &str = "\
    Whether the rate limit headers are omitted from responses. `X-RateLimit-Limit-PERIOD` and \
    `X-RateLimit-Remaining-PERIOD` describe each period, such as `Minute`. `RateLimit-Limit`, \
    `RateLimit-Remaining` and `RateLimit-Reset` describe the period with the fewest requests left; \
    `RateLimit-Reset` is the number of seconds until that period ends. A refused request also gets \
    `Retry-After`, unless this field is true.";

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Traffic, Effect::Limits)
    .on_traffic(TrafficEffect::AddsToResponses)
    .summary("Limits requests per second, minute or hour, or in flight.")
    .properties(&[Property::KeepsStateByCaller])
    .essential("second minute hour day limit_by policy")
    .lint(|instance| {
        let config = &instance["config"];
        InstanceLint::of_limit(
            instance,
            config["limit_by"] == "path",
            limits::is_local_quota(config, config),
        )
    });

/// The `rate-limiting` plugin. It holds the counters of all its instances, so that they survive configuration changes.
#[derive(Default)]
pub struct RateLimiting {
    counter_sets: CounterSets,
    /// The table is allocated when the first instance needs it.
    in_flight: OnceLock<Arc<in_flight::InFlight>>,
}

impl RateLimiting {
    /// Creates the plugin. The `cluster` policy will use `cluster_counters`, and the `redis` policy will use
    /// `redis_clients`.
    pub fn with(cluster_counters: &Arc<ClusterCounters>, redis_clients: &RedisClients) -> Self {
        RateLimiting {
            counter_sets: CounterSets::with(cluster_counters, redis_clients),
            in_flight: OnceLock::new(),
        }
    }

    fn handler(&self, setup: &Setup<'_>, group: Option<Uuid>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let limiter = handler::Limiter::configure(setup, self, group, &self.counter_sets)?;
        let Some(limit) = setup
            .config
            .get("max_concurrent_requests")
            .and_then(Value::as_u64)
        else {
            return Ok(Arc::new(limiter));
        };
        let table = Arc::clone(self.in_flight.get_or_init(Arc::default));
        Ok(Arc::new(concurrency::ConcurrencyLimiter::new(
            limiter,
            limit,
            setup.scope,
            table,
        )))
    }
}

impl Plugin for RateLimiting {
    fn name(&self) -> &'static str {
        handler::PLUGIN
    }

    fn priority(&self) -> i32 {
        910
    }

    fn schema(&self) -> PluginSchema {
        schema()
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::Bounds(Bound::CountedBy), "limit_by")
            .on_traffic(TrafficEffect::Bounds(Bound::CountedHeader), "header_name")
            .on_traffic(TrafficEffect::Bounds(Bound::CountedPrefix), "ipv6_prefix")
            .on_traffic(TrafficEffect::Bounds(Bound::CountedIn), "policy")
            .on_traffic(TrafficEffect::HidesInResponses, "hide_client_headers")
            .on_traffic(TrafficEffect::None, "error_code error_message")
    }

    /// Kong: the memory of the counters is reported as that of a shared dictionary. troop's tables likewise have a
    /// fixed size.
    fn report(&self, node: &Node, out: &mut Exposition) {
        let labels = [
            ("node_id", node.id.as_str()),
            ("shared_dict", "kong_rate_limiting_counters"),
            ("kong_subsystem", "http"),
        ];
        let mut tables = self.counter_sets.report(handler::PLUGIN, out);
        tables.extend(self.counter_sets.cluster_counters().report(out));
        let used: u64 = tables.iter().sum();
        let total = tables.len().max(1) as u64 * limits::counters::total_bytes();
        for (name, help, bytes) in [
            (
                "kong_memory_lua_shared_dict_bytes",
                "Memory used by rate limit counters",
                used,
            ),
            (
                "kong_memory_lua_shared_dict_total_bytes",
                "Memory reserved for rate limit counters",
                total,
            ),
        ] {
            out.family(name, Kind::Gauge, help);
            out.sample(&labels, bytes);
        }
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        self.handler(setup, None)
    }

    fn configure_for_group(&self, setup: &Setup<'_>, group: Uuid) -> Result<Arc<dyn Handler>, Misconfigured> {
        self.handler(setup, Some(group))
    }
}

const LIMITS: [&str; 7] = [
    "config.second",
    "config.minute",
    "config.hour",
    "config.day",
    "config.month",
    "config.year",
    "config.max_concurrent_requests",
];

/// The schema has the same fields and validation rules as Kong's plugin.
fn schema() -> PluginSchema {
    let mut fields = limits::fields();
    fields.extend([
        (
            "limit_by",
            Field::string()
                .default("consumer")
                .one_of(["consumer", "credential", "ip", "service", "header", "path"])
                .or_unlisted([handler::BY_GROUP])
                .describe(limits::ABOUT_LIMIT_BY),
        ),
        (
            "header_name",
            typedef::header_name().describe(
                "If `limit_by` is `header`, each value of this request header has its own counter.",
            ),
        ),
        (
            "path",
            typedef::path().describe(
                "The request path to limit if `limit_by` is set to `path`. All requests for it share one \
                 counter. Requests for other paths are counted per client IP address.",
            ),
        ),
        (
            "policy",
            Field::string()
                .default("cluster")
                .len_min(0)
                .one_of(["local", "cluster", "redis"])
                .describe(limits::ABOUT_POLICY)
                .protects_when("cluster")
                .protects_when("redis"),
        ),
        ("fault_tolerant", limits::fault_tolerant()),
        ("redis", redis_fields::field()),
        (
            "hide_client_headers",
            limits::hide_client_headers(ABOUT_HIDE_CLIENT_HEADERS),
        ),
        (
            "error_code",
            Field::number()
                .default(429)
                .gt(0)
                .describe("Status of the response when a limit is exceeded."),
        ),
        (
            "error_message",
            Field::string()
                .default("API rate limit exceeded")
                .describe("Message of the response when a limit is exceeded."),
        ),
        (
            "sync_rate",
            Field::number().required().default(-1).describe(
                "Interval at which a node synchronizes its counters with Redis, in seconds. With -1, every \
                 request queries Redis.",
            ),
        ),
    ]);
    fields.extend([
        limits::Clients::field(),
        ("max_concurrent_requests", max_concurrent_requests()),
    ]);
    let with = |by: &'static str, field| {
        Check::conditional("config.limit_by", Match::eq(by), field, Match::required())
    };
    let schema = PluginSchema::new("rate-limiting", fields)
        .config_rule(fits_together)
        .check(Check::AtLeastOneOf(LIMITS.to_vec()));
    redis_fields::with_redis(schema)
        .check(with("header", "config.header_name"))
        .check(with("path", "config.path"))
        .check(with(handler::BY_GROUP, "consumer_group"))
}

fn max_concurrent_requests() -> Field {
    let limit = Field::integer().between(1, in_flight::COUNT_MAX).unlisted();
    limit.on_traffic(TrafficEffect::Bounds(Bound::Concurrency)).describe(
        "Maximum number of requests that each caller, as `limit_by` defines it, may have in flight on one node. A request \
         counts until its response, event stream or WebSocket ends. `policy` does not apply to this limit.",
    )
}

fn fits_together(config: &Value) -> Result<(), FieldError> {
    limits::check_ascending(config, "The")?;
    let rate = config.get("sync_rate").and_then(Value::as_f64).unwrap_or(-1.0);
    let redis = config.get("policy").and_then(Value::as_str) == Some("redis");
    if rate != -1.0 && !redis {
        return Err("sync_rate can only be used with the redis policy".into());
    }
    if rate != -1.0 && rate < 0.02 {
        return Err("sync_rate must be greater than 0.02, or -1 to disable".into());
    }
    Ok(())
}
