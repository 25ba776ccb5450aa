//! Reads request and response headers in any phase, including the edits that plugins have made so far.

use crate::{
    phase::Phase,
    request_copies::RequestProperties,
    stage::{Stage, on_exchange, on_record, on_response, state},
};
use http::{HeaderName, HeaderValue, Version};
use mlua::{Error, Lua, LuaString, Result, Table, Value};
use percent_encoding::percent_encode_byte;
use std::rc::Rc;
use troop_plugin_api::{Edits, Head, Identity};

/// The maximum number of headers returned in one table, unless the script passes another limit, up to `HEADERS_MAX`.
/// Kong uses the same two numbers.
pub(crate) const HEADERS_DEFAULT: usize = 100;
pub(crate) const HEADERS_MAX: usize = 1_000;

/// Normalizes a header name from a script, by converting it to lower case and replacing `_` with `-`.
pub(crate) fn normalized(name: &[u8]) -> String {
    let bytes = name.iter().map(|byte| match byte {
        b'_' => b'-',
        byte => byte.to_ascii_lowercase(),
    });
    bytes.map(char::from).collect()
}

pub(crate) fn header_name(name: &[u8]) -> Result<HeaderName> {
    HeaderName::from_bytes(name).map_err(|_| {
        let name = String::from_utf8_lossy(name);
        Error::runtime(format!("invalid header name \"{name}\""))
    })
}

/// Converts bytes to a header value. As in nginx, control characters are percent-encoded, so that a value with a line
/// break does not fail the request.
pub(crate) fn header_value(value: &[u8]) -> Result<HeaderValue> {
    HeaderValue::from_bytes(value)
        .or_else(|_| {
            troop_stdx::header_value(escaped(value, |byte| byte.is_ascii_control() && byte != b'\t'))
        })
        .map_err(Error::external)
}

pub(crate) fn escaped(text: &[u8], is_unsafe: fn(u8) -> bool) -> Vec<u8> {
    let mut escaped = Vec::with_capacity(text.len());
    for &byte in text {
        if is_unsafe(byte) {
            escaped.extend(percent_encode_byte(byte).bytes());
        } else {
            escaped.push(byte);
        }
    }
    escaped
}

/// Runs `read` with the request head as it was received.
pub(crate) fn request_head<R>(stage: &mut dyn Stage, read: impl FnOnce(&dyn Head) -> Result<R>) -> Result<R> {
    match stage.phase() {
        Phase::HEADER_FILTER | Phase::RESPONSE => on_response(stage, |response| read(response.request())),
        Phase::LOG => on_record(stage, |record| read(record.request)),
        Phase::BODY_FILTER => match &*state(stage)?.response.borrow() {
            Some(copy) => read(&copy.request),
            None => Err(Error::runtime("the request is not known in this phase")),
        },
        _ => on_exchange(stage, |exchange| read(exchange.request.arrived())),
    }
}

/// Runs `read` with the request head and the header edits that plugins have made so far.
pub(crate) fn changed_request(stage: &mut dyn Stage, read: impl FnOnce(&dyn Head, &Edits)) -> Result<()> {
    match stage.phase() {
        Phase::HEADER_FILTER | Phase::RESPONSE => on_response(stage, |response| {
            read(response.request(), response.request_edits());
            Ok(())
        }),
        Phase::LOG => on_record(stage, |record| {
            read(record.request, record.request_edits);
            Ok(())
        }),
        // The saved copy of the request head already includes the edits.
        Phase::BODY_FILTER => request_head(stage, |head| {
            read(head, &Edits::new());
            Ok(())
        }),
        _ => on_exchange(stage, |exchange| {
            read(exchange.request.arrived(), &exchange.request.edits().headers);
            Ok(())
        }),
    }
}

/// Calls `visit` for each value of a request header. `name` must already be normalized.
pub(crate) fn each_request_header(
    stage: &mut dyn Stage,
    name: &str,
    visit: &mut dyn FnMut(&[u8]),
) -> Result<()> {
    changed_request(stage, |head, edits| edits.each_of(head, name, visit))
}

/// Like [`each_request_header`], but as in nginx, falls back to headers that are spelled with `_` instead of `-`. There
/// is no fallback if a plugin set or removed the header, because the client must not be able to bypass that edit.
pub(crate) fn each_request_header_like(
    stage: &mut dyn Stage,
    name: &str,
    visit: &mut dyn FnMut(&[u8]),
) -> Result<()> {
    changed_request(stage, |head, edits| {
        let mut is_found = false;
        edits.each_of(head, name, &mut |value| {
            is_found = true;
            visit(value);
        });
        if is_found || !name.contains('-') || edits.touches(name) {
            return;
        }
        let is_same = |(actual, wanted): (u8, u8)| actual == wanted || (actual, wanted) == (b'_', b'-');
        edits.each(head, &mut |actual, value| {
            if actual.len() == name.len() && actual.bytes().zip(name.bytes()).all(is_same) {
                visit(value);
            }
        });
    })
}

/// Calls `visit` for each request header.
pub(crate) fn each_request(stage: &mut dyn Stage, visit: &mut dyn FnMut(&str, &[u8])) -> Result<()> {
    changed_request(stage, |head, edits| edits.each(head, visit))
}

/// An empty response head, to which header edits are applied while there is no response yet.
struct NoHead;

impl Head for NoHead {
    fn method(&self) -> &str {
        ""
    }
    fn target(&self) -> &str {
        ""
    }
    fn first(&self, _: &str) -> Option<&[u8]> {
        None
    }
    fn each_of(&self, _: &str, _: &mut dyn FnMut(&[u8])) {}
    fn each(&self, _: &mut dyn FnMut(&str, &[u8])) {}
}

/// Calls `visit` for each response header.
pub(crate) fn each_response(stage: &mut dyn Stage, visit: &mut dyn FnMut(&str, &[u8])) -> Result<()> {
    match stage.phase() {
        Phase::HEADER_FILTER | Phase::RESPONSE => on_response(stage, |response| {
            response.each(visit);
            Ok(())
        }),
        Phase::LOG => on_record(stage, |record| {
            record.response.each(visit);
            Ok(())
        }),
        Phase::BODY_FILTER => {
            if let Some(copy) = &*state(stage)?.response.borrow() {
                copy.head.each(visit);
            }
            Ok(())
        }
        _ => on_exchange(stage, |exchange| {
            exchange.response_headers.each(&NoHead, visit);
            Ok(())
        }),
    }
}

/// Like [`each_response`], but as in nginx, `header_filter` also sees the `Connection` header, which the gateway adds
/// later.
pub(crate) fn each_response_as_sent(stage: &mut dyn Stage, visit: &mut dyn FnMut(&str, &[u8])) -> Result<()> {
    let mut has_connection = false;
    each_response(stage, &mut |name, value| {
        has_connection |= name == "connection";
        visit(name, value);
    })?;
    if stage.phase() != Phase::HEADER_FILTER {
        return Ok(());
    }
    on_response(stage, |response| {
        let mut version = Version::HTTP_2;
        response.read_info(&mut |info| version = info.version);
        if !has_connection && version < Version::HTTP_2 {
            let asked = response.request().first("connection").unwrap_or_default();
            let stays = asked.eq_ignore_ascii_case(b"keep-alive")
                || (version == Version::HTTP_11 && !asked.eq_ignore_ascii_case(b"close"));
            visit("connection", if stays { b"keep-alive" } else { b"close" });
        }
        Ok(())
    })
}

/// Calls `visit` for each value of a response header. `name` must already be normalized.
pub(crate) fn each_response_header(
    stage: &mut dyn Stage,
    name: &str,
    visit: &mut dyn FnMut(&[u8]),
) -> Result<()> {
    if stage.phase().is_in(Phase::FILTER) {
        return on_response(stage, |response| {
            response.each_header(name, visit);
            Ok(())
        });
    }
    each_response(stage, &mut |actual, value| {
        if actual == name {
            visit(value);
        }
    })
}

/// Builds a Lua table of at most `max` headers, in which a repeated header has a list of values. The caller must set
/// the metatable that makes lookups case-insensitive.
pub(crate) fn table(
    lua: &Lua,
    max: usize,
    each: impl FnOnce(&mut dyn FnMut(&str, &[u8])) -> Result<()>,
) -> Result<Table> {
    let table = lua.create_table()?;
    let (mut count, mut result) = (0, Ok(()));
    each(&mut |name, value| {
        count += 1;
        if count <= max && result.is_ok() {
            result = lua
                .create_string(value)
                .and_then(|value| add(lua, &table, name, value));
        }
    })?;
    result.map(|()| table)
}

fn add(lua: &Lua, table: &Table, name: &str, value: LuaString) -> Result<()> {
    match table.raw_get(name)? {
        Value::Nil => table.raw_set(name, value),
        Value::Table(list) => list.raw_push(value),
        single => table.raw_set(name, lua.create_sequence_from([single, Value::String(value)])?),
    }
}

/// Converts the values of one header to Lua: nil for no value, a string for one, and a list for several.
pub(crate) fn one_or_all(lua: &Lua, values: &[Vec<u8>]) -> Result<Value> {
    match values {
        [] => Ok(Value::Nil),
        [value] => lua.create_string(value).map(Value::String),
        _ => {
            let values = values.iter().map(|value| lua.create_string(value));
            let values = values.collect::<Result<Vec<_>>>()?;
            lua.create_sequence_from(values).map(Value::Table)
        }
    }
}

/// Returns the size of the headers in bytes, as HTTP/1.1 would encode them.
pub(crate) fn size(head: &dyn Head) -> u64 {
    let mut bytes = 0;
    head.each(&mut |name, value| bytes += name.len() + value.len() + 4);
    bytes as u64
}

/// Returns the properties of the request. Works in any phase.
pub(crate) fn request_properties(stage: &mut dyn Stage) -> Result<Rc<RequestProperties>> {
    let state = state(stage)?;
    let (known, phase) = (state.facts.borrow().clone(), stage.phase());
    // Properties that were cached during `rewrite` have no route yet, so they are read again in phases that can supply
    // the route.
    let is_last = phase != Phase::ACCESS && !phase.is_in(Phase::FILTER);
    if let Some(facts) = known.as_ref().filter(|facts| facts.route.is_some() || is_last) {
        return Ok(Rc::clone(facts));
    }
    let unknown = || Error::runtime("not known in this phase");
    let facts = match stage.phase() {
        Phase::HEADER_FILTER | Phase::RESPONSE => on_response(stage, |response| {
            let mut facts = None;
            response.read_info(&mut |info| facts = Some(RequestProperties::of(info)));
            facts.or_else(|| known.as_deref().cloned()).ok_or_else(unknown)
        })?,
        Phase::LOG => on_record(stage, |record| Ok(RequestProperties::of_record(record)))?,
        Phase::BODY_FILTER => return Err(unknown()),
        _ => on_exchange(stage, |exchange| Ok(RequestProperties::of(&exchange.info)))?,
    };
    let facts = Rc::new(facts);
    *state.facts.borrow_mut() = Some(Rc::clone(&facts));
    Ok(facts)
}

/// Returns the identity of the authenticated client, if any.
pub(crate) fn identity(stage: &mut dyn Stage) -> Result<Option<Identity>> {
    if let Some(identity) = stage.shared().late_identity() {
        return Ok(identity);
    }
    match stage.phase() {
        Phase::HEADER_FILTER | Phase::RESPONSE => {
            on_response(stage, |response| Ok(response.identity().cloned()))
        }
        Phase::LOG => on_record(stage, |record| Ok(record.identity.cloned())),
        Phase::BODY_FILTER => {
            let state = state(stage)?;
            let response = state.response.borrow();
            Ok(response.as_ref().and_then(|response| response.identity.clone()))
        }
        _ => on_exchange(stage, |exchange| Ok(exchange.identity().cloned())),
    }
}

/// Returns the current response status, or 0 if there is none yet.
pub(crate) fn status(stage: &mut dyn Stage) -> Result<u16> {
    match stage.phase() {
        Phase::HEADER_FILTER | Phase::RESPONSE => on_response(stage, |response| Ok(response.status())),
        Phase::LOG => on_record(stage, |record| Ok(record.status)),
        Phase::BODY_FILTER => {
            let state = state(stage)?;
            let response = state.response.borrow();
            Ok(response.as_ref().map_or(0, |response| response.status))
        }
        _ => Ok(state(stage)?.status.get().unwrap_or(0)),
    }
}
