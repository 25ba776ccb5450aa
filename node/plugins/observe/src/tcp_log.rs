//! `tcp-log`: sends a JSON line over TCP for each request and each session.

mod sink;

use crate::log_queue::{LogPlugin, QueueOptions, Read, fields_field};
use std::sync::Arc;
use troop_plugin_api::{Plugin, Scripts};
use troop_plugins_shared::config::{flag, ssl_verify};
use troop_schema::{Category, Descriptor, Effect, Field, PluginSchema, TrafficEffect, typedef};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Telemetry, Effect::Observes)
    .on_traffic(TrafficEffect::None)
    .extra_kib(6)
    .summary("Each request is logged over TCP.");

pub fn plugin(scripts: &Arc<dyn Scripts>) -> impl Plugin + use<> {
    let queue: Read<_> = |_, _| Ok(QueueOptions::single());
    LogPlugin::new("tcp-log", 7, schema, queue, sink::Receiver::configure, scripts)
}

/// The schema has the same fields and defaults as Kong's plugin.
fn schema(scripts: &Arc<dyn Scripts>) -> PluginSchema {
    PluginSchema::new(
        "tcp-log",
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
                    .describe("Timeout for connecting to the log server and for writing to it, in ms."),
            ),
            (
                "keepalive",
                Field::number()
                    .default(60_000)
                    .describe("Time for which an idle connection is kept, in ms."),
            ),
            (
                "tls",
                flag(false)
                    .describe("Whether the connection uses TLS.")
                    .protects_when(true),
            ),
            (
                "tls_sni",
                Field::string()
                    .describe("Server name (SNI) to send in the TLS handshake. If null, `host` is used."),
            ),
            ("ssl_verify", ssl_verify()),
            ("custom_fields_by_lua", fields_field(scripts)),
        ],
    )
    .protocols(typedef::PROTOCOLS)
    .described(DESCRIPTOR)
    .on_traffic(
        TrafficEffect::None,
        "host port timeout keepalive tls tls_sni ssl_verify custom_fields_by_lua",
    )
}
