//! Ends scripts that run too long without waiting. The VM calls a hook every so many instructions. Once the
//! time is over, the hook fails at every instruction until the script has ended, so that no `pcall` saves it.
//! This needs the interpreter: compiled code would not call the hook.

mod patterns;

use crate::{modules::base, trust::is_native};
use mlua::{Error, HookTriggers, Lua, LuaString, Result, Value, VmState, debug::Debug};
use rustix::time::{ClockId, clock_gettime};
use std::{
    cell::Cell,
    fs,
    path::PathBuf,
    time::{Duration, Instant},
};

/// Usually they take some microseconds. But one instruction can join texts of many megabytes, so it must not be
/// more, or a script with such a loop would run for minutes.
const INSTRUCTIONS: u32 = 1_000;

thread_local! {
    /// The time, and that of the thread's processor, at the first hook of this run.
    static BEGAN: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
    static IS_OVER: Cell<bool> = const { Cell::new(false) };
}

/// Every run of a script on this VM must be [`within`] the limit.
pub(crate) fn install(lua: &Lua, cpu_time: Duration) -> Result<()> {
    let native = lua.create_table()?;
    native.raw_set(
        "arch",
        if cfg!(target_arch = "aarch64") {
            "arm64"
        } else {
            "x64"
        },
    )?;
    let may_block =
        |_: &Lua, path: PathBuf| Ok(fs::metadata(path).is_ok_and(|file| !file.is_file() && !file.is_dir()));
    native.raw_set("may_block", lua.create_function(may_block)?)?;
    let metafield = |_: &Lua, (value, name): (Value, LuaString)| match value {
        Value::Table(table) => table
            .metatable()
            .map_or(Ok(Value::Nil), |meta| meta.raw_get(name)),
        _ => Ok(Value::Nil),
    };
    let find = move |lua: &Lua, (text, pattern, init): (LuaString, LuaString, Option<i64>)| {
        patterns::find(lua, &text.as_bytes(), &pattern.as_bytes(), init, &|| {
            check(lua, cpu_time)
        })
    };
    native.raw_set("find", lua.create_function(find)?)?;
    let write = |_: &Lua, (is_error, text): (bool, LuaString)| {
        if is_error {
            troop_telemetry::write_stderr(&text.as_bytes());
        } else {
            troop_telemetry::write_stdout(&text.as_bytes());
        }
        Ok(())
    };
    native.raw_set("write", lua.create_function(write)?)?;
    native.raw_set("is_confined", !is_native(lua))?;
    native.raw_set("metafield", lua.create_function(metafield)?)?;
    lua.load(include_str!("limits/library.lua"))
        .set_name("=library")
        .call::<()>(native)?;
    set_hook(lua, INSTRUCTIONS, cpu_time)
}

fn set_hook(lua: &Lua, instructions: u32, cpu_time: Duration) -> Result<()> {
    lua.set_global_hook(
        HookTriggers::new().every_nth_instruction(instructions),
        move |lua: &Lua, _: &Debug<'_>| check(lua, cpu_time).map(|()| VmState::Continue),
    )
}

/// Fails if the script has run too long. Functions that can take long call it from time to time.
fn check(lua: &Lua, cpu_time: Duration) -> Result<()> {
    let Some((began, thread_began)) = BEGAN.get() else {
        BEGAN.set(Some((Instant::now(), thread_time())));
        return Ok(());
    };
    // The first clock is the cheaper one.
    if began.elapsed() < cpu_time || thread_time().saturating_sub(thread_began) < cpu_time {
        return Ok(());
    }
    if !IS_OVER.replace(true) {
        set_hook(lua, 1, cpu_time)?;
    }
    let limit = cpu_time.as_millis();
    Err(Error::runtime(format!(
        "ended: it ran for {limit} ms without waiting"
    )))
}

/// The processor's time of this thread: a busy machine must not end scripts.
fn thread_time() -> Duration {
    let now = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(
        now.tv_sec.try_into().unwrap_or_default(),
        now.tv_nsec.try_into().unwrap_or_default(),
    )
}

/// Gives `call` its own time: neither does the time before it count against it, nor its time against what follows.
pub(crate) fn within<R>(lua: &Lua, cpu_time: Duration, call: impl FnOnce() -> R) -> R {
    BEGAN.set(None);
    let result = call();
    end(lua, cpu_time);
    result
}

/// Lets the next script run if this one was ended.
fn end(lua: &Lua, cpu_time: Duration) {
    BEGAN.set(None);
    if !IS_OVER.replace(false) {
        return;
    }
    base::reset_nested(lua);
    if let Err(error) = set_hook(lua, INSTRUCTIONS, cpu_time) {
        tracing::error!(%error, "the time limit of Lua scripts cannot be restored");
    }
}
