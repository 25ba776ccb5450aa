//! The keepalive connection pools of one VM, by pool name.
//! A pool holds the most recently used idle connections up to its size, each for a limited time. A pool can also limit
//! the total number of connections, in which case further connect calls wait in its backlog.

use super::{
    state::{Address, Slot, TcpSocket},
    stream::{SocketError, Stream},
};
use mlua::Lua;
use std::{
    cell::{Cell, RefCell},
    collections::{HashMap, VecDeque},
    rc::Rc,
    sync::Arc,
    task::{Context, Waker},
    time::{Duration, Instant},
};
use tokio::{sync::Semaphore, task::yield_now, time::sleep};
use troop_client::PoolSilence;

/// The default number of idle connections per pool, the same as in nginx.
pub(super) const SIZE: usize = 30;

/// The maximum pool size. Each connection uses a file descriptor, so a larger size is a mistake in the script.
const SIZE_MAX: usize = 10_000;

/// The default idle timeout, the same as in nginx. Scripts can raise it up to `IDLE_MAX`, by which time servers have
/// closed the connection anyway.
const IDLE_DEFAULT: Duration = Duration::from_secs(60);
const IDLE_MAX: Duration = Duration::from_secs(3600);

/// How often expired connections are closed.
const PRUNE: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Pools {
    pools: RefCell<HashMap<String, Pool>>,
    /// Whether the task that closes expired connections is running.
    pruned: Cell<bool>,
}

#[derive(Default)]
struct Pool {
    idle: VecDeque<Idle>,
    silence: PoolSilence,
    limit: Option<Limit>,
}

struct Idle {
    stream: Stream,
    address: Address,
    reused: u32,
    expires: Instant,
}

#[derive(Clone)]
struct Limit {
    free: Arc<Semaphore>,
    /// How many connect calls may wait for a slot. As in nginx, the value from the pool's first connection applies to
    /// all later ones.
    backlog: usize,
    waiting: Rc<Cell<usize>>,
}

pub(super) fn install(lua: &Lua) {
    lua.set_app_data(Rc::new(Pools::default()));
}

fn pools(lua: &Lua) -> Option<Rc<Pools>> {
    lua.app_data_ref::<Rc<Pools>>().map(|pools| Rc::clone(&pools))
}

/// Takes the most recently used idle connection that is still valid, and returns it with its reuse count.
pub(super) async fn take(lua: &Lua, name: &str) -> Option<(Stream, u32)> {
    let pools = pools(lua)?;
    if pools.pools.borrow().get(name)?.idle.is_empty() {
        return None;
    }
    // Yield once, so that the Tokio reactor can notice connections that the server has closed.
    yield_now().await;
    let mut pools = pools.pools.borrow_mut();
    let Pool { idle, silence, .. } = pools.get_mut(name)?;
    if silence.is_lasting() {
        idle.clear();
    }
    while let Some(mut connection) = idle.pop_back() {
        let is_valid = connection.expires > Instant::now() && !connection.stream.has_outdated_trust();
        let has_moved =
            matches!(&connection.address, Address::Host(host, _) if connection.stream.has_moved(host));
        if is_valid && !has_moved && is_open(&mut connection.stream) {
            silence.reused();
            return Some((connection.stream, connection.reused));
        }
    }
    None
}

/// Returns whether an idle connection is usable. If it is readable, the server has either closed it or sent unexpected
/// data.
fn is_open(stream: &mut Stream) -> bool {
    let mut cx = Context::from_waker(Waker::noop());
    stream.poll_receive(&mut cx, |_| {}).is_pending()
}

/// Waits for a free slot in a pool that limits its number of connections.
pub(super) async fn slot(lua: &Lua, name: &str, size: usize, backlog: usize) -> Result<Slot, SocketError> {
    struct Waiting(Rc<Cell<usize>>);
    impl Drop for Waiting {
        fn drop(&mut self) {
            self.0.set(self.0.get() - 1);
        }
    }
    let pools = pools(lua).ok_or("closed")?;
    let limit = {
        let mut pools = pools.pools.borrow_mut();
        let pool = pools.entry(name.to_owned()).or_default();
        let new = || Limit {
            free: Arc::new(Semaphore::new(size.clamp(1, SIZE_MAX))),
            backlog,
            waiting: Rc::default(),
        };
        pool.limit.get_or_insert_with(new).clone()
    };
    if let Ok(permit) = Arc::clone(&limit.free).try_acquire_owned() {
        return Ok(Slot { _permit: permit });
    }
    if limit.waiting.get() >= limit.backlog {
        return Err("too many waiting connect operations".to_owned());
    }
    limit.waiting.set(limit.waiting.get() + 1);
    let _waiting = Waiting(Rc::clone(&limit.waiting));
    let permit = limit.free.acquire_owned().await;
    permit
        .map(|permit| Slot { _permit: permit })
        .map_err(|_| "closed".to_owned())
}

/// Implements `setkeepalive`, which returns a socket's connection to its pool.
pub(super) fn keep(
    lua: &Lua,
    socket: &TcpSocket,
    idle_ms: Option<f64>,
    size: Option<usize>,
) -> Result<(), SocketError> {
    let target = socket.target.borrow().clone();
    let (Some(target), Some(pools)) = (target, pools(lua)) else {
        return Err("closed".to_owned());
    };
    let Some(mut stream) = socket.stream.take() else {
        return Err("closed".to_owned());
    };
    if !socket.buffer.borrow().is_empty() {
        socket.close();
        return Err("unread data in buffer".to_owned());
    }
    if !is_open(&mut stream) {
        socket.close();
        return Err("closed".to_owned());
    }
    let idle = match idle_ms {
        None => IDLE_DEFAULT,
        // In nginx, 0 means no idle timeout, so use the maximum.
        Some(0.0) => IDLE_MAX,
        Some(idle_ms) => Duration::try_from_secs_f64(idle_ms / 1000.0).unwrap_or_default(),
    };
    let connection = Idle {
        stream,
        address: target.address,
        reused: socket.reused.get(),
        expires: Instant::now() + idle.min(IDLE_MAX),
    };
    // As in nginx, a `pool_size` passed to `connect` takes precedence over this argument.
    let size = target.pool_size.or(size).unwrap_or(SIZE).min(SIZE_MAX);
    let mut all = pools.pools.borrow_mut();
    let pool = all.entry(target.pool).or_default();
    pool.silence.answered();
    pool.idle.push_back(connection);
    if pool.idle.len() > size {
        pool.idle.pop_front();
    }
    drop(all);
    socket.slot.take();
    if !pools.pruned.replace(true) {
        tokio::task::spawn_local(prune(pools));
    }
    Ok(())
}

/// Periodically closes expired idle connections, and returns once no idle connection is left.
async fn prune(pools: Rc<Pools>) {
    loop {
        sleep(PRUNE).await;
        let now = Instant::now();
        let mut all = pools.pools.borrow_mut();
        all.retain(|_, pool| {
            pool.idle.retain(|connection| connection.expires > now);
            let in_use = pool
                .limit
                .as_ref()
                .is_some_and(|limit| Arc::strong_count(&limit.free) > 1);
            !pool.idle.is_empty() || in_use
        });
        if all.values().all(|pool| pool.idle.is_empty()) {
            pools.pruned.set(false);
            return;
        }
    }
}
