//! `zipkin`: sends spans of requests and sessions to a Zipkin collector, and passes traces on to services.

mod handler;
mod report;
mod span;

use crate::{
    log_queue::{DroppedRecords, queue_field},
    trace_propagation::{default_header_type_field, header_type_field, propagation_field},
};
use serde_json::Value;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Node, Plugin, Setup};
use troop_plugins_shared::config::ssl_verify;
use troop_schema::{
    Category, Descriptor, Effect, Field, FieldError, Masking, PluginSchema, TrafficEffect, typedef,
};
use troop_telemetry::Exposition;

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Telemetry, Effect::Observes)
    .on_traffic(TrafficEffect::EditsRequests)
    .extra_kib(5)
    .summary("Traces for Zipkin.")
    .essential("http_endpoint sample_ratio local_service_name");

#[derive(Default)]
pub struct Zipkin {
    dropped_records: Arc<DroppedRecords>,
}

impl Plugin for Zipkin {
    fn name(&self) -> &'static str {
        "zipkin"
    }

    fn priority(&self) -> i32 {
        100_000
    }

    fn only_observes(&self) -> bool {
        true
    }

    fn schema(&self) -> PluginSchema {
        schema()
            .described(DESCRIPTOR)
            .on_traffic(
                TrafficEffect::EditsRequests,
                "header_type default_header_type propagation",
            )
            .on_traffic(TrafficEffect::AddsToResponses, "http_response_header_for_traceid")
            .on_traffic(
                TrafficEffect::None,
                "local_service_name http_endpoint sample_ratio default_service_name include_credential \
                 traceid_byte_count tags_header static_tags http_span_name connect_timeout send_timeout \
                 read_timeout phase_duration_flavor queue ssl_verify",
            )
    }

    fn report(&self, _node: &Node, out: &mut Exposition) {
        self.dropped_records.report("zipkin", out);
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let tracer = handler::Tracer::configure(setup, self, &self.dropped_records)?;
        Ok(Arc::new(tracer))
    }
}

/// Tags that the plugin sets itself.
const RESERVED_TAGS: [&str; 13] = [
    "error",
    "http.method",
    "http.path",
    "http.status_code",
    "kong.balancer.state",
    "kong.balancer.try",
    "kong.consumer",
    "kong.credential",
    "kong.node.id",
    "kong.route",
    "kong.service",
    "lc",
    "peer.hostname",
];

fn static_tags() -> Field {
    let tag = Field::record(vec![
        (
            "name",
            Field::string()
                .required()
                .not_one_of(RESERVED_TAGS)
                .describe("Name of the tag."),
        ),
        (
            "value",
            Field::string()
                .required()
                .masked(Masking::Whole)
                .describe("Value of the tag."),
        ),
    ]);
    let distinct = |tags: &Value| {
        let names = tags.as_array().into_iter().flatten().map(|tag| &tag["name"]);
        let names: Vec<&Value> = names.collect();
        let repeated = (1..names.len()).find(|at| names[..*at].contains(&names[*at]));
        match repeated.and_then(|at| names[at].as_str()) {
            Some(name) => Err(FieldError::from(format!("repeated tags are not allowed: {name}"))),
            None => Ok(()),
        }
    };
    Field::array(tag)
        .custom(distinct)
        .describe("Tags that are added to every request span.")
}

/// The schema has the same fields and defaults as Kong's plugin, and `ssl_verify`.
fn schema() -> PluginSchema {
    let timeout = |default: i32, text| typedef::timeout().default(default).describe(text);
    PluginSchema::new(
        "zipkin",
        vec![
            (
                "local_service_name",
                Field::string()
                    .required()
                    .default("kong")
                    .describe("Name under which the gateway appears in traces."),
            ),
            (
                "http_endpoint",
                typedef::url().describe(
                    "URL of the Zipkin collector. If null, trace headers are propagated but no spans are \
                     reported.",
                ),
            ),
            (
                "sample_ratio",
                Field::number().default(0.001).between(0, 1).describe(
                    "Fraction of requests that are traced. A sampling decision in the client's trace header \
                     takes precedence.",
                ),
            ),
            (
                "default_service_name",
                Field::string().describe("Name that traces show for a service that has no name."),
            ),
            (
                "include_credential",
                Field::boolean()
                    .required()
                    .default(true)
                    .describe("Whether spans include the id of the client's credential."),
            ),
            (
                "traceid_byte_count",
                Field::integer()
                    .required()
                    .default(16)
                    .one_of([8, 16])
                    .describe("Length of new trace ids, in bytes."),
            ),
            ("header_type", header_type_field("zipkin").required()),
            (
                "default_header_type",
                default_header_type_field("zipkin").required(),
            ),
            (
                "tags_header",
                Field::string().required().default("Zipkin-Tags").describe(
                    "Request header in which clients can send additional span tags, such as `a=1; b=2`.",
                ),
            ),
            ("static_tags", static_tags()),
            (
                "http_span_name",
                Field::string()
                    .required()
                    .default("method")
                    .one_of(["method", "method_path"])
                    .describe(
                        "Whether a request's span is named after the HTTP method alone (`method`), or after \
                         the method and the path (`method_path`).",
                    ),
            ),
            (
                "connect_timeout",
                timeout(2_000, "Maximum time for connecting to the collector, in ms."),
            ),
            (
                "send_timeout",
                timeout(5_000, "Maximum time for sending spans, in ms."),
            ),
            (
                "read_timeout",
                timeout(5_000, "Maximum time for reading the collector's response, in ms."),
            ),
            (
                "http_response_header_for_traceid",
                Field::string().describe(
                    "Response header in which the trace id is returned. If null, the id is not returned.",
                ),
            ),
            (
                "phase_duration_flavor",
                Field::string()
                    .required()
                    .default("annotations")
                    .one_of(["annotations", "tags"])
                    .describe(
                        "Whether the durations of request phases are reported as annotations or as tags.",
                    ),
            ),
            ("queue", queue_field()),
            ("propagation", propagation_field("b3")),
            ("ssl_verify", ssl_verify().since(10)),
        ],
    )
    .protocols(typedef::PROTOCOLS)
}
