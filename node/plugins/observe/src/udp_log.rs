//! `udp-log`: sends a JSON datagram for each request and each session.

mod sink;

use crate::log_queue::{LogPlugin, QueueOptions, Read, fields_field};
use std::sync::Arc;
use troop_plugin_api::{Plugin, Scripts};
use troop_schema::{Category, Descriptor, Effect, Field, PluginSchema, TrafficEffect, typedef};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Telemetry, Effect::Observes)
    .on_traffic(TrafficEffect::None)
    .extra_kib(5)
    .summary("Each request is logged over UDP.");

pub fn plugin(scripts: &Arc<dyn Scripts>) -> impl Plugin + use<> {
    let queue: Read<_> = |_, _| Ok(QueueOptions::single());
    LogPlugin::new("udp-log", 8, schema, queue, sink::Receiver::configure, scripts)
}

/// The schema has the same fields and defaults as Kong's plugin.
fn schema(scripts: &Arc<dyn Scripts>) -> PluginSchema {
    PluginSchema::new(
        "udp-log",
        vec![
            (
                "host",
                typedef::host()
                    .required()
                    .describe("Host name or IP address of the log server."),
            ),
            (
                "port",
                typedef::port().required().describe("Port of the log server."),
            ),
            (
                "timeout",
                Field::number()
                    .default(10_000)
                    .describe("Maximum time for sending log entries, in ms."),
            ),
            ("custom_fields_by_lua", fields_field(scripts)),
        ],
    )
    .protocols(typedef::PROTOCOLS)
    .described(DESCRIPTOR)
    .on_traffic(TrafficEffect::None, "host port timeout custom_fields_by_lua")
}
