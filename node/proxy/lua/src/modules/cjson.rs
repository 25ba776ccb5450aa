//! JSON for `cjson.lua`.
//! Between Rust and Lua a whole document goes at once, in the format of LuaJIT's `string.buffer`
//! ([`serialized`]): that is five times as fast as value by value. What this format cannot hold, such as keys
//! that occur twice, is built value by value ([`values`]).

mod parser;
mod serialized;
mod values;
mod writer;

use mlua::{LightUserData, Lua, LuaString, Result, Table, Value};
use parser::DecodeError;

pub(super) fn load(lua: &Lua) -> Result<Value> {
    let native = lua.create_table()?;
    // The document as a serialized value, or nil and an error.
    let parse = |lua: &Lua, (text, max_depth, marks_arrays): (LuaString, usize, bool)| {
        let mut values = serialized::Builder::new(marks_arrays);
        match parser::parse(&text.as_bytes(), max_depth, &mut values) {
            Ok(()) => Ok((Some(lua.create_string(values.finish())?), None)),
            Err(DecodeError::Syntax(message)) => Ok((None, Some(message))),
            Err(DecodeError::Lua(error)) => Err(error),
        }
    };
    native.raw_set("parse", lua.create_function(parse)?)?;
    let build = |lua: &Lua, (text, max_depth, array_mt): (LuaString, usize, Option<Table>)| {
        let mut values = values::Builder::new(lua, array_mt);
        match parser::parse(&text.as_bytes(), max_depth, &mut values) {
            Ok(()) => Ok((values.finish(), None)),
            Err(DecodeError::Syntax(message)) => Ok((Value::Nil, Some(message))),
            Err(DecodeError::Lua(error)) => Err(error),
        }
    };
    native.raw_set("build", lua.create_function(build)?)?;
    // The text of a serialized value, or nil if it has something that needs a closer look.
    let write = |lua: &Lua, args: (LuaString, bool, bool, usize)| {
        let (bytes, escapes_slashes, empty_as_object, precision) = args;
        let written = writer::write(&bytes.as_bytes(), escapes_slashes, empty_as_object, precision);
        written.map(|text| lua.create_string(text)).transpose()
    };
    native.raw_set("write", lua.create_function(write)?)?;
    native.raw_set("empty_array", LightUserData(writer::empty_array()))?;
    Ok(Value::Table(native))
}
