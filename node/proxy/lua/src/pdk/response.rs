//! `kong.response`, which reads and changes the response to the client, including the functions that it shares with
//! `kong.service.response`.

use super::request::count;
use crate::{
    headers::{each_response_as_sent, each_response_header, header_name, normalized, status, table},
    nginx::response::{HeaderEdits, change_headers, replace, values},
    phase::Phase,
    signal::{self, Signal},
    stage::{Stage, on_record, on_response, state, within},
};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, header::CONTENT_LENGTH};
use mlua::{Error, Lua, LuaString, Result, Table, Value};
use troop_plugin_api::{Reply, ReplyBody, Source};

type Edit = fn(&mut dyn HeaderEdits, &HeaderName, Vec<HeaderValue>);

pub(super) fn new(lua: &Lua) -> Result<Table> {
    let response = lua.create_table()?;
    let edit = |name: &str, edit: Edit| {
        let change = move |_: &Lua, (name, value): (Value, Value)| {
            let name = checked_name(&name)?;
            if value.is_nil() {
                return Err(Error::runtime(format!(
                    "invalid header value for \"{name}\": got nil, expected string, number, boolean or a list"
                )));
            }
            change_header(&name, values(value)?, edit)
        };
        response.raw_set(name, lua.create_function(change)?)
    };
    edit("set_header", replace)?;
    edit("add_header", |edits, name, values| {
        values
            .into_iter()
            .for_each(|value| edits.add(name.clone(), value));
    })?;
    let clear = |_: &Lua, name: Value| change_header(&checked_name(&name)?, Vec::new(), replace);
    response.raw_set("clear_header", lua.create_function(clear)?)?;
    response.raw_set("set_headers", lua.create_function(set_headers)?)?;

    response.raw_set("get_header", lua.create_function(header)?)?;
    let headers = |lua: &Lua, max: Option<f64>| {
        let max = count(max)?;
        within(Phase::LATE, |stage| {
            table(lua, max, |visit| each_response_as_sent(stage, visit))
        })
    };
    response.raw_set("get_headers", lua.create_function(headers)?)?;
    let get = |_: &Lua, ()| within(Phase::LATE, status);
    response.raw_set("get_status", lua.create_function(get)?)?;
    let get = |_: &Lua, ()| within(Phase::LATE, source);
    response.raw_set("get_source", lua.create_function(get)?)?;
    let get = |_: &Lua, ()| within(Phase::LATE, upstream_status);
    response.raw_set("upstream_status", lua.create_function(get)?)?;
    response.raw_set("upstream_body", lua.create_function(upstream_body)?)?;
    response.raw_set("collect_body", lua.create_function(collect_body)?)?;
    let set = |_: &Lua, body: LuaString| {
        within(Phase::BODY_FILTER, |stage| {
            state(stage)?.collected.take();
            if let Some(chunk) = stage.chunk() {
                chunk.data = body.as_bytes().to_vec().into();
                // Kong: this replaces the whole body, so later chunks are dropped.
                chunk.last = true;
            }
            Ok(())
        })
    };
    response.raw_set("set_raw_body", lua.create_function(set)?)?;
    response.raw_set("respond", lua.create_function(respond)?)?;
    Ok(response)
}

fn checked_name(name: &Value) -> Result<HeaderName> {
    match name {
        // As in nginx, scripts may write `_` for `-` in response header names.
        Value::String(name) => header_name(normalized(&name.as_bytes()).as_bytes()),
        other => Err(Error::runtime(format!(
            "invalid header name: got {}, expected string",
            other.type_name()
        ))),
    }
}

/// Applies an edit to a response header. Kong: changes to `Transfer-Encoding` are ignored, because framing belongs to
/// the connection.
fn change_header(name: &HeaderName, values: Vec<HeaderValue>, edit: Edit) -> Result<()> {
    within(Phase::HEAD, |stage| {
        if name == http::header::TRANSFER_ENCODING {
            return Ok(());
        }
        change_headers(stage, |edits| edit(edits, name, values))
    })
}

fn set_headers(_: &Lua, headers: Table) -> Result<()> {
    headers
        .for_each(|name: Value, value: Value| change_header(&checked_name(&name)?, values(value)?, replace))
}

fn header(lua: &Lua, name: Value) -> Result<Option<LuaString>> {
    let Value::String(name) = name else {
        return Err(Error::runtime("header name must be a string"));
    };
    let name = normalized(&name.as_bytes());
    let mut first = None;
    within(Phase::LATE, |stage| {
        each_response_header(stage, &name, &mut |value| {
            first.get_or_insert_with(|| lua.create_string(value));
        })
    })?;
    first.transpose()
}

/// Implements `kong.response.get_source`. Kong: `error` means that the gateway generated the response because it got no
/// usable one from the upstream.
fn source(stage: &mut dyn Stage) -> Result<&'static str> {
    let source = match stage.phase() {
        Phase::HEADER_FILTER | Phase::RESPONSE => on_response(stage, |response| Ok(response.source()))?,
        Phase::LOG => on_record(stage, |record| Ok(record.source))?,
        _ => {
            let response = state(stage)?.response.borrow().clone();
            response.map_or(Source::Gateway, |response| response.source)
        }
    };
    Ok(match source {
        Source::Upstream => "service",
        Source::Gateway if state(stage)?.has_exited.get() || status(stage)? < 500 => "exit",
        Source::Gateway => "error",
    })
}

/// Returns the upstream's status before any plugin changed it, or `None` if the response did not come from the
/// upstream.
fn upstream_status(stage: &mut dyn Stage) -> Result<Option<u16>> {
    if stage.phase() == Phase::LOG {
        return on_record(stage, |record| {
            Ok(record.attempts.last().and_then(|attempt| attempt.status))
        });
    }
    if let Some(response) = &*state(stage)?.response.borrow() {
        return Ok((response.source == Source::Upstream).then_some(response.upstream_status));
    }
    on_response(stage, |response| {
        Ok((response.source() == Source::Upstream).then_some(response.status()))
    })
}

fn upstream_body(lua: &Lua, (): ()) -> Result<LuaString> {
    let body: Option<Bytes> = within(Phase::LATE, |stage| {
        if stage.phase().is_in(Phase::FILTER) {
            return on_response(stage, |response| Ok(response.body().cloned()));
        }
        let state = state(stage)?;
        let response = state.response.borrow();
        Ok(response.as_ref().and_then(|response| response.body.clone()))
    })?;
    match body {
        Some(body) => lua.create_string(&body),
        None => Err(Error::runtime(
            "service body is only available with buffered proxying \
             (see: kong.service.request.enable_buffering function)",
        )),
    }
}

/// Buffers response body chunks, and returns the whole body at the last one. If the body exceeds `limit`, this and
/// every later call fail, so that a partial body is never taken for the whole. If the script catches the error, the
/// chunks are sent on unchanged.
fn collect_body(lua: &Lua, limit: usize) -> Result<Option<LuaString>> {
    within(Phase::BODY_FILTER, |stage| {
        let state = state(stage)?;
        let mut collected = state.collected.borrow_mut();
        let Some(chunk) = stage.chunk() else {
            return Ok(None);
        };
        if state.is_body_too_large.get() || collected.len() + chunk.data.len() > limit {
            state.is_body_too_large.set(true);
            collected.extend(&chunk.data);
            chunk.data = std::mem::take(&mut *collected).into();
            return Err(Error::runtime(format!(
                "the response body is larger than {limit} bytes"
            )));
        }
        if !chunk.last {
            collected.extend(&chunk.data);
            chunk.data.clear();
            return Ok(None);
        }
        if !collected.is_empty() {
            collected.extend(&chunk.data);
            chunk.data = std::mem::take(&mut *collected).into();
        }
        lua.create_string(&chunk.data).map(Some)
    })
}

/// Ends the request with a response from the script. `kind` is the content type of `body`. If `kind` is nil, the body
/// is an error message, which is sent in the format that the client accepts. Returns whether the script must stop
/// running at this call.
fn respond(
    _: &Lua,
    (status, headers, body, kind): (u16, Option<Table>, Option<LuaString>, Option<String>),
) -> Result<bool> {
    let mut reply = Reply::empty(status);
    if let Some(headers) = headers {
        headers.for_each(|name: Value, value: Value| {
            let name = checked_name(&name)?;
            reply.headers.retain(|(candidate, _)| *candidate != name);
            let values = values(value)?.into_iter();
            reply.headers.extend(values.map(|value| (name.clone(), value)));
            Ok(())
        })?;
    }
    reply.body = match (body, kind) {
        (None, _) => ReplyBody::Empty,
        (Some(message), None) => ReplyBody::Message(message.to_string_lossy().into()),
        (Some(body), Some(kind)) => ReplyBody::Exact {
            content_type: Some(troop_stdx::header_value(kind).map_err(Error::external)?)
                .filter(|kind| !kind.is_empty()),
            bytes: body.as_bytes().to_vec().into(),
        },
    };
    // Kong: `Content-Length` is already set when header filters run.
    if let ReplyBody::Exact { bytes, .. } = &reply.body
        && !matches!(status, 204 | 304)
        && reply.headers.iter().all(|(name, _)| name != CONTENT_LENGTH)
    {
        reply.headers.push((CONTENT_LENGTH, bytes.len().into()));
    }
    within(Phase::HEAD, |stage| {
        state(stage)?.has_exited.set(true);
        if stage.phase().is_in(Phase::FILTER) {
            on_response(stage, |response| {
                response.respond(reply);
                Ok(())
            })?;
            return Ok(signal::ends_response_phase(stage.phase()));
        }
        signal::raise(Signal::Respond(Box::new(reply)));
        Ok(true)
    })
}
