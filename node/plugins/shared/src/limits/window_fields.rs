//! The schema fields that Kong Enterprise's window-based rate limiting plugins share, and their parsing.

use super::window::Rate;
use crate::redis_fields;
use serde::Deserialize;
use serde_json::Value;
use troop_schema::{
    Check, Field, FieldError, Hazard, InstanceLint, Match, PluginSchema, Shape, typedef, values_at,
};

/// The maximum number of windows per limit list. Each window costs every request one counter and two response headers.
pub const WINDOWS_MAX: usize = 32;

/// The longest window, ten years. The end time of a window has to fit into 32 bits.
const SIZE_MAX_S: u32 = 315_360_000;

/// The maximum for `retry_after_jitter_max`. It makes no sense to ask a client to wait more than a day longer.
const JITTER_MAX_S: u32 = 86_400;

pub const IDENTIFIERS: [&str; 8] = [
    "ip",
    "credential",
    "consumer",
    "service",
    "header",
    "path",
    "consumer-group",
    "route",
];

pub fn limit() -> Field {
    Field::number().between(0, 1e15)
}

pub fn window_size() -> Field {
    Field::integer().between(1, SIZE_MAX_S)
}

/// Returns the list fields `limit` and `window_size`. Each also accepts a single number.
pub fn lists(about_limit: &'static str) -> [(&'static str, Field); 2] {
    let list = |elements| Field::array(elements).required().len_min(1).or_single();
    [
        (
            "limit",
            list(limit())
                .hazard(Hazard::RateLimits {
                    windows: "window_size",
                })
                .describe(about_limit),
        ),
        (
            "window_size",
            list(window_size()).describe(
                "Length of each window in seconds. Each entry corresponds to the entry at the same position \
                 in `limit`.",
            ),
        ),
    ]
}

/// Checks that `limit` and `window_size` have the same length, and are not too long. Kong: the message for unequal
/// lengths is the same as Kong's.
pub fn check_lists(record: &Value) -> Result<(), FieldError> {
    let [limits, sizes] = ["limit", "window_size"].map(|name| record[name].as_array().map_or(0, Vec::len));
    if limits != sizes {
        return Err("You must provide the same number of windows and limits".into());
    }
    if limits > WINDOWS_MAX {
        return Err(format!("at most {WINDOWS_MAX} windows are allowed").into());
    }
    Ok(())
}

/// Builds rates by pairing each limit with the window size at the same position.
pub fn rates(limits: &[f64], sizes_s: &[f64], slides: bool) -> Vec<Rate> {
    let rate = |(limit, size_s): (&f64, &f64)| Rate {
        limit: *limit,
        size_s: (*size_s as u64).max(1),
        slides,
    };
    limits.iter().zip(sizes_s).map(rate).collect()
}

pub fn window_type() -> Field {
    Field::string()
        .default("sliding")
        .one_of(["fixed", "sliding"])
        .describe(
            "With `fixed`, only the current window's count is compared with the limit. With `sliding`, a \
             share of the previous window's count is added, and this share shrinks as the current window \
             passes.",
        )
}

/// Builds a plugin schema from `shape` plus the common fields for the counter key, the counter storage and the error
/// response. `about_headers` is the description of the field `hide_client_headers`.
pub fn schema(name: &'static str, shape: Shape, about_headers: &'static str) -> PluginSchema {
    let fields = counting()
        .into_iter()
        .chain(refusing(about_headers))
        .chain([super::Clients::field()]);
    let shape = fields.fold(shape, |shape, (name, field)| shape.and_field(name, field));
    // These fields name nginx shared memory zones, so they are accepted and ignored.
    let shape = shape
        .leaving_out("dictionary_name", None)
        .leaving_out("lock_dictionary_name", None);
    let with = |by: &'static str, field| {
        Check::conditional("config.identifier", Match::eq(by), field, Match::required())
    };
    PluginSchema::with_config(name, shape)
        .check(with("header", "config.header_name"))
        .check(with("path", "config.path"))
}

/// Lints the fields that select the counter key and the place of the counters.
pub fn lint(instance: &Value) -> InstanceLint {
    let mut identifiers = values_at(instance, "config.compound_identifier");
    if identifiers.is_empty() {
        identifiers = values_at(instance, "config.identifier");
    }
    let config = &instance["config"];
    let is_local = config["strategy"] == "local" || config["sync_rate"] == -1.0;
    let places = [
        "window_size",
        "llm_providers.window_size",
        "policies.limits.window_size",
    ];
    let mut sizes_s = places
        .into_iter()
        .flat_map(|path| values_at(config, path))
        .filter_map(Value::as_f64);
    let has_local_quota = is_local && sizes_s.any(|size_s| size_s >= 86_400.0);
    InstanceLint::of_limit(
        instance,
        identifiers.iter().any(|name| *name == "path"),
        has_local_quota,
    )
}

fn counting() -> [(&'static str, Field); 8] {
    let host = typedef::host().default(redis_fields::DEFAULT_HOST);
    let redis = Shape::new(redis_fields::all_fields()).with_field(
        "host",
        host.describe("Host name or IP address of the Redis server."),
    );
    [
        (
            "identifier",
            Field::string()
                .required()
                .default("consumer")
                .one_of(IDENTIFIERS)
                .describe(super::ABOUT_LIMIT_BY),
        ),
        (
            "header_name",
            typedef::header_name().describe(
                "If `identifier` is `header`, each value of this request header has its own counter.",
            ),
        ),
        (
            "path",
            typedef::path().describe(
                "The request path to limit if `identifier` is set to `path`. All requests for it share one \
                 counter. Requests for other paths are counted per client IP address.",
            ),
        ),
        ("window_type", window_type()),
        (
            "strategy",
            Field::string()
                .required()
                .default("cluster")
                .one_of(["local", "cluster", "redis"])
                .describe(super::ABOUT_POLICY)
                .protects_when("cluster")
                .protects_when("redis"),
        ),
        (
            "sync_rate",
            Field::number().custom(check_sync_rate).describe(
                "Interval at which a node synchronizes its counters with Redis, in seconds. With 0 or null, \
                 every request queries Redis. With -1, each node counts only its own requests, regardless of \
                 `strategy`.",
            ),
        ),
        (
            "namespace",
            Field::string().describe(
                "Plugin instances with the same namespace share their counters. If null, this instance has \
                 its own counters.",
            ),
        ),
        (
            "redis",
            redis_fields::record(redis).describe("Redis connection to use if `strategy` is `redis`."),
        ),
    ]
}

fn refusing(about_headers: &'static str) -> [(&'static str, Field); 3] {
    [
        (
            "hide_client_headers",
            super::hide_client_headers(about_headers).nullable(),
        ),
        (
            "retry_after_jitter_max",
            Field::number()
                .default(0)
                .between(0, JITTER_MAX_S)
                .describe("Maximum random delay that is added to `Retry-After`, in seconds."),
        ),
        (
            "error_code",
            Field::number()
                .default(429)
                .between(400, 599)
                .describe("Status of the response when a limit is exceeded."),
        ),
    ]
}

fn check_sync_rate(rate: &Value) -> Result<(), FieldError> {
    match rate.as_f64() {
        Some(rate) if rate != -1.0 && rate != 0.0 && rate < 0.02 => Err(
            "sync_rate must be at least 0.02, 0 to ask for each request, or -1 to count on each node".into(),
        ),
        _ => Ok(()),
    }
}

/// The options for the response to a request that exceeds a limit.
#[derive(Deserialize)]
#[serde(from = "RefusalFields")]
pub struct RefusalOptions {
    pub status: u16,
    pub hides_headers: bool,
    jitter_max_s: u64,
}

#[derive(Deserialize)]
struct RefusalFields {
    error_code: Option<f64>,
    #[serde(default)]
    hide_client_headers: bool,
    retry_after_jitter_max: Option<f64>,
}

impl From<RefusalFields> for RefusalOptions {
    fn from(fields: RefusalFields) -> Self {
        RefusalOptions {
            status: fields.error_code.map_or(429, |status| status as u16),
            hides_headers: fields.hide_client_headers,
            jitter_max_s: fields.retry_after_jitter_max.unwrap_or(0.0) as u64,
        }
    }
}

impl RefusalOptions {
    pub fn retry_after_s(&self, wait_s: u64) -> u64 {
        wait_s + rand::random_range(0..=self.jitter_max_s)
    }
}
