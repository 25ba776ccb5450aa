//! `ngx.timer`: functions that run later, without a request.
//! They run as tasks of the worker, so a VM with timers must be on a thread with a `LocalSet`. When the
//! gateway stops, [`shut_down`] runs those that still wait at once, with `premature` set. So do timers of code
//! that was replaced meanwhile, when they are due.

use super::{base::error_text, threads};
use crate::stage::{self, Origin};
use futures_util::future::{LocalBoxFuture, ready};
use mlua::{Error, Function, Lua, MultiValue, RegistryKey, Result, Table, Value};
use std::{
    cell::Cell,
    future::poll_fn,
    rc::Rc,
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};
use tokio::{
    sync::{Semaphore, watch},
    time::sleep,
};

/// Kong's limits for one worker.
const PENDING_MAX: usize = 16_384;
const RUNNING_MAX: usize = 4096;

/// Timers start within half of a worker's time, however many are due. Requests wait no longer than this for
/// them.
const TURN: Duration = Duration::from_millis(10);

/// A script computes no longer. If a timer took more time, the process was paused.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Longer delays are mistakes in a unit; beyond it clocks could overflow.
const DELAY_MAX_S: f64 = 86_400.0 * 365.0;

/// `ngx.timer.every` needs a delay, or it would hold the worker.
const EVERY_MIN: Duration = Duration::from_millis(1);

type Call = LocalBoxFuture<'static, Result<()>>;

/// Wraps each call of a timer's function, for whoever watches over the time that scripts take. It gets the
/// plugin instance that started the timer.
pub(crate) struct CallWrapper(pub Box<dyn Fn(Option<Arc<Origin>>, Call) -> Call>);

/// The timers of one VM, as its app data.
struct Timers {
    pending: Cell<usize>,
    running: Cell<usize>,
    /// Whether the worker exits.
    exiting: watch::Sender<bool>,
    /// Timers that are due start one after the other.
    turns: Semaphore,
    /// When the last pause between them ended, and the time that they have taken since then.
    turn: Cell<(Instant, Duration)>,
}

impl Timers {
    /// Waits if the timers before this one have taken their time.
    async fn wait_for_turn(&self) {
        let (started, used) = self.turn.get();
        let since = started.elapsed();
        if since < 2 * used && used >= TURN {
            sleep(PAUSE_MAX.min(2 * used - since)).await;
        }
        if since >= 2 * TURN || used >= TURN {
            self.turn.set((Instant::now(), Duration::ZERO));
        }
    }

    fn record_turn(&self, took: Duration) {
        let (started, used) = self.turn.get();
        self.turn.set((started, used + took));
    }
}

pub(super) fn add_to(lua: &Lua, ngx: &Table) -> Result<()> {
    lua.set_app_data(Rc::new(Timers {
        pending: Cell::new(0),
        running: Cell::new(0),
        exiting: watch::Sender::new(false),
        turns: Semaphore::new(1),
        turn: Cell::new((Instant::now(), Duration::ZERO)),
    }));
    let timer = lua.create_table()?;
    let at = |lua: &Lua, (delay, function, args)| start(lua, delay, false, function, args);
    timer.raw_set("at", lua.create_function(at)?)?;
    let every = |lua: &Lua, (delay, function, args)| start(lua, delay, true, function, args);
    timer.raw_set("every", lua.create_function(every)?)?;
    let pending = |lua: &Lua, ()| Ok(timers(lua).map_or(0, |timers| timers.pending.get()));
    timer.raw_set("pending_count", lua.create_function(pending)?)?;
    let running = |lua: &Lua, ()| Ok(running(lua));
    timer.raw_set("running_count", lua.create_function(running)?)?;
    ngx.raw_set("timer", timer)
}

pub(crate) fn running(lua: &Lua) -> usize {
    timers(lua).map_or(0, |timers| timers.running.get())
}

pub(super) fn is_exiting(lua: &Lua) -> bool {
    timers(lua).is_some_and(|timers| *timers.exiting.borrow())
}

/// Ends the waiting of all timers: the VM is no longer used.
pub(crate) fn end(lua: &Lua) {
    if let Some(timers) = timers(lua) {
        timers.exiting.send_replace(true);
    }
}

/// Ends the waiting of all timers and returns when their functions have ended, or when `within` is over.
/// Returns how many are left.
pub(crate) async fn shut_down(lua: &Lua, within: Duration) -> usize {
    /// How often the timers are counted.
    const CHECK: Duration = Duration::from_millis(20);
    let Some(timers) = timers(lua) else { return 0 };
    end(lua);
    let started = Instant::now();
    loop {
        let left = timers.pending.get() + timers.running.get();
        if left == 0 || started.elapsed() >= within {
            return left;
        }
        sleep(CHECK).await;
    }
}

fn timers(lua: &Lua) -> Option<Rc<Timers>> {
    lua.app_data_ref::<Rc<Timers>>().map(|timers| Rc::clone(&timers))
}

/// One more in a counter for as long as it lives.
struct Counted(Rc<Timers>, fn(&Timers) -> &Cell<usize>);

impl Counted {
    fn new(timers: &Rc<Timers>, counter: fn(&Timers) -> &Cell<usize>) -> Self {
        counter(timers).set(counter(timers).get() + 1);
        Counted(Rc::clone(timers), counter)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let counter = self.1(&self.0);
        counter.set(counter.get() - 1);
    }
}

fn start(
    lua: &Lua,
    delay: f64,
    repeat: bool,
    function: Function,
    args: MultiValue,
) -> Result<(Option<usize>, Option<&'static str>)> {
    if !(0.0..=DELAY_MAX_S).contains(&delay) || (repeat && delay == 0.0) {
        let is_zero = delay == 0.0;
        return Err(Error::runtime(if is_zero {
            "delay cannot be zero"
        } else {
            "invalid delay"
        }));
    }
    let mut delay = Duration::from_secs_f64(delay);
    if repeat {
        delay = delay.max(EVERY_MIN);
    }
    let Some(timers) = timers(lua) else {
        return Ok((None, Some("no timers")));
    };
    if *timers.exiting.borrow() && !delay.is_zero() {
        return Ok((None, Some("process exiting")));
    }
    if timers.pending.get() >= PENDING_MAX {
        return Ok((None, Some("too many pending timers")));
    }
    let pending = Counted::new(&timers, |timers| &timers.pending);
    // In the registry: a VM has room for 8,000 references elsewhere, which all scripts need.
    let kept = lua.create_table_with_capacity(args.len() + 1, 1)?;
    kept.raw_set("count", args.len())?;
    kept.raw_push(function)?;
    for (at, value) in args.into_iter().enumerate() {
        kept.raw_set(at + 2, value)?;
    }
    let kept = lua.create_registry_value(kept)?;
    let (lua, origin) = (lua.clone(), stage::origin());
    tokio::task::spawn_local(async move {
        let mut pending = pending;
        loop {
            let mut exiting = timers.exiting.subscribe();
            let premature = tokio::select! {
                () = sleep(delay) => false,
                _ = exiting.wait_for(|exiting| *exiting) => !delay.is_zero(),
            };
            // As when the worker exits: the code that started the timer was replaced.
            let premature = premature || origin.as_ref().is_some_and(|origin| origin.has_ended());
            call(&lua, &timers, &origin, &kept, premature, pending).await;
            if !repeat || premature {
                return;
            }
            pending = Counted::new(&timers, |timers| &timers.pending);
        }
    });
    // A handle that is true, as scripts expect.
    Ok((Some(1), None))
}

async fn call(
    lua: &Lua,
    timers: &Rc<Timers>,
    origin: &Option<Arc<Origin>>,
    kept: &RegistryKey,
    premature: bool,
    pending: Counted,
) {
    let turn = timers.turns.acquire().await;
    timers.wait_for_turn().await;
    drop(pending);
    // Not before the turn: of timers that are due together, none runs yet.
    if timers.running.get() >= RUNNING_MAX {
        tracing::error!(limit = RUNNING_MAX, "too many running Lua timers; one is skipped");
        return;
    }
    let started = Instant::now();
    let _running = Counted::new(timers, |timers| &timers.running);
    let mut call = match prepare(lua, kept, premature) {
        Ok(call) => match lua.app_data_ref::<CallWrapper>() {
            Some(wrapper) => wrapper.0(origin.clone(), call),
            None => call,
        },
        Err(error) => Box::pin(ready(Err(error))),
    };
    let first = poll_fn(|cx| Poll::Ready(call.as_mut().poll(cx))).await;
    timers.record_turn(started.elapsed());
    drop(turn);
    let result = match first {
        Poll::Ready(result) => result,
        Poll::Pending => call.await,
    };
    if let Err(error) = result {
        // The error may quote a script, which not every role may read.
        troop_telemetry::background::retrying("Lua timers fail", &"see 'Lua timer failed' in the log");
        tracing::error!(error = error_text(&error), "Lua timer failed");
    }
}

fn prepare(lua: &Lua, kept: &RegistryKey, premature: bool) -> Result<Call> {
    let kept: Table = lua.registry_value(kept)?;
    let mut args = MultiValue::new();
    args.push_back(Value::Boolean(premature));
    for at in 0..kept.raw_get("count")? {
        args.push_back(kept.raw_get::<Value>(at + 2)?);
    }
    let (own, function) = (lua.clone(), kept.raw_get::<Function>(1)?);
    Ok(Box::pin(async move {
        let call = own.create_thread(function)?.into_async::<()>(args)?;
        threads::run(&own, call).await
    }))
}
