//! The Lua VM of a worker. It is made when the worker runs its first script, and replaced if scripts leave it
//! too little memory. Everything of a VM stays on its thread. Plugins with native code have a second one.

use crate::{
    kept::Kept,
    limits,
    modules::{self, threads, timers::CallWrapper},
    phase::Phase,
    runtime::Runtime,
    stage::{self, BackgroundStage, Origin, Stage},
    trust::Trust,
    watchdog::WorkerRun,
};
use futures_util::{
    FutureExt,
    future::{LocalBoxFuture, join_all},
};
use mlua::{Error, Function, LightUserData, Lua, LuaOptions, Result, StdLib, Table, Thread, Value};
use rustc_hash::FxHashMap;
use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    pin::pin,
    rc::Rc,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, Waker},
    time::Duration,
};
use tokio::time::{sleep, timeout};

/// Coroutines kept for the next calls. More requests than this seldom wait in scripts of one worker at once.
const COROUTINES_KEPT: usize = 64;

/// How long timers may take when the node stops: to send log entries, for example. As for background tasks.
const SHUT_DOWN_MAX: Duration = Duration::from_secs(5);

/// After so many calls that ended while they waited, the collector frees what they held, such as sockets.
const ABANDONED_MAX: u32 = 64;

/// A run that adds more to the memory has made large texts, such as bodies. The collector does a little work for
/// each value, however large it is, so a few of them would fill the memory before it has come round.
const LARGE_TEXTS_BYTES: usize = 64 << 10;

/// So much garbage of such texts may stay on each worker. Less would collect a small VM after nearly every body.
const GARBAGE_BYTES: usize = 4 << 20;

/// Scripts that wait on one worker at the same time, with timers. Each takes one of the 8,000 references that
/// a VM has room for, and the others need some to run.
const WAITING_MAX: usize = 6_000;

/// After so many runs, the registry is rid of values that nobody needs. Until then, new ones take their
/// places.
const RUNS_PER_CLEANUP: u64 = 4_096;

/// Runs functions one after the other in one coroutine, because a new one costs as much as a short script.
/// `done` tells the end of a function from the values that it yields itself.
const REPEAT: &str = "
local done = ...
local create, yield = coroutine.create, coroutine.yield
local function repeat_calls(call, ...)
  while true do
    call(...)
    call = yield(done)
  end
end
return function()
  return create(repeat_calls)
end";

pub(crate) struct Vm {
    pub lua: Lua,
    pub runtime: Arc<Runtime>,
    run: Arc<WorkerRun>,
    /// Number of the last run.
    runs: Cell<u64>,
    /// Address of the plugin that `run` names.
    named: Cell<usize>,
    new_coroutine: Function,
    coroutines: RefCell<Vec<Thread>>,
    functions: RefCell<FxHashMap<FunctionKey, KeptFunction>>,
    abandoned: Cell<u32>,
    /// What scripts keep at most: the least used memory that was seen since large texts were collected.
    kept_bytes: Cell<usize>,
    waiting: Rc<Cell<usize>>,
}

/// Counts a script that waits, until it is dropped.
pub(crate) struct Waiting(Rc<Cell<usize>>);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

/// A plugin instance by the address of its [`Origin`], and a phase.
type FunctionKey = (usize, Phase);

struct KeptFunction {
    /// Keeps the address from being used again, and tells whether the instance still exists.
    origin: Weak<Origin>,
    function: Kept,
}

thread_local! {
    /// By their [`Trust`].
    static CURRENT: RefCell<[Option<Rc<Vm>>; 2]> = const { RefCell::new([None, None]) };
}

thread_local! {
    static WORKER: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Scripts count on it that each worker has another number, also when its VM is replaced.
fn worker_number() -> usize {
    static WORKERS: AtomicUsize = AtomicUsize::new(0);
    let number = WORKER.get().unwrap_or_else(|| WORKERS.fetch_add(1, Relaxed));
    WORKER.set(Some(number));
    number
}

/// This thread is no worker and takes no number.
pub(crate) fn without_number() {
    WORKER.set(Some(0));
}

/// What a coroutine yields when its function has ended.
pub(crate) fn done() -> LightUserData {
    static DONE: u8 = 0;
    LightUserData((&raw const DONE).cast_mut().cast())
}

/// The places of modules. Kong: the usual ones come last. A folder stands for the modules in it: without a `?` it
/// would be taken for the file of every module.
pub(crate) fn module_path(own: &str, usual: &str) -> String {
    let places = own.split(';').chain([usual]).filter(|place| !place.is_empty());
    let places = places.map(|place| {
        if place.contains('?') {
            return place.to_owned();
        }
        let folder = place.trim_end_matches('/');
        format!("{folder}/?.lua;{folder}/?/init.lua")
    });
    places.collect::<Vec<_>>().join(";")
}

/// The same for modules in C. The working directory is not among the usual places.
fn library_path(own: &str) -> String {
    let places = own.split(';').chain(["/usr/local/lib/lua/5.1"]);
    let places = places.filter(|place| !place.is_empty()).map(|place| {
        if place.contains('?') {
            return place.to_owned();
        }
        format!("{}/?.so", place.trim_end_matches('/'))
    });
    places.collect::<Vec<_>>().join(";")
}

impl Vm {
    /// The confined VM of this thread.
    pub fn current(runtime: &Arc<Runtime>) -> Result<Rc<Vm>> {
        Vm::with_trust(runtime, Trust::Confined)
    }

    pub fn with_trust(runtime: &Arc<Runtime>, trust: Trust) -> Result<Rc<Vm>> {
        CURRENT.with_borrow_mut(|all| match &mut all[trust as usize] {
            Some(vm) if Arc::ptr_eq(&vm.runtime, runtime) => Ok(Rc::clone(vm)),
            current => {
                let vm = Rc::new(Vm::new(runtime, trust)?);
                vm.watch_timers();
                *current = Some(Rc::clone(&vm));
                Ok(vm)
            }
        })
    }

    fn new(runtime: &Arc<Runtime>, trust: Trust) -> Result<Vm> {
        // Without the compiler, see `limits`.
        let lua = match trust {
            Trust::Confined => Lua::new_with(StdLib::ALL_SAFE ^ StdLib::JIT, LuaOptions::new())?,
            Trust::Native => troop_lua_native::new_vm(),
        };
        lua.set_app_data(trust);
        let limits = &runtime.options.limits;
        lua.set_memory_limit(limits.memory_bytes)?;
        let workers = runtime.options.workers.max(1);
        lua.set_app_data(modules::ngx::WorkerNumber {
            id: worker_number() % workers,
            count: workers,
        });
        lua.set_app_data(modules::NodeNames(Arc::clone(&runtime.names)));
        modules::install(&lua)?;
        let package: Table = lua.globals().get("package")?;
        let usual: String = package.get("path")?;
        package.set("path", module_path(&runtime.options.package_path, &usual))?;
        package.set("cpath", library_path(&runtime.options.package_cpath))?;
        crate::globals::install(&lua, runtime)?;
        crate::sandbox::install(&lua, runtime)?;
        limits::install(&lua, limits.cpu_time)?;
        let new_coroutine = lua.load(REPEAT).set_name("=runtime").call(done())?;
        Ok(Vm {
            lua,
            runtime: Arc::clone(runtime),
            run: runtime.watchdog.watch(),
            runs: Cell::new(0),
            named: Cell::new(0),
            new_coroutine,
            coroutines: RefCell::default(),
            functions: RefCell::default(),
            abandoned: Cell::new(0),
            kept_bytes: Cell::new(0),
            waiting: Rc::default(),
        })
    }

    /// Timers run within the limits too.
    fn watch_timers(self: &Rc<Self>) {
        let vm = Rc::downgrade(self);
        let wrap = move |origin: Option<Arc<Origin>>, mut call: LocalBoxFuture<'static, Result<()>>| {
            let vm = vm.clone();
            let mut stage = BackgroundStage::new(Phase::TIMER, origin);
            poll_fn(move |cx| match vm.upgrade() {
                Some(vm) => vm.run(&mut stage, || call.as_mut().poll(cx)),
                // The VM was replaced, and its timers end with it.
                None => Poll::Ready(Ok(())),
            })
            .boxed_local()
        };
        self.lua.set_app_data(CallWrapper(Box::new(wrap)));
    }

    /// Runs the timers of this thread that still wait, because its last request has ended.
    pub fn shut_down() -> LocalBoxFuture<'static, ()> {
        let all = CURRENT.with_borrow(Clone::clone);
        let ends = all.into_iter().flatten().map(Vm::end_timers);
        join_all(ends).map(drop).boxed_local()
    }

    async fn end_timers(self: Rc<Self>) {
        /// How often scripts that wait are counted.
        const CHECK: Duration = Duration::from_millis(20);
        // The log phases of the last requests may start timers.
        let waiting = async {
            while self.waiting.get() > 0 {
                sleep(CHECK).await;
            }
        };
        _ = timeout(SHUT_DOWN_MAX, waiting).await;
        let left = modules::timers::shut_down(&self.lua, SHUT_DOWN_MAX).await;
        if left > 0 {
            tracing::warn!(left, "Lua timers did not end in time");
        }
    }

    /// Runs a script, or a part of it up to where it waits, within its limits.
    pub fn run<R>(&self, stage: &mut dyn Stage, call: impl FnOnce() -> R) -> R {
        let origin = Arc::as_ptr(stage.origin()).addr();
        if self.named.replace(origin) != origin {
            self.run.set_origin(stage.origin());
        }
        self.runs.set(self.runs.get() + 1);
        if self.runs.get().is_multiple_of(RUNS_PER_CLEANUP) {
            self.lua.expire_registry_values();
        }
        let used_before = self.lua.used_memory();
        self.run.begin(self.runs.get());
        let result = self.limited(|| {
            let phase = stage.phase();
            limits::before_script(phase, stage.origin());
            let result = stage::enter(&mut *stage, call);
            if phase == Phase::TIMER {
                limits::after_timer(stage.origin());
            }
            result
        });
        self.run.end();
        self.collect_large_texts(used_before);
        result
    }

    /// Runs Lua within the limit of time. Preparing a script needs it too.
    pub fn limited<R>(&self, call: impl FnOnce() -> R) -> R {
        limits::within(&self.lua, self.runtime.options.limits.cpu_time, call)
    }

    /// Frees the large texts of this run and of those before it, if they take much of the memory.
    fn collect_large_texts(&self, used_before: usize) {
        let used = self.lua.used_memory();
        if used.saturating_sub(used_before) < LARGE_TEXTS_BYTES {
            return;
        }
        let kept = self.kept_bytes.get().min(used_before);
        self.kept_bytes.set(kept);
        // What scripts keep may be large, and is looked at each time. So garbage may grow with it.
        let rest = self.runtime.options.limits.memory_bytes.saturating_sub(kept);
        if used >= kept + kept.max(GARBAGE_BYTES).min(rest / 2) {
            _ = self.lua.gc_collect();
            self.kept_bytes.set(self.lua.used_memory());
        }
    }

    /// Runs a script without a request, which must not wait.
    pub fn run_alone<R>(&self, origin: &Arc<Origin>, call: impl FnOnce() -> R) -> R {
        let mut stage = BackgroundStage::new(Phase::INIT_WORKER, Some(Arc::clone(origin)));
        self.run(&mut stage, call)
    }

    /// Runs a script without a request, which may wait.
    pub async fn wait_alone<T>(
        &self,
        origin: &Arc<Origin>,
        call: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let mut stage = BackgroundStage::new(Phase::INIT_WORKER, Some(Arc::clone(origin)));
        let mut call = pin!(threads::run(&self.lua, call));
        poll_fn(|cx| self.run(&mut stage, || call.as_mut().poll(cx))).await
    }

    /// As [`Vm::wait_alone`], but returns when the script waits for the first time. The rest runs as a task of
    /// the worker, as timers do.
    pub fn start(self: &Rc<Self>, origin: &Arc<Origin>, call: impl Future<Output = Result<()>> + 'static) {
        let (vm, origin) = (Rc::clone(self), Arc::clone(origin));
        let mut task = async move {
            if let Err(error) = vm.wait_alone(&origin, call).await {
                vm.log_failure(&origin, &error);
            }
        }
        .boxed_local();
        let is_done = task.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        if is_done.is_pending() {
            tokio::task::spawn_local(task);
        }
    }

    pub fn log_failure(&self, origin: &Origin, error: &Error) {
        let error = self.failed(error);
        tracing::error!(plugin = origin.plugin, error, "plugin failed without a request");
    }

    /// A coroutine that runs the function with which it is resumed, and yields [`done`] after it.
    pub fn coroutine(&self) -> Result<Thread> {
        match self.coroutines.borrow_mut().pop() {
            Some(coroutine) => Ok(coroutine),
            None => self.new_coroutine.call(()),
        }
    }

    /// Keeps a coroutine that has yielded [`done`].
    pub fn keep(&self, coroutine: Thread) {
        let mut coroutines = self.coroutines.borrow_mut();
        if coroutines.len() < COROUTINES_KEPT {
            coroutines.push(coroutine);
        }
    }

    /// The function of a plugin instance for a phase, made at its first use on this worker.
    pub fn function(
        &self,
        origin: &Arc<Origin>,
        phase: Phase,
        make: impl FnOnce(&Lua) -> Result<Function>,
    ) -> Result<Function> {
        let key = (Arc::as_ptr(origin).addr(), phase);
        if let Some(kept) = self.functions.borrow().get(&key)
            && let Some(function) = kept.function.get(&self.lua)?
        {
            return Ok(function);
        }
        let function = self.limited(|| make(&self.lua))?;
        let mut functions = self.functions.borrow_mut();
        if functions.len() == functions.capacity() {
            functions.retain(|_, kept| kept.origin.strong_count() > 0);
        }
        let kept = KeptFunction {
            origin: Arc::downgrade(origin),
            function: Kept::new(&self.lua, &function)?,
        };
        functions.insert(key, kept);
        Ok(function)
    }

    /// To be kept as long as a script waits.
    ///
    /// # Errors
    /// Too many wait already.
    pub fn wait(&self) -> Result<Waiting> {
        if self.waiting.get() + modules::timers::running(&self.lua) >= WAITING_MAX {
            return Err(Error::runtime(format!(
                "ended: more than {WAITING_MAX} scripts of this worker wait"
            )));
        }
        self.waiting.set(self.waiting.get() + 1);
        Ok(Waiting(Rc::clone(&self.waiting)))
    }

    /// A call ended while it waited.
    pub fn abandoned(&self) {
        self.abandoned.set(self.abandoned.get() + 1);
        if self.abandoned.get() >= ABANDONED_MAX {
            self.abandoned.set(0);
            _ = self.lua.gc_collect();
        }
    }

    /// The error as scripts see it: `file:line: message`. After one about memory, the garbage is collected. If
    /// that does not help, the next scripts get a new VM, without the state that filled this one.
    pub fn failed(&self, error: &Error) -> String {
        let text = modules::base::error_text(error);
        if text.contains("not enough memory") {
            _ = self.lua.gc_collect();
            let limit = self.runtime.options.limits.memory_bytes;
            if self.lua.used_memory() > limit / 4 * 3 {
                modules::timers::end(&self.lua);
                tracing::error!(
                    limit,
                    "Lua plugins keep too much memory; the worker starts a new VM"
                );
                CURRENT.with_borrow_mut(|all| {
                    for current in all {
                        current.take_if(|vm| vm.lua.weak() == self.lua.weak());
                    }
                });
            }
        }
        text
    }
}

/// Whether a coroutine has ended its function.
pub(crate) fn is_done(yielded: &Value) -> bool {
    matches!(yielded, Value::LightUserData(value) if *value == done())
}

#[cfg(test)]
mod tests {
    use super::module_path;

    #[test]
    fn a_folder_stands_for_the_modules_in_it() {
        assert_eq!(
            module_path("/opt/plugins/;/a/?.lua;;", "./?.lua;/b/?.lua"),
            "/opt/plugins/?.lua;/opt/plugins/?/init.lua;/a/?.lua;./?.lua;/b/?.lua"
        );
    }
}
