//! The response functions of `ngx`: status, headers, printed output, and `ngx.exit`.

use crate::{
    headers::{
        self, HEADERS_DEFAULT, each_response_as_sent, each_response_header, header_name, normalized, status,
    },
    modules::bounded_text::BoundedText,
    phase::Phase,
    signal::{self, Signal},
    stage::{Stage, on_exchange, on_response, state, within},
};
use http::{HeaderName, HeaderValue};
use mlua::{Error, Lua, LuaString, MultiValue, Result, Table, Value};
use troop_plugin_api::{Edits, Reply, ReplyBody};

pub(super) fn add_to(lua: &Lua, native: &Table) -> Result<()> {
    let get_status = |_: &Lua, ()| within(Phase::REQUEST, status);
    native.raw_set("status", lua.create_function(get_status)?)?;
    native.raw_set("set_status", lua.create_function(set_status)?)?;
    native.raw_set("header", lua.create_function(header)?)?;
    let set = |_: &Lua, (name, value): (LuaString, Value)| {
        let name = normalized(&name.as_bytes());
        set_header(&name, value)
    };
    native.raw_set("set_header", lua.create_function(set)?)?;
    let all = |lua: &Lua, max: Option<usize>| {
        within(Phase::REQUEST, |stage| {
            headers::table(lua, max.unwrap_or(HEADERS_DEFAULT), |visit| {
                each_response_as_sent(stage, visit)
            })
        })
    };
    native.raw_set("response_headers", lua.create_function(all)?)?;
    native.raw_set("print", lua.create_function(print)?)?;
    native.raw_set("exit", lua.create_function(exit)?)
}

fn set_status(_: &Lua, status: u16) -> Result<()> {
    if !(100..=599).contains(&status) {
        return Err(Error::runtime("the status must be a number between 100 and 599"));
    }
    within(Phase::HEAD, |stage| {
        if stage.phase().is_in(Phase::FILTER) {
            return on_response(stage, |response| {
                response.set_status(status);
                Ok(())
            });
        }
        state(stage)?.status.set(Some(status));
        Ok(())
    })
}

fn header(lua: &Lua, name: LuaString) -> Result<Value> {
    let name = normalized(&name.as_bytes());
    let mut values = Vec::new();
    within(Phase::REQUEST, |stage| {
        each_response_header(stage, &name, &mut |value| values.push(value.to_vec()))
    })?;
    headers::one_or_all(lua, &values)
}

/// The maximum number of values that a script can give one header. `VALUES_MAX_BYTES` limits their total size, to more
/// than any server or client accepts.
const VALUES_MAX: usize = 1_000;
const VALUES_MAX_BYTES: usize = 1 << 20;

/// Converts a Lua string, number, boolean, or a list of these to header values. `nil` gives an empty list.
pub(crate) fn values(value: Value) -> Result<Vec<HeaderValue>> {
    let single = |value: &Value| match value {
        Value::String(text) => headers::header_value(&text.as_bytes()),
        Value::Boolean(_) | Value::Integer(_) | Value::Number(_) => {
            headers::header_value(value.to_string()?.as_bytes())
        }
        other => Err(Error::runtime(format!(
            "invalid header value: got {}, expected string, number, boolean or a list of these",
            other.type_name()
        ))),
    };
    match value {
        Value::Nil => Ok(Vec::new()),
        Value::Table(list) => {
            let (mut values, mut bytes) = (Vec::new(), 0);
            for value in list.sequence_values::<Value>() {
                let value = single(&value?)?;
                bytes += value.len();
                if values.len() >= VALUES_MAX || bytes > VALUES_MAX_BYTES {
                    return Err(Error::runtime("invalid header value: the list is too large"));
                }
                values.push(value);
            }
            Ok(values)
        }
        value => Ok(vec![single(&value)?]),
    }
}

/// Replaces all values of a response header, as nginx does. `name` must already be normalized.
pub(crate) fn set_header(name: &str, value: Value) -> Result<()> {
    let (name, values) = (header_name(name.as_bytes())?, values(value)?);
    within(Phase::HEAD, |stage| {
        change_headers(stage, |edits| replace(edits, &name, values))
    })
}

pub(crate) fn replace(edits: &mut dyn HeaderEdits, name: &HeaderName, values: Vec<HeaderValue>) {
    let mut values = values.into_iter();
    match values.next() {
        None => edits.remove(name.clone()),
        Some(first) => edits.set(name.clone(), first),
    }
    values.for_each(|value| edits.add(name.clone(), value));
}

/// Edits response headers, either on an existing response or as pending edits for a future one.
pub(crate) trait HeaderEdits {
    fn set(&mut self, name: HeaderName, value: HeaderValue);
    fn add(&mut self, name: HeaderName, value: HeaderValue);
    fn remove(&mut self, name: HeaderName);
}

/// Before there is a response, a script only changes the headers that plugins have set so far. As in nginx, headers of
/// the same name from the upstream are still sent as well.
impl HeaderEdits for Edits {
    fn set(&mut self, name: HeaderName, value: HeaderValue) {
        self.withdraw(&name);
        Edits::add(self, name, value);
    }
    fn add(&mut self, name: HeaderName, value: HeaderValue) {
        Edits::add(self, name, value);
    }
    fn remove(&mut self, name: HeaderName) {
        self.withdraw(&name);
    }
}

impl HeaderEdits for troop_plugin_api::Response<'_> {
    fn set(&mut self, name: HeaderName, value: HeaderValue) {
        self.set_header(name, value);
    }
    fn add(&mut self, name: HeaderName, value: HeaderValue) {
        self.add_header(name, value);
    }
    fn remove(&mut self, name: HeaderName) {
        self.remove_header(name);
    }
}

pub(crate) fn change_headers(stage: &mut dyn Stage, change: impl FnOnce(&mut dyn HeaderEdits)) -> Result<()> {
    if stage.phase().is_in(Phase::FILTER) {
        return on_response(stage, |response| {
            change(response);
            Ok(())
        });
    }
    on_exchange(stage, |exchange| {
        change(&mut exchange.response_headers);
        Ok(())
    })
}

/// Appends `values` to the response body that the script prints. `limit` is the maximum size of that body.
fn print(lua: &Lua, (limit, values): (usize, MultiValue)) -> Result<()> {
    let printed = within(Phase::EARLY, |stage| Ok(state(stage)?.printed.borrow().len()))?;
    let mut text = BoundedText::new(limit.saturating_sub(printed));
    for value in values {
        append(lua, value, &mut text, 0)?;
    }
    within(Phase::EARLY, |stage| {
        state(stage)?.printed.borrow_mut().append(&mut text.into_bytes());
        signal::printed();
        Ok(())
    })
}

/// Appends a Lua value to `text` as `ngx.print` does. As in nginx, nested tables are concatenated recursively.
pub(super) fn append(lua: &Lua, value: Value, text: &mut BoundedText, depth: usize) -> Result<()> {
    const DEPTH_MAX: usize = 32;
    match value {
        Value::Table(list) if depth < DEPTH_MAX => list
            .sequence_values::<Value>()
            .try_for_each(|value| append(lua, value?, text, depth + 1)),
        Value::Nil | Value::Boolean(_) => text.push(value.to_string()?.as_bytes()),
        value if value.is_null() => text.push(b"null"),
        value => {
            let kind = value.type_name();
            let joined = lua.coerce_string(value)?;
            let joined = joined.ok_or_else(|| Error::runtime(format!("cannot print a {kind}")))?;
            text.push(&joined.as_bytes())
        }
    }
}

/// Implements `ngx.exit`. Returns whether the script must stop running at this call.
fn exit(_: &Lua, code: i32) -> Result<bool> {
    within(Phase::HEAD, |stage| {
        let status = u16::try_from(code)
            .ok()
            .filter(|status| (200..600).contains(status));
        if stage.phase().is_in(Phase::FILTER) {
            on_response(stage, |response| {
                if let Some(status) = status {
                    response.set_status(status);
                }
                Ok(())
            })?;
            return Ok(signal::ends_response_phase(stage.phase()));
        }
        let state = state(stage)?;
        let has_printed = !state.printed.borrow().is_empty();
        signal::raise(match status {
            // In nginx the head is sent with the first printed output, so `exit` can no longer change the status.
            Some(_) if has_printed => Signal::Respond(Box::new(state.printed_reply())),
            // As in nginx, `exit(200)` after setting `ngx.status` sends that status.
            Some(status) => {
                let status = if status == 200 {
                    state.status.get().unwrap_or(200)
                } else {
                    status
                };
                Signal::Respond(Box::new(Reply {
                    status,
                    headers: Vec::new(),
                    body: ReplyBody::Empty,
                }))
            }
            None if code == -1 => Signal::Respond(Box::new(Reply::empty(500))),
            None => Signal::EndPhase,
        });
        Ok(true)
    })
}
