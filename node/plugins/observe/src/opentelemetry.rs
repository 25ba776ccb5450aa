//! `opentelemetry`: sends spans and log records of requests to OpenTelemetry collectors, and passes traces on to
//! services.

mod export;
mod handler;

use crate::{
    log_queue::{DroppedRecords, queue_field},
    trace_propagation::{header_type_field, propagation_field},
};
use serde_json::json;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Node, Plugin, Scripts, Setup};
use troop_plugins_shared::config::ssl_verify;
use troop_schema::{Category, Check, Descriptor, Effect, Field, PluginSchema, Shape, TrafficEffect, typedef};
use troop_telemetry::Exposition;

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Telemetry, Effect::Observes)
    .on_traffic(TrafficEffect::EditsRequests)
    .extra_kib(5)
    .summary("Traces and logs for a collector.")
    .essential("traces_endpoint logs_endpoint sampling_rate headers");

pub struct OpenTelemetry {
    scripts: Arc<dyn Scripts>,
    dropped_records: Arc<DroppedRecords>,
}

impl OpenTelemetry {
    pub fn with(scripts: &Arc<dyn Scripts>) -> Self {
        OpenTelemetry {
            scripts: Arc::clone(scripts),
            dropped_records: Arc::default(),
        }
    }
}

impl Plugin for OpenTelemetry {
    fn name(&self) -> &'static str {
        "opentelemetry"
    }

    fn priority(&self) -> i32 {
        14
    }

    fn only_observes(&self) -> bool {
        true
    }

    fn schema(&self) -> PluginSchema {
        schema()
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::EditsRequests, "header_type propagation")
            .on_traffic(TrafficEffect::AddsToResponses, "http_response_header_for_traceid")
            .on_traffic(
                TrafficEffect::None,
                "traces_endpoint logs_endpoint headers resource_attributes queue batch_span_count \
                 batch_flush_delay connect_timeout send_timeout read_timeout sampling_rate ssl_verify",
            )
    }

    fn report(&self, _node: &Node, out: &mut Exposition) {
        self.dropped_records.report("opentelemetry", out);
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let tracer = handler::Tracer::configure(setup, self, &self.scripts, &self.dropped_records)?;
        Ok(Arc::new(tracer))
    }
}

/// The schema has the same fields and defaults as Kong's plugin, and `ssl_verify`.
fn schema() -> PluginSchema {
    let timeout = |default: i32, text| typedef::timeout().default(default).describe(text);
    let attribute = Field::string().required();
    let fields = vec![
        (
            "traces_endpoint",
            typedef::url()
                .referenceable()
                .describe("URL that spans are sent to, such as `http://127.0.0.1:4318/v1/traces`. If null, \
                           spans are not exported."),
        ),
        (
            "logs_endpoint",
            typedef::url()
                .referenceable()
                .describe("URL that receives a log record for each request, such as \
                           `http://127.0.0.1:4318/v1/logs`. If null, logs are not exported."),
        ),
        (
            "headers",
            Field::map(typedef::header_name(), Field::string().referenceable())
                .describe("Additional headers to send to OpenTelemetry collectors."),
        ),
        (
            "resource_attributes",
            Field::map(attribute.clone(), attribute)
                .describe("Resource attributes that describe the gateway in spans and log records. \
                           `service.name` is `kong` unless it is set here."),
        ),
        ("queue", queue_field().default(json!({"max_batch_size": 200}))),
        (
            "batch_span_count",
            Field::integer()
                .deprecated(
                    "opentelemetry: config.batch_span_count is deprecated, please use config.queue.max_batch_size instead",
                    200,
                )
                .describe("Deprecated; use `queue.max_batch_size`. The former default, 200, is ignored. Any \
                           other value overrides `queue.max_batch_size`."),
        ),
        (
            "batch_flush_delay",
            Field::integer()
                .deprecated(
                    "opentelemetry: config.batch_flush_delay is deprecated, please use config.queue.max_coalescing_delay instead",
                    3,
                )
                .describe("Deprecated; use `queue.max_coalescing_delay`. The former default, 3, is ignored. \
                           Any other value overrides `queue.max_coalescing_delay`."),
        ),
        (
            "connect_timeout",
            timeout(1_000, "Maximum time for connecting to a collector, in ms."),
        ),
        (
            "send_timeout",
            timeout(5_000, "Maximum time for sending spans, in ms."),
        ),
        (
            "read_timeout",
            timeout(5_000, "Maximum time for reading a collector's response, in ms."),
        ),
        (
            "http_response_header_for_traceid",
            Field::string().describe("Response header in which the trace id is returned. If null, the id is \
                                      not returned."),
        ),
        ("header_type", header_type_field("opentelemetry")),
        (
            "sampling_rate",
            Field::number().between(0, 1).describe(
                "Fraction of requests that are traced. A sampling decision in the client's trace header \
                 takes precedence. The default is the setting `tracing_sampling_rate` if tracing is enabled \
                 on the node, and 0.01 otherwise.",
            ),
        ),
        ("propagation", propagation_field("w3c")),
        ("ssl_verify", ssl_verify().since(10)),
    ];
    let config = Shape::new(fields).check(Check::AtLeastOneOf(vec!["traces_endpoint", "logs_endpoint"]));
    PluginSchema::with_config("opentelemetry", config).old_name("endpoint", typedef::url(), "traces_endpoint")
}
