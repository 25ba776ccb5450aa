//! Upstreams: virtual hosts that balance requests over targets.
//!
//! `algorithm` and `hash_on` are paired for old clients: setting one adjusts the other, and both are made
//! consistent before the record is stored.

use crate::{
    check::{Check, Match},
    entity::Entity,
    field::{Field, Shorthand},
    field_errors::FieldError,
    hazard::Risk,
    masking_rule::Masking,
    record::Record,
    traffic::TrafficEffect,
    typedef,
};
use serde_json::{Value, json};

const ALGORITHMS: [&str; 4] = [
    "consistent-hashing",
    "least-connections",
    "round-robin",
    "latency",
];
const STICKY: &str = "sticky-sessions";
const HASH_INPUTS: [&str; 8] = [
    "none",
    "consumer",
    "ip",
    "header",
    "cookie",
    "path",
    "query_arg",
    "uri_capture",
];

pub(crate) fn table() -> Entity {
    let table = Entity::table(
        "upstreams",
        vec![
            ("id", typedef::id()),
            ("created_at", typedef::created_at()),
            (
                "name",
                Field::string()
                    .unique()
                    .required()
                    .custom(name)
                    .describe("Name of the upstream. Services use it as their `host`."),
            ),
            ("updated_at", typedef::updated_at()),
            (
                "algorithm",
                Field::string()
                    .one_of(ALGORITHMS)
                    .or_unlisted([STICKY])
                    .default("round-robin")
                    .describe("Load balancing algorithm."),
            ),
            (
                "hash_on",
                Field::string().one_of(HASH_INPUTS).default("none").describe(
                    "What `consistent-hashing` hashes: requests with the same value go to the same target.",
                ),
            ),
            (
                "hash_fallback",
                Field::string()
                    .one_of(HASH_INPUTS)
                    .default("none")
                    .describe("What to hash if a request lacks the header or other input that `hash_on` \
                               selects."),
            ),
            (
                "hash_on_header",
                typedef::header_name().describe("Header to hash if `hash_on` is `header`."),
            ),
            (
                "hash_fallback_header",
                typedef::header_name().describe("Header to hash if `hash_fallback` is `header`."),
            ),
            (
                "hash_on_cookie",
                typedef::cookie_name().describe(
                    "Cookie to hash if `hash_on` or `hash_fallback` is `cookie`. If the request lacks \
                     the cookie, the response sets it.",
                ),
            ),
            (
                "hash_on_cookie_path",
                typedef::path()
                    .default("/")
                    .describe("`Path` attribute of the cookie that the load balancer sets."),
            ),
            (
                "hash_on_query_arg",
                Field::string().describe("Query argument to hash if `hash_on` is `query_arg`."),
            ),
            (
                "hash_fallback_query_arg",
                Field::string().describe("Query argument to hash if `hash_fallback` is `query_arg`."),
            ),
            (
                "hash_on_uri_capture",
                Field::string().describe(
                    "Capture group to hash if `hash_on` is `uri_capture`. Give the name or number of a \
                     group in the route's path regex.",
                ),
            ),
            (
                "hash_fallback_uri_capture",
                Field::string().describe(
                    "Capture group to hash if `hash_fallback` is `uri_capture`. Give the name or number of \
                     a group in the route's path regex.",
                ),
            ),
            (
                "sticky_sessions_cookie",
                typedef::cookie_name().unlisted().describe("Cookie that pins a client to a target if `algorithm` is `sticky-sessions`."),
            ),
            (
                "sticky_sessions_cookie_path",
                typedef::path().default("/").unlisted().describe("`Path` attribute of the cookie that the load balancer sets."),
            ),
            (
                "slots",
                Field::integer()
                    .between(10, 65536)
                    .default(10000)
                    .describe("Number of slots of the hash ring for `consistent-hashing`; values below 1000 are treated as 1000."),
            ),
            (
                "healthchecks",
                healthchecks().risks(&[Risk::Backend]).describe("Health checks of the targets."),
            ),
            ("ejection_time", ejection_time()),
            ("max_ejection_percent", max_ejection_percent()),
            ("slow_start", slow_start()),
            ("prefer_zone", prefer_zone()),
            ("tags", typedef::tags()),
            (
                "host_header",
                typedef::host_with_optional_port()
                    .describe("`Host` header to send to targets. The default is the target's host name."),
            ),
            (
                "client_certificate",
                Field::foreign("certificates").describe(
                    "Client certificate that the gateway presents to the targets. The fallback is the node's \
                     setting `client_ssl_cert`, which requires `client_ssl = on`.",
                ),
            ),
            (
                "use_srv_name",
                Field::boolean()
                    .default(false)
                    .describe("If true, and a target resolves to a DNS `SRV` record, the host name in that \
                               record is sent as the `Host` header."),
            ),
        ],
    )
.risks(&[Risk::Backend])
    .on_traffic(TrafficEffect::Name, "name")
    .on_traffic(TrafficEffect::Balances, "algorithm slots slow_start prefer_zone")
    .on_traffic(TrafficEffect::ChecksHealth, "healthchecks ejection_time max_ejection_percent")
    .found_by("name")
    .shorthand(Shorthand::new(
        "algorithm",
        Field::string(),
        expand_algorithm,
    ))
    .shorthand(Shorthand::new(
        "hash_on",
        Field::string(),
        expand_hash_on,
    ));
    checks().into_iter().fold(table, Entity::check)
}

fn name(value: &Value) -> Result<(), FieldError> {
    let text = value.as_str().unwrap_or_default();
    match typedef::host_error(text) {
        None => Ok(()),
        Some(err) => Err(format!("Invalid name ('{text}'); {err}").into()),
    }
}

fn table_of<const N: usize>(members: [(&str, Value); N]) -> Record {
    members
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

/// Expands the `algorithm` shorthand. It resets `hash_on` if the algorithm does not use hashing.
fn expand_algorithm(value: &Value) -> Record {
    match value.as_str() {
        Some("least-connections" | "latency" | STICKY) => {
            table_of([("algorithm", value.clone()), ("hash_on", Value::Null)])
        }
        _ => table_of([("algorithm", value.clone())]),
    }
}

fn expand_hash_on(value: &Value) -> Record {
    match value.as_str() {
        None => table_of([("hash_on", "none".into())]),
        Some("none") => table_of([("hash_on", "none".into()), ("algorithm", "round-robin".into())]),
        Some(_) => table_of([
            ("hash_on", value.clone()),
            ("algorithm", "consistent-hashing".into()),
        ]),
    }
}

fn checks() -> Vec<Check> {
    let needs = |field, input, needed| Check::conditional(field, Match::eq(input), needed, Match::required());
    let differs = |input: &'static str, others: [&'static str; 7]| {
        Check::conditional(
            "hash_on",
            Match::eq(input),
            "hash_fallback",
            Match::one_of(others),
        )
    };
    vec![
        needs("algorithm", STICKY, "sticky_sessions_cookie"),
        needs("hash_on", "header", "hash_on_header"),
        needs("hash_fallback", "header", "hash_fallback_header"),
        needs("hash_on", "cookie", "hash_on_cookie"),
        needs("hash_fallback", "cookie", "hash_on_cookie"),
        Check::conditional(
            "hash_on",
            Match::eq("none"),
            "hash_fallback",
            Match::one_of(["none"]),
        ),
        Check::conditional(
            "hash_on",
            Match::eq("cookie"),
            "hash_fallback",
            Match::one_of(["none"]),
        ),
        differs(
            "consumer",
            [
                "none",
                "ip",
                "header",
                "cookie",
                "path",
                "query_arg",
                "uri_capture",
            ],
        ),
        differs(
            "ip",
            [
                "none",
                "consumer",
                "header",
                "cookie",
                "path",
                "query_arg",
                "uri_capture",
            ],
        ),
        // Kong: the error message lists the allowed values in this order.
        differs(
            "path",
            [
                "none",
                "consumer",
                "header",
                "cookie",
                "query_arg",
                "ip",
                "uri_capture",
            ],
        ),
        Check::Distinct(vec!["hash_on_header", "hash_fallback_header"]),
        needs("hash_on", "query_arg", "hash_on_query_arg"),
        needs("hash_fallback", "query_arg", "hash_fallback_query_arg"),
        Check::Distinct(vec!["hash_on_query_arg", "hash_fallback_query_arg"]),
        needs("hash_on", "uri_capture", "hash_on_uri_capture"),
        needs("hash_fallback", "uri_capture", "hash_fallback_uri_capture"),
        Check::Distinct(vec!["hash_on_uri_capture", "hash_fallback_uri_capture"]),
    ]
}

fn ejection_time() -> Field {
    let about = "Seconds between trial requests to a target that passive checks have marked unhealthy. A \
                 successful trial request makes the target healthy again. 0 disables trial requests. If null, \
                 the time is 10 seconds, unless active checks bring unhealthy targets back.";
    Field::number().between(0, 65535).unlisted().describe(about)
}

fn max_ejection_percent() -> Field {
    let about = "Passive checks do not mark a target address unhealthy if more than this percentage of the \
                 upstream's addresses would then be unhealthy. They also keep the addresses without which the \
                 upstream could not serve, unless this field is 100.";
    Field::integer().between(0, 100).unlisted().describe(about)
}

fn slow_start() -> Field {
    let about = "Time over which a new or recovered target ramps up from 10% to 100% of its weight, in \
                 seconds. 0 disables slow start.";
    seconds(0).unlisted().describe(about)
}

fn prefer_zone() -> Field {
    let about = "Whether a node prefers the healthy targets in its own zone.";
    Field::boolean().default(false).unlisted().describe(about)
}

fn healthchecks() -> Field {
    Field::record(vec![
        (
            "active",
            active().describe("Active checks: requests that the gateway sends to the targets."),
        ),
        (
            "passive",
            passive().describe("Passive checks, which monitor the results of proxied requests."),
        ),
        (
            "threshold",
            Field::number().between(0, 100).default(0).describe(
                "If the healthy targets' share of the total weight falls to this percentage or below, \
                 requests get a 503.",
            ),
        ),
    ])
}

fn check_type() -> Field {
    Field::string()
        .one_of(["tcp", "http", "https", "grpc", "grpcs"])
        .default("http")
}

fn seconds(default: u32) -> Field {
    Field::number().between(0, 65535).default(default)
}

fn interval() -> Field {
    seconds(0).describe(
        "Seconds between active checks of healthy targets (under `healthy`) or of unhealthy targets (under \
         `unhealthy`). With 0, those targets are not checked.",
    )
}

fn count() -> Field {
    Field::integer().between(0, 255).default(0)
}

fn statuses(default: Value) -> Field {
    Field::array(Field::integer().between(100, 999)).default(default)
}

fn successes(healthy: Value) -> Vec<(&'static str, Field)> {
    vec![
        (
            "http_statuses",
            statuses(healthy).describe("Statuses that count as a success."),
        ),
        (
            "successes",
            count().describe("Number of successes that mark a target as healthy; 0 means never."),
        ),
    ]
}

fn failures(unhealthy: Value) -> Vec<(&'static str, Field)> {
    vec![
        (
            "http_statuses",
            statuses(unhealthy).describe("Statuses that count as an HTTP failure."),
        ),
        (
            "tcp_failures",
            count().describe("Number of failed connections that mark a target as unhealthy; 0 means never."),
        ),
        (
            "timeouts",
            count().describe("Number of timeouts that mark a target as unhealthy; 0 means never."),
        ),
        (
            "http_failures",
            count().describe("Number of HTTP failures that mark a target as unhealthy; 0 means never."),
        ),
    ]
}

fn active() -> Field {
    let mut healthy = successes(json!([200, 302]));
    healthy.insert(0, ("interval", interval()));
    let mut unhealthy = failures(json!([429, 404, 500, 501, 502, 503, 504, 505]));
    unhealthy.insert(0, ("interval", interval()));
    Field::record(vec![
        ("type", check_type().describe("Protocol of the checks.")),
        ("timeout", seconds(1).describe("Timeout of a check, in seconds.")),
        (
            "concurrency",
            Field::integer()
                .between(1, 2_147_483_648.0)
                .default(10)
                .describe("Maximum number of simultaneous checks."),
        ),
        (
            "http_path",
            typedef::path()
                .default("/")
                .describe("Path of the check requests if `type` is `http` or `https`."),
        ),
        (
            "https_sni",
            typedef::sni().describe(
                "Server name (SNI) for HTTPS health checks. If null, the upstream's `host_header` is used, \
                 or else the target's host name.",
            ),
        ),
        (
            "https_verify_certificate",
            Field::boolean()
                .required()
                .default(true)
                .describe("Whether the certificate of the target is verified.")
                .protects_when(true),
        ),
        (
            "headers",
            typedef::headers(typedef::header_name())
                .masked(Masking::Whole)
                .describe("Additional headers to send with active health checks."),
        ),
        (
            "healthy",
            Field::record(healthy).describe(
                "Sets how often healthy targets are checked, and when an unhealthy target becomes healthy \
                 again.",
            ),
        ),
        (
            "unhealthy",
            Field::record(unhealthy).describe(
                "Sets how often unhealthy targets are checked, and when a healthy target becomes unhealthy.",
            ),
        ),
    ])
}

fn passive() -> Field {
    let healthy = json!([
        200, 201, 202, 203, 204, 205, 206, 207, 208, 226, 300, 301, 302, 303, 304, 305, 306, 307, 308
    ]);
    Field::record(vec![
        (
            "type",
            check_type().describe("Accepted for compatibility with Kong, but has no effect."),
        ),
        (
            "healthy",
            Field::record(successes(healthy)).describe("Conditions under which a target becomes healthy."),
        ),
        (
            "unhealthy",
            Field::record(failures(json!([429, 500, 503])))
                .describe("Conditions under which a target becomes unhealthy."),
        ),
    ])
}
