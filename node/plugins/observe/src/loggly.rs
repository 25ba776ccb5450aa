//! `loggly`: sends log records to Loggly as syslog messages over UDP.

mod sink;

use crate::{
    log_queue::{LogPlugin, QueueOptions, Read, fields_field},
    severity::severity_fields,
};
use std::sync::Arc;
use troop_plugin_api::{Plugin, Scripts};
use troop_schema::{Category, Descriptor, Effect, Field, PluginSchema, TrafficEffect, typedef};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Telemetry, Effect::Observes)
    .on_traffic(TrafficEffect::None)
    .extra_kib(6)
    .summary("Each request is logged to Loggly.");

pub fn plugin(scripts: &Arc<dyn Scripts>) -> impl Plugin + use<> {
    let queue: Read<_> = |_, _| Ok(QueueOptions::single());
    LogPlugin::new("loggly", 6, schema, queue, sink::Loggly::configure, scripts)
}

/// The schema has the same fields and defaults as Kong's plugin.
fn schema(scripts: &Arc<dyn Scripts>) -> PluginSchema {
    let fields = [
        (
            "host",
            typedef::host()
                .default("logs-01.loggly.com")
                .describe("Host name or IP address of the log server."),
        ),
        (
            "port",
            typedef::port().default(514).describe("Port of the log server."),
        ),
        (
            "key",
            Field::string()
                .required()
                .secret()
                .referenceable()
                .describe("Customer token of the Loggly account."),
        ),
        (
            "tags",
            Field::set(Field::string())
                .default(vec!["kong"])
                .describe("Tags to add to each log entry, for filtering in Loggly."),
        ),
        (
            "timeout",
            Field::number()
                .default(10_000)
                .describe("Maximum time for sending log entries, in ms."),
        ),
        ("custom_fields_by_lua", fields_field(scripts)),
    ];
    let fields = fields.into_iter().chain(severity_fields(|field| field));
    PluginSchema::new("loggly", fields.collect())
        .protocols(typedef::PROTOCOLS)
        .described(DESCRIPTOR)
        .on_traffic(
            TrafficEffect::None,
            "host port key tags timeout custom_fields_by_lua log_level successful_severity \
                 client_errors_severity server_errors_severity",
        )
}
