//! `ai-rate-limiting-advanced`: limits the tokens or the cost of model calls per time window.

mod handler;
mod rules;

use crate::{call_limits::Measure, conditions, schema::newer_providers};
use serde_json::Value;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Node, Plugin, Setup};
use troop_plugins_shared::{
    config::refuse_foreign,
    limits::{admission::CounterSets, cluster_counters::ClusterCounters, window_fields},
    redis_client::RedisClients,
};
use troop_schema::{
    Category, Descriptor, Effect, Field, FieldError, InstanceLint, Meaning, PluginSchema, Property, Shape,
    values_at,
};
use troop_telemetry::Exposition;
use uuid::Uuid;

const ABOUT_HIDE_CLIENT_HEADERS: &str = "\
    Whether the rate limit headers are omitted from responses. `X-AI-RateLimit-Limit-WINDOW-NAME` and \
    `X-AI-RateLimit-Remaining-WINDOW-NAME` describe each window. `WINDOW` is a name such as `minute` or \
    `hour`, or else the length in seconds. `NAME` is the provider in `llm_providers`, or `policy-1` for the \
    first entry of `policies`, and so on. A refused request also gets the seconds to wait in \
    `X-AI-RateLimit-Reset` and `X-AI-RateLimit-Retry-After`, and in the same headers with `-WINDOW-NAME` \
    for each window that is used up. It always gets `Retry-After`.";

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Models, Effect::Limits)
    .extra_kib(1)
    .summary("Limits tokens or costs per minute or hour.")
    .replaceable()
    .properties(&[Property::KeepsStateByCaller, Property::FailsClosed])
    .fields(&[("namespace", Meaning::Counters)])
    .lint(lint);

/// The plugin, which owns the counters of all its instances so that they survive configuration changes.
#[derive(Default)]
pub struct AiRateLimitingAdvanced {
    counter_sets: CounterSets,
}

impl AiRateLimitingAdvanced {
    /// Creates the plugin with the counters for the `cluster` strategy and the clients for the `redis` strategy.
    pub fn with(cluster_counters: &Arc<ClusterCounters>, redis_clients: &RedisClients) -> Self {
        AiRateLimitingAdvanced {
            counter_sets: CounterSets::with(cluster_counters, redis_clients),
        }
    }

    fn limiter(&self, setup: &Setup<'_>, group: Option<Uuid>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let limiter = handler::TokenLimiter::configure(setup, &setup.read(self)?, &self.counter_sets, group)?;
        Ok(Arc::new(limiter))
    }
}

impl Plugin for AiRateLimitingAdvanced {
    fn name(&self) -> &'static str {
        handler::PLUGIN
    }

    fn priority(&self) -> i32 {
        905
    }

    /// The schema has the same fields and defaults as Kong Enterprise's plugin.
    fn schema(&self) -> PluginSchema {
        let fields = vec![
            ("llm_providers", providers()),
            ("policies", policies()),
            ("tokens_count_strategy", Measure::field()),
            (
                "error_message",
                Field::string().default(handler::MESSAGE).describe(
                    "Error message for requests over the limit. It is followed by the names of the \
                     providers or policies whose limits were exceeded.",
                ),
            ),
            (
                "error_hide_providers",
                Field::boolean().default(false).describe(
                    "Whether the names of providers and policies are omitted from the error message.",
                ),
            ),
        ];
        // These Kong fields are not needed: the proxy plugin determines the format, costs are always exact, and the
        // penalty applies only to the unsupported `requestPrompt`.
        let shape = Shape::new(fields)
            .leaving_out("llm_format", None)
            .leaving_out("decrease_by_fractions_in_redis", None)
            .leaving_out("disable_penalty", None)
            .leaving_out("request_prompt_count_function", Some(Value::Null))
            .leaving_out("custom_cost_count_function", Some(Value::Null));
        window_fields::schema(handler::PLUGIN, shape, ABOUT_HIDE_CLIENT_HEADERS)
            .config_rule(has_limits)
            .described(DESCRIPTOR)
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

fn providers() -> Field {
    let name = Field::string()
        .required()
        .one_of(newer_providers())
        .err("expected the provider of a model; 'requestPrompt' and 'customCost' are not supported, use tokens_count_strategy")
        .describe("Provider that the limits apply to.");
    let lists = window_fields::lists("Maximum number of tokens, or maximum cost, in each window.");
    let provider = Field::record([("name", name)].into_iter().chain(lists).collect());
    Field::array(provider.custom(window_fields::check_lists))
        .describe("Limits per provider. Usage is counted separately for each value of `identifier`.")
}

fn policies() -> Field {
    let limit = Field::record(vec![
        (
            "limit",
            window_fields::limit()
                .required()
                .describe("Maximum number of tokens, or maximum cost."),
        ),
        (
            "window_size",
            window_fields::window_size()
                .required()
                .describe("Length of the window, in seconds."),
        ),
        ("tokens_count_strategy", Measure::field()),
    ]);
    let policy = Shape::new(vec![
        (
            "match",
            conditions::field(true).describe(
                "The policy applies to requests that meet all of these conditions. These requests share one \
                 counter, unless a condition sets `partition_by`. A policy without conditions is the \
                 fallback for requests that match no other policy. The fallback has one counter per client, \
                 as defined by `identifier`.",
            ),
        ),
        (
            "limits",
            Field::array(limit)
                .required()
                .len_min(1)
                .describe("Limits for the requests that match the policy."),
        ),
        ("window_type", window_fields::window_type()),
    ]);
    Field::array(Field::record_of(policy.leaving_out("id", Some(Value::Null)))).describe(
        "Each policy selects requests, for example by consumer or model, and sets limits for them. This \
         field is an alternative to `llm_providers`.",
    )
}

fn has_limits(config: &Value) -> Result<(), FieldError> {
    let count = |list: &Value| list.as_array().map_or(0, Vec::len);
    if (count(&config["llm_providers"]) == 0) == (count(&config["policies"]) == 0) {
        return Err("exactly one of these fields must be non-empty: 'llm_providers', 'policies'".into());
    }
    let mut policies = config["policies"].as_array().into_iter().flatten();
    if policies.any(|policy| count(&policy["limits"]) > window_fields::WINDOWS_MAX) {
        return Err(format!("a policy may have at most {} limits", window_fields::WINDOWS_MAX).into());
    }
    Ok(())
}

fn lint(instance: &Value) -> InstanceLint {
    let at = |path: &str| values_at(&instance["config"], path).into_iter();
    let is_cost = |limit: &Value| limit["tokens_count_strategy"] == "cost";
    let limited_providers = if at("policies").next().is_none() && is_cost(&instance["config"]) {
        at("llm_providers.name")
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect()
    } else {
        let limits_all = at("policies.match").next().is_none() && at("policies.limits").any(is_cost);
        Vec::from_iter(limits_all.then(String::new))
    };
    InstanceLint {
        limited_providers,
        ..window_fields::lint(instance)
    }
}
