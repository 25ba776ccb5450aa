//! `http-log`: posts log records of requests and sessions to an HTTP endpoint.

mod sink;

use crate::log_queue::{LogPlugin, fields_field, old_queue_fields, queue_field, queue_options};
use serde_json::Value;
use std::sync::Arc;
use troop_export::QueueOptions;
use troop_plugin_api::{Misconfigured, Plugin, Scripts, Setup};
use troop_plugins_shared::config::ssl_verify;
use troop_schema::{Category, Descriptor, Effect, Field, FieldError, PluginSchema, TrafficEffect, typedef};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Telemetry, Effect::Observes)
    .on_traffic(TrafficEffect::None)
    .extra_kib(7)
    .summary("Each request is logged to an HTTP server.")
    .essential("http_endpoint method headers");

/// The number of parallel requests used to clear a backlog. It allows about 3,000 entries per second if the server
/// takes 10 ms. Kong has a queue per worker, so its log servers also receive parallel requests.
const CATCH_UP_SENDERS: usize = 32;

pub fn plugin(scripts: &Arc<dyn Scripts>) -> impl Plugin + use<> {
    LogPlugin::new("http-log", 12, schema, queue, sink::Collector::configure, scripts)
}

/// With a batch size of 1, a backlog is cleared with parallel requests instead of larger batches. A larger batch would
/// be a JSON array, which a server that expects single objects cannot read.
fn queue(setup: &Setup<'_>, plugin: &dyn Plugin) -> Result<QueueOptions, Misconfigured> {
    let mut options = queue_options(setup, plugin)?;
    if options.batch_max == 1 && options.senders == 1 {
        options.catch_up_senders = CATCH_UP_SENDERS;
    }
    Ok(options)
}

/// The schema has the same fields and defaults as Kong's plugin.
fn schema(scripts: &Arc<dyn Scripts>) -> PluginSchema {
    let header = typedef::header_name().match_none([
        ("^[Hh][Oo][Ss][Tt]$", "cannot contain 'Host' header"),
        ("^(?i)content-length$", "cannot contain 'Content-Length' header"),
        ("^(?i)content-type$", "cannot contain 'Content-Type' header"),
    ]);
    let fields =
        vec![
            (
                "http_endpoint",
                typedef::url().required().referenceable().secret().describe(
                    "URL to which log entries are sent. It may include a user name and a password.",
                ),
            ),
            (
                "method",
                Field::string()
                    .default("POST")
                    .one_of(["POST", "PUT", "PATCH"])
                    .describe("HTTP method that is used to send log entries."),
            ),
            (
                "content_type",
                Field::string()
                    .default("application/json")
                    .one_of(["application/json", "application/json; charset=utf-8"])
                    .describe("Value of the header `Content-Type`."),
            ),
            (
                "timeout",
                Field::number()
                    .default(10_000)
                    .describe("Maximum time for sending log entries and reading the response, in ms."),
            ),
            (
                "keepalive",
                Field::number()
                    .default(60_000)
                    .describe("Time for which an idle connection is kept, in ms."),
            ),
            (
                "headers",
                Field::map(header, Field::string().referenceable())
                    .describe("Additional headers to send to the log server."),
            ),
            ("ssl_verify", ssl_verify()),
            ("queue", queue_field()),
            ("custom_fields_by_lua", fields_field(scripts)),
        ];
    let fields = fields.into_iter().chain(old_queue_fields("http-log"));
    PluginSchema::new("http-log", fields.collect())
        .protocols(typedef::PROTOCOLS)
        .config_rule(has_one_authorization)
        .described(DESCRIPTOR)
        .on_traffic(
            TrafficEffect::None,
            "http_endpoint method content_type timeout keepalive headers ssl_verify queue \
                 custom_fields_by_lua retry_count queue_size flush_timeout",
        )
}

fn has_one_authorization(config: &Value) -> Result<(), FieldError> {
    let url = config["http_endpoint"]
        .as_str()
        .and_then(|url| url.split_once("://"));
    let authority = url.and_then(|(_, rest)| rest.split(['/', '?', '#']).next());
    let mut names = config["headers"]
        .as_object()
        .into_iter()
        .flat_map(|headers| headers.keys());
    if authority.is_some_and(|authority| authority.contains('@'))
        && names.any(|name| name.eq_ignore_ascii_case("authorization"))
    {
        return Err(
            "specifying both an 'Authorization' header and user info in 'http_endpoint' is not allowed"
                .into(),
        );
    }
    Ok(())
}
