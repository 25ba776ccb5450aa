//! `rate-limiting-advanced`: limits the number of requests in windows of any length, sliding or fixed.

mod handler;
mod throttling;

use serde_json::Value;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Node, Plugin, Setup};
use troop_plugins_shared::{
    config::refuse_foreign,
    limits::{admission::CounterSets, cluster_counters::ClusterCounters, window_fields},
    redis_client::RedisClients,
};
use troop_schema::{
    Bound, Category, Descriptor, Effect, Field, FieldError, Meaning, PluginSchema, Property, Shape,
    TrafficEffect,
};
use troop_telemetry::Exposition;
use uuid::Uuid;

const ABOUT_HIDE_CLIENT_HEADERS: &str = "\
    Whether the rate limit headers are omitted from responses. `X-RateLimit-Limit-WINDOW` and \
    `X-RateLimit-Remaining-WINDOW` describe each window. `WINDOW` is `Second`, `Minute`, `Hour`, `Day`, \
    `Month` (30 days), `Year` (365 days), or else the length in seconds. `RateLimit-Limit`, \
    `RateLimit-Remaining` and `RateLimit-Reset` describe the window with the fewest requests left. \
    `RateLimit-Reset` is the number of seconds until that window ends or, if the request is refused, until \
    a request would be admitted. A refused request always gets `Retry-After`.";

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Traffic, Effect::Limits)
    .on_traffic(TrafficEffect::AddsToResponses)
    .extra_kib(1)
    .summary("Limits requests in sliding windows.")
    .replaceable()
    .properties(&[Property::KeepsStateByCaller])
    .fields(&[("namespace", Meaning::Counters)])
    .essential("limit window_size window_type identifier strategy")
    .lint(window_fields::lint);

/// The `rate-limiting-advanced` plugin. It holds the counters of all its instances, so that they survive configuration
/// changes.
#[derive(Default)]
pub struct RateLimitingAdvanced {
    counter_sets: CounterSets,
}

impl RateLimitingAdvanced {
    /// Creates the plugin. The `cluster` strategy will use `cluster_counters`, and the `redis` strategy will use
    /// `redis_clients`.
    pub fn with(cluster_counters: &Arc<ClusterCounters>, redis_clients: &RedisClients) -> Self {
        RateLimitingAdvanced {
            counter_sets: CounterSets::with(cluster_counters, redis_clients),
        }
    }

    fn limiter(&self, setup: &Setup<'_>, group: Option<Uuid>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let limiter = handler::Limiter::configure(setup, &setup.read(self)?, &self.counter_sets, group)?;
        Ok(Arc::new(limiter))
    }
}

impl Plugin for RateLimitingAdvanced {
    fn name(&self) -> &'static str {
        handler::PLUGIN
    }

    fn priority(&self) -> i32 {
        910
    }

    /// The schema has the same fields as Kong Enterprise's plugin.
    fn schema(&self) -> PluginSchema {
        let lists = window_fields::lists(
            "Maximum numbers of requests, one for each entry of `window_size`, in the same order.",
        );
        let shape = Shape::new(lists.into_iter().chain(fields()).collect());
        window_fields::schema(handler::PLUGIN, shape, ABOUT_HIDE_CLIENT_HEADERS)
            .config_rule(fits_together)
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::Bounds(Bound::Rates), "limit")
            .on_traffic(TrafficEffect::Bounds(Bound::Windows), "window_size")
            .on_traffic(
                TrafficEffect::Bounds(Bound::CountedBy),
                "identifier compound_identifier",
            )
            .on_traffic(TrafficEffect::Bounds(Bound::CountedHeader), "header_name")
            .on_traffic(TrafficEffect::Bounds(Bound::CountedPrefix), "ipv6_prefix")
            .on_traffic(TrafficEffect::Bounds(Bound::CountedIn), "strategy")
            .on_traffic(TrafficEffect::Bounds(Bound::CountedWith), "namespace")
            .on_traffic(TrafficEffect::HidesInResponses, "hide_client_headers")
            .on_traffic(
                TrafficEffect::None,
                "error_code error_message retry_after_jitter_max enforce_consumer_groups consumer_groups",
            )
    }

    fn report(&self, _node: &Node, out: &mut Exposition) {
        self.counter_sets.report(self.name(), out);
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        refuse_foreign(setup.config, self)?;
        self.limiter(setup, None)
    }

    fn configure_for_group(&self, setup: &Setup<'_>, group: Uuid) -> Result<Arc<dyn Handler>, Misconfigured> {
        self.limiter(setup, Some(group))
    }
}

fn fields() -> [(&'static str, Field); 7] {
    [
        (
            "compound_identifier",
            Field::array(Field::string().one_of(window_fields::IDENTIFIERS)).describe(
                "Requests are counted separately for each combination of these properties. This field \
                 overrides `identifier`.",
            ),
        ),
        (
            "counter_key",
            Field::string()
                .one_of(["consumer.id", "consumer.username", "consumer.custom_id"])
                .troop_specific()
                .describe(
                    "Consumer field that identifies each consumer's rate-limit counter. If null, the \
                     consumer's id is used.",
                ),
        ),
        (
            "disable_penalty",
            Field::boolean().default(false).describe(
                "If true, rejected requests do not count toward the limit. This affects only sliding \
                 windows, because fixed windows never count rejected requests.",
            ),
        ),
        ("throttling", throttling::field()),
        (
            "error_message",
            Field::string()
                .default(handler::MESSAGE)
                .describe("Message of the response when a limit is exceeded."),
        ),
        (
            "enforce_consumer_groups",
            Field::boolean().default(false).describe(
                "Has no effect. A plugin instance that is scoped to a consumer group always applies to the \
                 group's members.",
            ),
        ),
        (
            "consumer_groups",
            Field::array(Field::string()).describe(
                "Has no effect. To set a rate limit for a consumer group, scope a plugin instance to that \
                 group.",
            ),
        ),
    ]
}

fn fits_together(config: &Value) -> Result<(), FieldError> {
    window_fields::check_lists(config)?;
    let parts = config["compound_identifier"].as_array();
    for (part, field) in [("header", "header_name"), ("path", "path")] {
        if parts.is_some_and(|parts| parts.iter().any(|listed| listed == part)) && config[field].is_null() {
            return Err(format!("'{field}' is required when compound_identifier has '{part}'").into());
        }
    }
    Ok(())
}
