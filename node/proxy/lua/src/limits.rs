//! Ends scripts that run too long without waiting. The VM calls a hook every so many instructions. Once the
//! time is over, the hook fails at every instruction until the script has ended, so that no `pcall` saves it.
//! This needs the interpreter: compiled code would not call the hook.

mod patterns;

use crate::{modules::base, phase::Phase, stage::Origin, trust::is_native};
use mlua::{Error, HookTriggers, Lua, LuaString, Result, Table, Value, VmState, debug::Debug};
use rustix::time::{ClockId, clock_gettime};
use std::{
    cell::Cell,
    fs,
    path::PathBuf,
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};
use troop_runtime::Activity;
use troop_stdx::clock::now_s;
use troop_telemetry::incident::{self, IncidentKind};

/// Usually they take some microseconds. But one instruction can join texts of many megabytes, so it must not be
/// more, or a script with such a loop would run for minutes.
const INSTRUCTIONS: u32 = 1_000;

/// The limit for code that has held up a worker. Hundreds of its requests or timers may be under way already.
const SHORT_TIME: Duration = Duration::from_millis(2);

/// How long that holds for the timers of a plugin. Then one of them may take the whole time again.
const SHORT_TIMERS_S: u64 = 600;

/// When a run has only [`SHORT_TIME`].
#[derive(Clone, Copy)]
enum Shortened {
    Never,
    WhileShed,
    Always,
}

thread_local! {
    static SHORTENED: Cell<Shortened> = const { Cell::new(Shortened::Never) };
    /// The time, and that of the thread's processor, at the first hook of this run.
    static BEGAN: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
    /// The limit that this run has reached.
    static REACHED: Cell<Option<Duration>> = const { Cell::new(None) };
    static ENDED_RUNS: Cell<u32> = const { Cell::new(0) };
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
    let limit = REACHED.get().unwrap_or_else(|| match SHORTENED.get() {
        Shortened::Always => SHORT_TIME,
        Shortened::WhileShed if Activity::runs_shed_site() => SHORT_TIME,
        _ => cpu_time,
    });
    // The first clock is the cheaper one.
    if began.elapsed() < limit || thread_time().saturating_sub(thread_began) < limit {
        return Ok(());
    }
    if REACHED.replace(Some(limit)).is_none() {
        set_hook(lua, 1, cpu_time)?;
    }
    let limit = limit.as_millis();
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

/// Chooses the limit for a script, [`within`] its run.
pub(crate) fn before_script(phase: Phase, origin: &Origin) {
    SHORTENED.set(if phase == Phase::INIT_WORKER {
        // It runs once, and the plugin is of no use without it.
        Shortened::Never
    } else if phase == Phase::TIMER && now_s() < origin.short_timers_until_s.load(Relaxed) {
        Shortened::Always
    } else {
        Shortened::WhileShed
    });
}

/// Timers have no route that could be shed. After one was ended, the others of its plugin get little time.
pub(crate) fn after_timer(origin: &Origin) {
    let Some(limit) = REACHED.get() else { return };
    if limit > SHORT_TIME {
        origin
            .short_timers_until_s
            .store(now_s() + SHORT_TIMERS_S, Relaxed);
    }
    incident::report(IncidentKind::WorkerStuck, origin.plugin, || {
        format!("timers of plugin {} run until they are ended", origin.plugin)
    });
}

/// How many runs the limit has ended on this thread.
pub(crate) fn ended_runs() -> u32 {
    ENDED_RUNS.get()
}

/// Lets the next script run if this one was ended.
fn end(lua: &Lua, cpu_time: Duration) {
    BEGAN.set(None);
    SHORTENED.set(Shortened::Never);
    if REACHED.take().is_none() {
        return;
    }
    ENDED_RUNS.set(ENDED_RUNS.get().wrapping_add(1));
    base::reset_nested(lua);
    if let Err(error) = set_hook(lua, INSTRUCTIONS, cpu_time) {
        tracing::error!(%error, "the time limit of Lua scripts cannot be restored");
    }
    // It fails only if a script has replaced `package`.
    _ = forget_unfinished_modules(lua);
}

/// LuaJIT marks a module that is being loaded with a tiny negative number. If that stayed, no other script could load
/// a sound module in which this one was ended.
fn forget_unfinished_modules(lua: &Lua) -> Result<()> {
    let loaded: Table = lua.globals().raw_get::<Table>("package")?.raw_get("loaded")?;
    loaded.for_each(|name: Value, module: Value| match module {
        Value::Number(mark) if (-1e-300..0.0).contains(&mark) => loaded.raw_set(name, Value::Nil),
        _ => Ok(()),
    })
}
