//! Adapts plain LuaJIT to the environment that OpenResty scripts expect. Errors from Rust functions are strings with a
//! source position, a script's coroutines may wait for sockets, `debug` has only its harmless functions, and nothing
//! can exit or block the process.

use crate::trust::is_native;
use mlua::{Error, Function, Lua, Result, Table, Value, debug::Debug};
use std::{io::ErrorKind, path::PathBuf};

/// The error that mlua raises when a function yields where yielding is not allowed, such as in `log` or in a
/// `table.sort` comparator.
const CANNOT_WAIT: &str = "__mlua_async_poll:29: attempt to yield across C-call boundary";

/// OpenResty's message for yielding where it is not allowed. It replaces `CANNOT_WAIT`.
const DISABLED: &str = "API disabled in the current context";

pub(crate) fn load(lua: &Lua) -> Result<()> {
    let native = lua.create_table()?;
    native.raw_set("cannot_wait", CANNOT_WAIT)?;
    native.raw_set("disabled", DISABLED)?;
    native.raw_set("pending", Lua::poll_pending())?;
    native.raw_set("nested", 0)?;
    native.raw_set("is_confined", !is_native(lua))?;
    lua.set_app_data(Counts(native.clone()));
    native.raw_set(
        "text",
        lua.create_function(|lua, value: Value| plain(lua, value))?,
    )?;
    native.raw_set("getinfo", lua.create_function(getinfo)?)?;
    native.raw_set("traceback", lua.create_function(traceback)?)?;
    native.raw_set("source", lua.create_function(source)?)?;
    lua.load(include_str!("base.lua"))
        .set_name("=base")
        .call::<()>(native)
}

/// Reads a Lua source file, and returns either its text or an error message.
fn source(_: &Lua, path: PathBuf) -> Result<(Option<String>, Option<String>)> {
    let name = path.display();
    Ok(match troop_text::read(&path) {
        Ok(text) => (Some(text), None),
        Err(error) if error.kind() == ErrorKind::InvalidData => (None, Some(format!("{name}: {error}"))),
        // Scripts may look for these words of LuaJIT.
        Err(error) => (None, Some(format!("cannot open {name}: {error}"))),
    })
}

/// The table in which `base.lua` counts the depth of nested coroutine resumes. It is stored in the VM's app data.
struct Counts(Table);

/// Resets the depth of nested coroutines. Call this after the time limit has aborted a script, whose coroutines could
/// not decrement the count.
pub(crate) fn reset_nested(lua: &Lua) {
    if let Some(counts) = lua.app_data_ref::<Counts>() {
        _ = counts.0.raw_set("nested", 0);
    }
}

/// The Lua function that compiles scripts from the configuration, inside the sandbox if that is enabled. It is stored
/// in the VM's app data.
pub(crate) struct ConfigurationCompiler(pub Function);

/// Returns the script compiler that `kong.tools.sandbox` uses.
pub(super) fn compiler(lua: &Lua) -> Result<Value> {
    match lua.app_data_ref::<ConfigurationCompiler>() {
        Some(compiler) => Ok(Value::Function(compiler.0.clone())),
        None => Err(Error::runtime("scripts of the configuration cannot be compiled")),
    }
}

fn plain(lua: &Lua, value: Value) -> Result<Value> {
    match value {
        Value::Error(error) => lua.create_string(error_text(&error)).map(Value::String),
        other => Ok(other),
    }
}

/// Formats an error as Lua's standard functions do: `file:line: message`, without a traceback.
pub(crate) fn error_text(error: &Error) -> String {
    let (mut error, mut stack) = (error, None);
    while let Error::CallbackError { traceback, cause } = error {
        (error, stack) = (cause, Some(traceback));
    }
    let message = match error {
        Error::RuntimeError(message) | Error::MemoryError(message) => message.clone(),
        Error::SyntaxError { message, .. } => message.clone(),
        Error::BadArgument { to, pos, cause, .. } => match to {
            Some(name) => format!("bad argument #{pos} to '{name}' ({cause})"),
            None => format!("bad argument #{pos} ({cause})"),
        },
        other => other.to_string(),
    };
    // An error raised by Lua code that one of our Rust functions called already includes its position.
    if let Some((message, stack)) = message.split_once("\nstack traceback:") {
        return match position(stack) {
            Some(position) if message == CANNOT_WAIT => format!("{position}: {DISABLED}"),
            _ => message.to_owned(),
        };
    }
    match stack.and_then(|stack| position(stack)) {
        Some(position) => format!("{position}: {message}"),
        None => message,
    }
}

/// The chunk name prefixes of troop's internal Lua code. Stack frames with these prefixes are skipped when an error
/// position is chosen.
const INTERNAL_CHUNKS: [&str; 8] = [
    "__mlua", "base:", "ffi:", "kong.", "library:", "ngx:", "sandbox:", "scripts:",
];

/// Returns `file:line` of the innermost frame in a traceback that belongs to a user's script.
fn position(traceback: &str) -> Option<&str> {
    let frames = traceback.lines().skip(1).map(str::trim);
    frames
        .filter(|frame| !frame.starts_with("[C]"))
        .find_map(|frame| {
            let (place, _) = frame.split_once(": in ")?;
            let is_ours = INTERNAL_CHUNKS.iter().any(|name| place.starts_with(name));
            (!is_ours).then_some(place)
        })
}

fn traceback(lua: &Lua, (message, level): (Value, Option<usize>)) -> Result<Value> {
    let message = match plain(lua, message)? {
        Value::Nil => None,
        Value::String(text) => Some(text.to_string_lossy()),
        // As in Lua, a message that is not a string is returned unchanged.
        other => return Ok(other),
    };
    let text = lua.traceback(message.as_deref(), level.unwrap_or(1))?;
    Ok(Value::String(text))
}

fn getinfo(lua: &Lua, what: Value) -> Result<Option<Table>> {
    let info = lua.create_table()?;
    if let Value::Function(function) = &what {
        let about = function.info();
        info.raw_set("what", about.what)?;
        info.raw_set("source", about.source)?;
        info.raw_set("short_src", about.short_src)?;
        info.raw_set("linedefined", about.line_defined)?;
        info.raw_set("lastlinedefined", about.last_line_defined)?;
        info.raw_set("nups", about.num_upvalues)?;
        info.raw_set("func", what)?;
        return Ok(Some(info));
    }
    let Some(level) = what.as_usize() else {
        return Err(Error::runtime(
            "bad argument #1 to 'getinfo' (function or level expected)",
        ));
    };
    let fill = |frame: &Debug<'_>| -> Result<()> {
        let (names, source) = (frame.names(), frame.source());
        info.raw_set("name", names.name.as_deref())?;
        info.raw_set("namewhat", names.name_what.unwrap_or_default())?;
        info.raw_set("what", source.what)?;
        info.raw_set("source", source.source.as_deref())?;
        info.raw_set("short_src", source.short_src.as_deref())?;
        info.raw_set("linedefined", source.line_defined)?;
        info.raw_set("lastlinedefined", source.last_line_defined)?;
        info.raw_set("currentline", frame.current_line())?;
        info.raw_set("func", frame.function())
    };
    match lua.inspect_stack(level, fill) {
        Some(filled) => filled.map(|()| Some(info)),
        None => Ok(None),
    }
}
