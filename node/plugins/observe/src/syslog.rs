//! `syslog`: sends log records to the syslog of the machine.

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
    .extra_kib(5)
    .summary("Each request is logged to syslog.");

pub fn plugin(scripts: &Arc<dyn Scripts>) -> impl Plugin + use<> {
    let queue: Read<_> = |_, _| Ok(QueueOptions::bundled(sink::MESSAGES_MAX));
    LogPlugin::new("syslog", 4, schema, queue, sink::Syslog::configure, scripts)
}

/// The schema has the same fields and defaults as Kong's plugin.
fn schema(scripts: &Arc<dyn Scripts>) -> PluginSchema {
    let facility = Field::string()
        .required()
        .default("user")
        .one_of(sink::FACILITIES.map(|(name, _)| name))
        .describe("Syslog facility of the log entries.");
    let fields = severity_fields(Field::required).into_iter().chain([
        ("custom_fields_by_lua", fields_field(scripts)),
        ("facility", facility),
    ]);
    PluginSchema::new("syslog", fields.collect())
        .protocols(typedef::PROTOCOLS)
        .described(DESCRIPTOR)
        .on_traffic(
            TrafficEffect::None,
            "log_level successful_severity client_errors_severity server_errors_severity \
                 custom_fields_by_lua facility",
        )
}
