//! `datadog`: sends metrics of requests and sessions to a Datadog agent.

mod sink;

use crate::{
    log_queue::{LogPlugin, old_queue_fields, queue_field, queue_options},
    statsd_format::needs_sample_rate,
};
use serde_json::{Value, json};
use std::sync::Arc;
use troop_plugin_api::{Plugin, Scripts};
use troop_schema::{
    Category, Descriptor, Effect, Field, Masking, PluginSchema, Shape, TrafficEffect, typedef,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Telemetry, Effect::Observes)
    .on_traffic(TrafficEffect::None)
    .extra_kib(7)
    .summary("Metrics for Datadog.")
    .essential("host port prefix");

pub fn plugin(scripts: &Arc<dyn Scripts>) -> impl Plugin + use<> {
    let sink = sink::Agent::configure;
    LogPlugin::new("datadog", 10, |_| schema(), queue_options, sink, scripts)
}

fn default_metrics() -> Value {
    let metric = |name| {
        let mut metric = json!({"name": name, "stat_type": "timer", "tags": ["app:kong"], "consumer_identifier": "custom_id"});
        if name == "request_count" {
            metric["stat_type"] = "counter".into();
            metric["sample_rate"] = 1.into();
        }
        metric
    };
    let names = [
        "request_count",
        "latency",
        "request_size",
        "response_size",
        "upstream_latency",
        "kong_latency",
    ];
    names.map(metric).into_iter().collect()
}

fn metric() -> Field {
    let fields = vec![
        (
            "name",
            Field::string()
                .required()
                .one_of([
                    "kong_latency",
                    "latency",
                    "request_count",
                    "request_size",
                    "response_size",
                    "upstream_latency",
                ])
                .describe("Metric to send. Latencies are in ms, and sizes are in bytes."),
        ),
        (
            "stat_type",
            Field::string()
                .required()
                .one_of([
                    "counter",
                    "gauge",
                    "histogram",
                    "meter",
                    "set",
                    "timer",
                    "distribution",
                ])
                .describe("Metric type that is reported to the Datadog agent."),
        ),
        (
            "tags",
            Field::array(Field::string().matches("^.*[^:]$")).describe("Additional tags of the metric."),
        ),
        (
            "sample_rate",
            Field::number().between(0, 1).describe(
                "Fraction of the measurements that are sent. This field is required for counters and \
                 gauges.",
            ),
        ),
        (
            "consumer_identifier",
            Field::string()
                .one_of(["consumer_id", "custom_id", "username"])
                .describe(
                    "Field of the consumer that is sent in the consumer tag. If null, the tag is omitted.",
                ),
        ),
    ];
    Field::record_of(Shape::new(fields).check(needs_sample_rate()))
}

/// The schema has the same fields and defaults as Kong's plugin.
fn schema() -> PluginSchema {
    let fields = [
        (
            "host",
            typedef::host()
                .default("localhost")
                .referenceable()
                .masked(Masking::Never)
                .describe(
                    "Host name or IP address of the Datadog agent. The environment variable \
                     `KONG_DATADOG_AGENT_HOST` takes precedence.",
                ),
        ),
        (
            "port",
            typedef::port().default(8125).describe(
                "UDP port of the Datadog agent. The environment variable `KONG_DATADOG_AGENT_PORT` \
                     takes precedence.",
            ),
        ),
        (
            "prefix",
            Field::string()
                .default("kong")
                .describe("Prefix of all metric names."),
        ),
        (
            "service_name_tag",
            Field::string()
                .default("name")
                .describe("Name of the tag that holds the service's name."),
        ),
        (
            "status_tag",
            Field::string()
                .default("status")
                .describe("Name of the tag that holds the response status."),
        ),
        (
            "consumer_tag",
            Field::string()
                .default("consumer")
                .describe("Name of the tag that identifies the consumer."),
        ),
        (
            "metrics",
            Field::array(metric())
                .required()
                .default(default_metrics())
                .describe("Metrics that are sent for each request."),
        ),
        ("queue", queue_field()),
    ];
    let fields = fields.into_iter().chain(old_queue_fields("datadog"));
    PluginSchema::new("datadog", fields.collect())
        .protocols(typedef::PROTOCOLS)
        .described(DESCRIPTOR)
        .on_traffic(
            TrafficEffect::None,
            "host port prefix service_name_tag status_tag consumer_tag metrics queue retry_count \
                 queue_size flush_timeout",
        )
}
