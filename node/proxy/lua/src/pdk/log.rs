//! `kong.log` and `ngx.log`, which write a script's messages to the node's log together with the plugin name, file and
//! line.

use crate::{
    headers::{self, request_properties, size},
    nginx::upstream::tries,
    phase::Phase,
    registry_value::RegistryValue,
    stage::{self, on_record, within},
};
use mlua::{Error, Lua, MultiValue, Result, Table, Value};
use tracing::Level;
use troop_plugin_api::LogMask;

/// The length at which log messages are truncated, the same as in OpenResty.
const MESSAGE_MAX_BYTES: usize = 4_096;

/// The maximum number of custom log values that scripts can set for one request. They typically set about ten.
const VALUES_MAX: usize = 1_000;

pub(super) fn new(lua: &Lua) -> Result<Table> {
    let log = lua.create_table()?;
    let write =
        |lua: &Lua, (level, depth, values): (u8, usize, MultiValue)| message(lua, level, depth, values);
    log.raw_set("write", lua.create_function(write)?)?;
    log.raw_set("record", lua.create_function(record)?)?;
    let set = |lua: &Lua, (path, value, mode): (String, Value, String)| {
        let (state, value) = (stage::current_state()?, RegistryValue::new(lua, value)?);
        let mut values = state.log_values.borrow_mut();
        if values.len() >= VALUES_MAX {
            return Err(Error::runtime(format!(
                "more than {VALUES_MAX} values for one log entry"
            )));
        }
        values.push((path, value, mode));
        Ok(())
    };
    log.raw_set("set_value", lua.create_function(set)?)?;
    let values = |lua: &Lua, ()| {
        let state = stage::current_state()?;
        let values = state.log_values.borrow();
        let list = lua.create_table()?;
        for (path, value, mode) in &*values {
            list.raw_push(lua.create_sequence_from([
                Value::String(lua.create_string(path)?),
                value.get_or_copy(lua)?.unwrap_or(Value::Nil),
                Value::String(lua.create_string(mode)?),
            ])?)?;
        }
        Ok(list)
    };
    log.raw_set("values", lua.create_function(values)?)?;
    Ok(log)
}

/// Writes a script's log message. `level` is an nginx log level: 0 to 4 are errors, 5 is warn, 6 notice, 7 info and 8
/// debug.
fn message(lua: &Lua, level: u8, depth: usize, values: MultiValue) -> Result<()> {
    let level = match level {
        0..=4 => Level::ERROR,
        5 => Level::WARN,
        6 | 7 => Level::INFO,
        _ => Level::DEBUG,
    };
    // Check the level before formatting, because most calls are debug messages that are never written.
    let is_written = match level {
        Level::ERROR => tracing::enabled!(Level::ERROR),
        Level::WARN => tracing::enabled!(Level::WARN),
        Level::INFO => tracing::enabled!(Level::INFO),
        _ => tracing::enabled!(Level::DEBUG),
    };
    if !is_written {
        return Ok(());
    }
    let mut text = String::new();
    for value in values {
        if text.len() >= MESSAGE_MAX_BYTES {
            break;
        }
        match &value {
            Value::Nil => text.push_str("nil"),
            value if value.is_null() => text.push_str("null"),
            value => text.push_str(&value.to_string()?),
        }
    }
    let end = text.floor_char_boundary(MESSAGE_MAX_BYTES);
    text.truncate(end);
    let place = lua.inspect_stack(depth, |frame| {
        let file = frame.source().short_src.map(|file| file.into_owned());
        let line = frame.current_line();
        format!("{}:{}", file.unwrap_or_default(), line.unwrap_or_default())
    });
    let place = place.unwrap_or_default();
    let origin = stage::origin();
    let plugin = origin.as_ref().map_or("", |origin| origin.plugin);
    match level {
        Level::ERROR => tracing::error!(plugin, place, "{text}"),
        Level::WARN => tracing::warn!(plugin, place, "{text}"),
        Level::INFO => tracing::info!(plugin, place, "{text}"),
        _ => tracing::debug!(plugin, place, "{text}"),
    }
    Ok(())
}

/// Returns the fields that `kong.log.serialize` cannot get from other PDK functions.
fn record(lua: &Lua, (): ()) -> Result<Table> {
    let fields = lua.create_table()?;
    within(Phase::LOG, |stage| {
        let facts = request_properties(stage)?;
        fields.raw_set("request_id", facts.request_id.as_str())?;
        fields.raw_set("host", facts.host.as_str())?;
        fields.raw_set("port", facts.port)?;
        let mask = on_record(stage, |record| Ok(LogMask::new(record)))?;
        on_record(stage, |record| {
            fields.raw_set("request_size", record.request_body_bytes + size(record.request))?;
            fields.raw_set(
                "response_size",
                record.response_body_bytes + size(record.response),
            )?;
            if let Some(tls) = record.tls {
                let connection = lua.create_table()?;
                connection.raw_set("version", tls.protocol)?;
                connection.raw_set("cipher", tls.cipher)?;
                connection.raw_set("client_verify", tls.client_verify())?;
                fields.raw_set("tls", connection)?;
            }
            fields.raw_set("uri", mask.target(record.request.target()))?;
            fields.raw_set("query", mask.query(&record.query()))?;
            fields.raw_set("status", record.status)?;
            fields.raw_set("client_ip", record.client.to_string())?;
            fields.raw_set("started_at", record.started_at_ms)?;
            fields.raw_set(
                "upstream_uri",
                mask.target(record.upstream_target.unwrap_or_default()),
            )?;
            fields.raw_set("request_ms", record.timing.request_ms)?;
            fields.raw_set("kong_ms", record.timing.gateway_ms)?;
            fields.raw_set("receive_ms", record.timing.receive_ms)?;
            // Kong: the proxy latency is -1 if no request was sent upstream.
            fields.raw_set("proxy_ms", record.timing.upstream_ms.map_or(-1, i64::from))?;
            let statuses = record.attempts.iter().filter_map(|a| a.status.or(a.failed_as));
            let statuses: Vec<_> = statuses.map(|status| status.to_string()).collect();
            fields.raw_set("upstream_status", statuses.join(", "))?;
            fields.raw_set("tries", tries(lua, record.attempts)?)
        })?;
        let request = headers::table(lua, usize::MAX, |visit| {
            headers::each_request(stage, &mut |name, value| visit(name, &mask.header(name, value)))
        })?;
        let response = headers::table(lua, usize::MAX, |visit| {
            headers::each_response(stage, &mut |name, value| visit(name, &mask.header(name, value)))
        })?;
        fields.raw_set("request_headers", request)?;
        fields.raw_set("response_headers", response)
    })?;
    Ok(fields)
}
