//! The fields of routes that say where and how a request is forwarded: `backends`, `filters`, `timeouts` and `retry`.

use super::filters;
use crate::{
    check::Check,
    field::Field,
    field_errors::{FieldError, FieldErrors},
    hazard::{Hazard, Risk},
    record::{Record, is_empty, value_at},
    typedef,
    validation_error::text,
};
use serde_json::Value;
use troop_expression::Subsystem;

/// The maximum number of backends per route. Each backend is compiled into a separate internal route.
const BACKENDS_MAX: usize = 64;
const WEIGHT_MAX: u32 = 1_000_000;
/// The maximum number of retries. Each retry multiplies the load on a service that is already failing.
const RETRIES_MAX: u32 = 100;

pub(super) fn fields() -> [(&'static str, Field); 4] {
    let filters = filters::field()
        .unlisted()
        .risks(&[Risk::Rules, Risk::Request, Risk::Response]);
    [
        ("backends", backends()),
        (
            "filters",
            filters
                .describe("Filters that change requests and responses, redirect clients or mirror traffic."),
        ),
        ("timeouts", timeouts()),
        ("retry", retry()),
    ]
}

pub(super) fn checks() -> [Check; 3] {
    let sources = vec![
        "protocols",
        "match",
        "backends",
        "filters",
        "timeouts",
        "retry",
        "preserve_port",
        "preserve_path",
        "allow_ambiguous_paths",
        "full_request_buffering",
    ];
    [
        Check::MutuallyExclusive(vec!["service", "backends"]),
        Check::in_own_words(sources, streams_have_nothing_of_http),
        Check::in_own_words(vec!["protocols", "full_request_buffering"], grpc_is_not_buffered),
    ]
}

fn backends() -> Field {
    let weight = Field::integer().between(0, WEIGHT_MAX).required().default(1);
    let status = Field::integer()
        .between(400, 599)
        .default(500)
        .default_if(has_destination);
    let backend = Field::record(vec![
        (
            "service",
            filters::service().describe(
                "Name or id of the service that gets this backend's share of the traffic. It is required, \
                 unless the backend has a redirect filter, or sets `status` to fail its share on purpose.",
            ),
        ),
        (
            "weight",
            weight.describe("Relative share of the requests or connections that this service receives."),
        ),
        (
            "status",
            status.describe(
                "Status that clients get if this backend is selected but has no usable service. That is the \
                 case if `service` is null, or names a service that does not exist or is disabled.",
            ),
        ),
        (
            "filters",
            filters::field().describe(
                "Filters for the requests that go to this service. They are applied after the route's \
                 filters.",
            ),
        ),
    ]);
    typedef::short_list(backend.custom(fails_only_on_purpose), BACKENDS_MAX).unlisted().risks(&[Risk::Backend, Risk::Rules]).describe(
        "Services among which the route's traffic is split by weight. This is an alternative to `service`.",
    )
}

fn has_destination(backend: &Record) -> bool {
    ["service", "filters.redirect"]
        .into_iter()
        .any(|path| !value_at(backend, path).is_null())
}

/// Rejects a backend that has neither a destination nor an explicit `status`. A backend without a destination gets no
/// default `status`, so it has one only if the user set it on purpose. Every stored backend has a `status`, so data and
/// exports from earlier releases remain valid.
fn fails_only_on_purpose(backend: &Value) -> Result<(), FieldError> {
    if !backend["status"].is_null() {
        return Ok(());
    }
    Err(if backend.as_object().is_some_and(has_destination) {
        FieldErrors::of("status", text::REQUIRED).into()
    } else {
        let hint = "to fail this share of the requests on purpose, set 'status'";
        FieldErrors::of("service", format!("{}; {hint}", text::REQUIRED)).into()
    })
}

fn timeouts() -> Field {
    let time = |about: &'static str| typedef::timeout_above_zero().describe(about);
    Field::record(vec![
        (
            "request",
            time(
                "Timeout in ms for the whole request, including retries and the response body; null means \
                 no limit.",
            ),
        ),
        (
            "attempt",
            time(
                "Timeout in ms for each upstream attempt, including the response body; null means no limit.",
            ),
        ),
        (
            "connect",
            time("Replaces `connect_timeout` of the service, in ms."),
        ),
        ("write", time("Replaces `write_timeout` of the service, in ms.")),
        ("read", time("Replaces `read_timeout` of the service, in ms.")),
    ])
    .nullable()
    .unlisted()
    .hazard(Hazard::Timeout)
    .describe(
        "Timeouts of this route. After a timeout the client gets a 504, or a truncated response if the \
         response has already begun.",
    )
}

fn retry() -> Field {
    let attempts = Field::integer().between(0, RETRIES_MAX).required().default(1);
    let statuses = Field::set(Field::integer().between(400, 599));
    Field::record(vec![
        (
            "attempts",
            attempts.describe("Number of retries after the first attempt."),
        ),
        (
            "statuses",
            statuses.describe("Response statuses that cause a retry, regardless of the request's method."),
        ),
        (
            "backoff",
            typedef::timeout()
                .required()
                .default(0)
                .describe("Pause before each retry, in ms."),
        ),
    ])
    .nullable()
    .unlisted()
    .risks(&[Risk::Backend, Risk::Rules])
    .describe("Retry policy of this route. It overrides the service's `retries`.")
}

/// Rejects `full_request_buffering` on gRPC routes. The client of a streaming call waits for responses before it
/// finishes its request, so buffering would deadlock.
fn grpc_is_not_buffered(route: &Record) -> Result<(), String> {
    let mut protocols = value_at(route, "protocols").as_array().into_iter().flatten();
    if value_at(route, "full_request_buffering") == true
        && protocols.any(|protocol| protocol == "grpc" || protocol == "grpcs")
    {
        return Err("cannot set 'full_request_buffering' when 'protocols' is 'grpc' or 'grpcs'".to_owned());
    }
    Ok(())
}

fn streams_have_nothing_of_http(route: &Record) -> Result<(), String> {
    let list = |field: &str| value_at(route, field).as_array().map_or(&[][..], Vec::as_slice);
    if Subsystem::of(list("protocols").iter().filter_map(Value::as_str)) == Subsystem::Http {
        return Ok(());
    }
    let fields = [
        "match.rules",
        "filters",
        "timeouts",
        "retry",
        "preserve_port",
        "preserve_path",
        "allow_ambiguous_paths",
        "full_request_buffering",
    ];
    let of_route = fields.into_iter().find(|path| !is_empty(value_at(route, path)));
    let has_one_label = value_at(route, "match.wildcard") == "one_label";
    let has_filters = list("backends")
        .iter()
        .any(|backend| !is_empty(&backend["filters"]));
    let found = of_route
        .or(has_one_label.then_some("match.wildcard"))
        .or(has_filters.then_some("backends.filters"));
    found.map_or(Ok(()), |field| {
        Err(format!(
            "cannot set '{field}' when 'protocols' is 'tcp', 'tls', 'tls_passthrough' or 'udp'"
        ))
    })
}
