//! `file-log`: appends a JSON line to a file for each request and each session.

mod sink;

use crate::log_queue::{LogPlugin, QueueOptions, Read, fields_field};
use std::sync::Arc;
use troop_plugin_api::{Plugin, Scripts};
use troop_plugins_shared::config::flag;
use troop_schema::{
    Category, Descriptor, Effect, Field, Masking, PluginSchema, Privilege, TrafficEffect, typedef,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Telemetry, Effect::Observes)
    .on_traffic(TrafficEffect::None)
    .extra_kib(5)
    .summary("Each request is logged to a file.")
    .privilege(Privilege::WritesFiles);

pub fn plugin(scripts: &Arc<dyn Scripts>) -> impl Plugin + use<> {
    let queue: Read<_> = |_, _| Ok(QueueOptions::bundled(sink::LINES_MAX));
    LogPlugin::new("file-log", 9, schema, queue, sink::File::configure, scripts)
}

/// The schema has the same fields and validation rules as Kong's plugin.
fn schema(scripts: &Arc<dyn Scripts>) -> PluginSchema {
    PluginSchema::new(
        "file-log",
        vec![
            (
                "path",
                Field::string()
                    .required()
                    .matches(r"^[^*&%\\`]+$")
                    .err("not a valid filename")
                    .masked(Masking::Url)
                    .describe("Path of the log file on each node."),
            ),
            (
                "reopen",
                flag(false).describe(
                    "Whether the file is reopened for each write. A rotated file is reopened in any case.",
                ),
            ),
            ("custom_fields_by_lua", fields_field(scripts)),
        ],
    )
    .protocols(typedef::PROTOCOLS)
    .described(DESCRIPTOR)
    .on_traffic(TrafficEffect::None, "path reopen custom_fields_by_lua")
}
