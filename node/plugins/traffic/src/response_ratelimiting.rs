//! `response-ratelimiting`: limits usage by costs that the upstream reports in a response header.

mod handler;

use serde_json::Value;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Node, Plugin, Setup};
use troop_plugins_shared::{
    config::flag,
    limits::{self, admission::CounterSets, cluster_counters::ClusterCounters},
    redis_client::RedisClients,
    redis_fields,
};
use troop_schema::{
    Category, Check, Descriptor, Effect, Field, FieldError, InstanceLint, PluginSchema, Property, Shape,
    typedef,
};
use troop_telemetry::Exposition;

const ABOUT_HIDE_CLIENT_HEADERS: &str = "\
    Whether the rate limit headers are omitted from responses. `X-RateLimit-Limit-NAME-PERIOD` and \
    `X-RateLimit-Remaining-NAME-PERIOD` describe each period of the limit `NAME`. \
    `X-RateLimit-Remaining-NAME` describes the period with the least left, and the service always gets it \
    as a request header.";

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Traffic, Effect::Limits)
    .summary("Limits by a cost that the service reports in a header.")
    .properties(&[Property::KeepsStateByCaller])
    .lint(|instance| {
        let config = &instance["config"];
        let mut named = config["limits"]
            .as_object()
            .into_iter()
            .flat_map(|named| named.values());
        InstanceLint::of_limit(
            instance,
            false,
            named.any(|periods| limits::is_local_quota(config, periods)),
        )
    });

/// The `response-ratelimiting` plugin. It holds the counters of all its instances, so that they survive configuration
/// changes.
#[derive(Default)]
pub struct ResponseRateLimiting {
    counter_sets: CounterSets,
}

impl ResponseRateLimiting {
    /// Creates the plugin. The `cluster` policy will use `cluster_counters`, and the `redis` policy will use
    /// `redis_clients`.
    pub fn with(cluster_counters: &Arc<ClusterCounters>, redis_clients: &RedisClients) -> Self {
        ResponseRateLimiting {
            counter_sets: CounterSets::with(cluster_counters, redis_clients),
        }
    }
}

impl Plugin for ResponseRateLimiting {
    fn name(&self) -> &'static str {
        handler::PLUGIN
    }

    fn priority(&self) -> i32 {
        900
    }

    fn schema(&self) -> PluginSchema {
        schema().described(DESCRIPTOR)
    }

    fn report(&self, _node: &Node, out: &mut Exposition) {
        self.counter_sets.report(self.name(), out);
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let limiter = handler::Limiter::configure(setup, &setup.read(self)?, &self.counter_sets)?;
        Ok(Arc::new(limiter))
    }
}

const PERIODS: [&str; 6] = ["second", "minute", "hour", "day", "month", "year"];

/// The schema has the same fields and validation rules as Kong's plugin.
fn schema() -> PluginSchema {
    let schema =
        PluginSchema::new(
            "response-ratelimiting",
            vec![
            (
                "header_name",
                typedef::header_name().default("x-kong-limit").describe(
                    "Response header in which the service reports the cost of a request, such as `sms=1`.",
                ),
            ),
            (
                "limit_by",
                Field::string()
                    .default("consumer")
                    .one_of(["consumer", "credential", "ip"])
                    .describe(limits::ABOUT_LIMIT_BY),
            ),
            limits::Clients::field(),
            (
                "policy",
                Field::string()
                    .default("cluster")
                    .one_of(["local", "cluster", "redis"])
                    .describe(limits::ABOUT_POLICY).protects_when("cluster").protects_when("redis"),
            ),
            ("fault_tolerant", limits::fault_tolerant()),
            ("redis", redis_fields::field()),
            (
                "block_on_first_violation",
                flag(false).describe(
                    "If true, requests are rejected before they reach the service once any limit is \
                     exhausted. If false, they are still forwarded. The client then gets a 429 only if the \
                     service's response charges an exhausted limit in the header that `header_name` \
                     specifies.",
                ).protects_when(true),
            ),
            (
                "hide_client_headers",
                limits::hide_client_headers(ABOUT_HIDE_CLIENT_HEADERS),
            ),
            (
                "limits",
                Field::map(Field::string(), limit())
                    .required()
                    .len_min(1)
                    .describe(
                        "Limits by name, such as `sms`. To charge a request to a limit, the service puts a \
                         value such as `sms=1` in the response header that `header_name` specifies.",
                    ),
            ),
        ],
        );
    redis_fields::with_redis(schema)
}

fn limit() -> Field {
    let shape = Shape::new(limits::fields()).check(Check::AtLeastOneOf(PERIODS.to_vec()));
    Field::record_of(shape).custom(is_ascending)
}

fn is_ascending(limit: &Value) -> Result<(), FieldError> {
    Ok(limits::check_ascending(limit, "the")?)
}
