//! `statsd`: sends metrics of requests and sessions to a StatsD server.

mod metrics;
mod sink;

use crate::{
    log_queue::{LogPlugin, old_queue_fields, queue_field, queue_options},
    statsd_format::needs_sample_rate,
};
use serde_json::{Value, json};
use std::sync::Arc;
use troop_plugin_api::{Plugin, Scripts};
use troop_schema::{Category, Descriptor, Effect, Field, PluginSchema, Shape, TrafficEffect, typedef};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Telemetry, Effect::Observes)
    .on_traffic(TrafficEffect::None)
    .extra_kib(8)
    .summary("Metrics for StatsD.")
    .essential("host port prefix");

pub fn plugin(scripts: &Arc<dyn Scripts>) -> impl Plugin + use<> {
    let sink = sink::Server::configure;
    LogPlugin::new("statsd", 11, |_| schema(), queue_options, sink, scripts)
}

const CONSUMER_IDENTIFIERS: [&str; 3] = ["consumer_id", "custom_id", "username"];

const SERVICE_IDENTIFIERS: [&str; 4] = [
    "service_id",
    "service_name",
    "service_host",
    "service_name_or_host",
];

const WORKSPACE_IDENTIFIERS: [&str; 2] = ["workspace_id", "workspace_name"];

/// The name and the StatsD type of each metric that is sent by default.
const DEFAULT_METRICS: [(&str, &str); 13] = [
    ("request_count", "counter"),
    ("latency", "timer"),
    ("request_size", "counter"),
    ("status_count", "counter"),
    ("response_size", "counter"),
    ("unique_users", "set"),
    ("request_per_user", "counter"),
    ("upstream_latency", "timer"),
    ("kong_latency", "timer"),
    ("status_count_per_user", "counter"),
    ("status_count_per_workspace", "counter"),
    ("status_count_per_user_per_route", "counter"),
    ("shdict_usage", "gauge"),
];

fn default_metrics() -> Value {
    let metric = |(name, kind)| match kind {
        "counter" | "gauge" => json!({"name": name, "stat_type": kind, "sample_rate": 1}),
        _ => json!({"name": name, "stat_type": kind}),
    };
    DEFAULT_METRICS.map(metric).into_iter().collect()
}

fn metric() -> Field {
    let fields = vec![
        (
            "name",
            Field::string()
                .required()
                .one_of(metrics::NAMES)
                .or_unlisted(metrics::ENTERPRISE_NAMES)
                .describe(
                    "Metric to send. Latencies are in ms, and sizes are in bytes. `shdict_usage` is \
                     accepted but never sent.",
                ),
        ),
        (
            "stat_type",
            Field::string()
                .required()
                .one_of(["counter", "gauge", "histogram", "meter", "set", "timer"])
                .describe("Metric type that is reported to the StatsD server."),
        ),
        (
            "sample_rate",
            Field::number().gt(0).describe(
                "Fraction of the measurements that are sent. This field is required for counters and \
                 gauges.",
            ),
        ),
        (
            "consumer_identifier",
            Field::string().one_of(CONSUMER_IDENTIFIERS).describe(
                "Field that identifies the consumer in this metric. If null, \
                           `consumer_identifier_default` is used.",
            ),
        ),
        (
            "service_identifier",
            Field::string().one_of(SERVICE_IDENTIFIERS).describe(
                "Field that identifies the service in this metric. If null, \
                           `service_identifier_default` is used.",
            ),
        ),
        (
            "workspace_identifier",
            Field::string().one_of(WORKSPACE_IDENTIFIERS).describe(
                "Field that identifies the workspace in this metric. If null, \
                           `workspace_identifier_default` is used.",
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
                .describe("Host name or IP address of the StatsD server."),
        ),
        (
            "port",
            typedef::port()
                .default(8125)
                .describe("Port of the StatsD server."),
        ),
        (
            "prefix",
            Field::string()
                .default("kong")
                .describe("Prefix of all metric names."),
        ),
        (
            "metrics",
            Field::array(metric())
                .default(default_metrics())
                .describe("Metrics that are sent for each request."),
        ),
        (
            "allow_status_codes",
            Field::array(Field::string().matches("^[0-9]+-[0-9]+$")).describe(
                "Status code ranges, such as `200-299`, for which metrics are sent. If null, metrics are \
                 sent for all responses.",
            ),
        ),
        (
            "udp_packet_size",
            Field::number().default(0).between(0, 65_507).describe(
                "Maximum size of a datagram that combines several metrics, in bytes. With 0, each metric is \
                 sent in its own datagram.",
            ),
        ),
        (
            "use_tcp",
            Field::boolean()
                .default(false)
                .describe("Whether metrics are sent over TCP instead of UDP."),
        ),
        (
            "hostname_in_prefix",
            Field::boolean()
                .default(false)
                .describe("Whether `node.HOSTNAME` is appended to the prefix of metric names."),
        ),
        (
            "consumer_identifier_default",
            Field::string()
                .required()
                .default("custom_id")
                .one_of(CONSUMER_IDENTIFIERS)
                .describe(
                    "Field that identifies the consumer in metrics that do not set `consumer_identifier`.",
                ),
        ),
        (
            "service_identifier_default",
            Field::string()
                .required()
                .default("service_name_or_host")
                .one_of(SERVICE_IDENTIFIERS)
                .describe(
                    "Field that identifies the service in metrics that do not set `service_identifier`.",
                ),
        ),
        (
            "workspace_identifier_default",
            Field::string()
                .required()
                .default("workspace_id")
                .one_of(WORKSPACE_IDENTIFIERS)
                .describe(
                    "Field that identifies the workspace in metrics that do not set `workspace_identifier`.",
                ),
        ),
        (
            "tag_style",
            Field::string()
                .one_of(["dogstatsd", "influxdb", "librato", "signalfx"])
                .describe(
                    "If set, the service, route, consumer, node and status are sent as tags in this format, \
                     instead of in the metric's name.",
                ),
        ),
        ("queue", queue_field()),
    ];
    let fields = fields.into_iter().chain(old_queue_fields("statsd"));
    PluginSchema::new("statsd", fields.collect())
        .protocols(typedef::PROTOCOLS)
        .described(DESCRIPTOR)
        .on_traffic(
            TrafficEffect::None,
            "host port prefix metrics allow_status_codes udp_packet_size use_tcp hostname_in_prefix \
                 consumer_identifier_default service_identifier_default workspace_identifier_default \
                 tag_style queue retry_count queue_size flush_timeout",
        )
}
