//! Light threads: `ngx.thread`, `ngx.sleep` and `ngx.semaphore`.
//! Light threads run within the call that started them, see [`run`]: they see its request, wait together with
//! it and end with it.

pub(crate) mod semaphore;

use futures_util::{
    FutureExt, StreamExt,
    future::{AbortHandle, Abortable, LocalBoxFuture},
    stream::FuturesUnordered,
};
use mlua::{Error, Function, Lua, MultiValue, Result, Table, UserData, Value, Variadic};
use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    pin::pin,
    rc::Rc,
    task::{Poll, Waker},
    time::Duration,
};

/// For one call. Scripts start some for requests they send at the same time.
const THREADS_MAX: usize = 256;

/// The longest time `ngx.sleep` waits. Longer ones are mistakes in a unit.
const SLEEP_MAX_S: f64 = 86_400.0 * 365.0;

/// The light threads of one call.
#[derive(Default)]
struct Group {
    /// Started since the group was polled.
    new: RefCell<Vec<LocalBoxFuture<'static, ()>>>,
    count: Cell<usize>,
}

/// The group of the call that runs at this moment, as app data of the VM.
#[derive(Default)]
struct Current(RefCell<Option<Rc<Group>>>);

/// Runs a call into Lua that waits, together with the light threads that it starts. Ends when all of them
/// have ended, or at once if the call fails.
pub(crate) async fn run<T>(lua: &Lua, call: impl Future<Output = Result<T>>) -> Result<T> {
    let group = Rc::new(Group::default());
    let mut threads = FuturesUnordered::new();
    let mut call = pin!(call);
    let mut result = None;
    poll_fn(|cx| {
        let outer = replace_current(lua, Some(Rc::clone(&group)));
        if result.is_none()
            && let Poll::Ready(ended) = call.as_mut().poll(cx)
        {
            result = Some(ended);
        }
        let has_failed = matches!(result, Some(Err(_)));
        // Threads start others.
        loop {
            threads.extend(group.new.take());
            while !has_failed && threads.poll_next_unpin(cx) == Poll::Ready(Some(())) {}
            if has_failed || group.new.borrow().is_empty() {
                break;
            }
        }
        replace_current(lua, outer);
        match &result {
            Some(Ok(_)) if !threads.is_empty() => Poll::Pending,
            Some(_) => result.take().map_or(Poll::Pending, Poll::Ready),
            None => Poll::Pending,
        }
    })
    .await
}

fn replace_current(lua: &Lua, group: Option<Rc<Group>>) -> Option<Rc<Group>> {
    match lua.app_data_ref::<Current>() {
        Some(current) => current.0.replace(group),
        None => None,
    }
}

fn current(lua: &Lua) -> Option<Rc<Group>> {
    lua.app_data_ref::<Current>()?.0.borrow().clone()
}

pub(super) fn add_to(lua: &Lua, ngx: &Table) -> Result<()> {
    lua.set_app_data(Current::default());
    let sleep = lua.create_async_function(|_, seconds: f64| async move {
        if !(0.0..=SLEEP_MAX_S).contains(&seconds) {
            let milliseconds = seconds * 1000.0;
            return Err(Error::runtime(format!(
                "invalid sleep duration \"{milliseconds}\""
            )));
        }
        tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
        Ok(())
    })?;
    ngx.raw_set("sleep", sleep)?;
    let thread = lua.create_table()?;
    thread.raw_set("spawn", lua.create_async_function(spawn)?)?;
    thread.raw_set("wait", lua.create_async_function(wait)?)?;
    thread.raw_set("kill", lua.create_function(kill)?)?;
    ngx.raw_set("thread", thread)
}

/// What scripts hold of a light thread.
struct Thread(Rc<State>);

impl UserData for Thread {}

struct State {
    abort: AbortHandle,
    result: RefCell<Option<Result<MultiValue>>>,
    /// Whether the result was taken, or the thread killed.
    finished: Cell<bool>,
    waiting: RefCell<Option<Waker>>,
}

async fn spawn(lua: Lua, (function, args): (Function, MultiValue)) -> Result<Thread> {
    // A script runs without a group until it waits for the first time, and is polled in one from then on.
    let group = poll_fn(|_| match current(&lua) {
        Some(group) => Poll::Ready(group),
        None => Poll::Pending,
    })
    .await;
    if group.count.get() >= THREADS_MAX {
        return Err(Error::runtime(format!("more than {THREADS_MAX} light threads")));
    }
    // Keeps an error as it is: scripts also raise tables.
    let pcall: Function = lua.globals().get("pcall")?;
    let mut args = args;
    args.push_front(Value::Function(function));
    let call = lua.create_thread(pcall)?.into_async::<MultiValue>(args)?;
    let (abort, registration) = AbortHandle::new_pair();
    let state = Rc::new(State {
        abort,
        result: RefCell::default(),
        finished: Cell::default(),
        waiting: RefCell::default(),
    });
    let (own, of_group) = (Rc::clone(&state), Rc::clone(&group));
    group.count.set(group.count.get() + 1);
    let mut thread = async move {
        let result = Abortable::new(call, registration).await;
        of_group.count.set(of_group.count.get() - 1);
        if let Ok(Ok(values)) = &result
            && matches!(values.front(), Some(Value::Boolean(false)))
        {
            let error = values.get(1).and_then(|error| error.to_string().ok());
            tracing::error!(error, "Lua light thread failed");
        }
        *own.result.borrow_mut() = result.ok();
        if let Some(waker) = own.waiting.take() {
            waker.wake();
        }
    }
    .boxed_local();
    // nginx: a light thread runs until it waits for the first time, before `spawn` returns.
    let ended = poll_fn(|cx| Poll::Ready(thread.as_mut().poll(cx).is_ready())).await;
    if !ended {
        group.new.borrow_mut().push(thread);
    }
    Ok(Thread(state))
}

/// Waits for the first of the threads that ends. Returns true and its results, or false and its error.
async fn wait(lua: Lua, threads: Variadic<mlua::UserDataRef<Thread>>) -> Result<MultiValue> {
    if threads.is_empty() {
        return Err(Error::runtime("at least one coroutine should be specified"));
    }
    let result = poll_fn(|cx| {
        // Another thread may also kill one while this one waits.
        if threads.iter().any(|thread| thread.0.finished.get()) {
            return Poll::Ready(lua.pack_multi((Value::Nil, "already waited or killed")));
        }
        for thread in threads.iter() {
            if let Some(result) = thread.0.result.take() {
                thread.0.finished.set(true);
                return Poll::Ready(result);
            }
            *thread.0.waiting.borrow_mut() = Some(cx.waker().clone());
        }
        Poll::Pending
    });
    result.await
}

fn kill(_: &Lua, thread: mlua::UserDataRef<Thread>) -> Result<(Option<u8>, Option<&'static str>)> {
    if thread.0.finished.replace(true) {
        return Ok((None, Some("already waited or killed")));
    }
    if thread.0.result.borrow().is_some() {
        return Ok((None, Some("already terminated")));
    }
    thread.0.abort.abort();
    // nginx: 1 stands for success, here and with sockets.
    Ok((Some(1), None))
}
