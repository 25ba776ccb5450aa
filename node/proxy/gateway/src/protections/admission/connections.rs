//! Tracks the client connections of one worker. When the worker is full, connections without a request are evicted.
//!
//! Connections that never had a request go first (silent ones, slow handshakes, slow request heads), then idle
//! keep-alive connections, the oldest first in each group. Age is counted in ticks, so a pause of the worker does not
//! age connections.

use crate::observe::metrics::WorkerMetrics;
use std::{
    cell::{Cell, RefCell},
    rc::{Rc, Weak},
    sync::Arc,
};
use tokio::task::{AbortHandle, spawn_local};

/// How long a connection without a request is safe from eviction (one second). This is enough for a handshake over a
/// bad link, and for a busy client to send its next request.
const GRACE_TICKS: u64 = 10;
/// A worker with few connection slots shortens the grace period of new connections, so that it can cycle through this
/// many per tick. Other clients wait behind them in the kernel's backlog, which holds a few thousand.
const TURNOVER_PER_TICK: u64 = 200;
/// One eviction pass closes at most the number of open connections divided by this.
const BATCH_DIVISOR: u64 = 32;

pub(crate) struct Connections {
    metrics: Arc<WorkerMetrics>,
    /// The number of connections that have an active request or session.
    busy: Cell<u64>,
    ticks: Cell<u64>,
    spawned: RefCell<Vec<Weak<ConnectionSlot>>>,
}

/// A guard that counts a connection as open until it is dropped.
pub(crate) struct ConnectionSlot {
    all: Rc<Connections>,
    requests: Cell<u32>,
    had_request: Cell<bool>,
    unused_since: Cell<u64>,
    task: RefCell<Option<AbortHandle>>,
}

impl Connections {
    pub fn new(metrics: Arc<WorkerMetrics>) -> Rc<Self> {
        Rc::new(Connections {
            metrics,
            busy: Cell::new(0),
            ticks: Cell::new(0),
            spawned: RefCell::default(),
        })
    }

    /// Serves a connection in a new task, which is aborted if the connection is evicted.
    pub fn spawn<F: Future + 'static>(self: &Rc<Self>, serve: impl FnOnce(Rc<ConnectionSlot>) -> F) {
        let slot = self.add();
        let task = spawn_local(serve(Rc::clone(&slot)));
        slot.task.replace(Some(task.abort_handle()));
        let mut spawned = self.spawned.borrow_mut();
        if spawned.len() as u64 > 2 * self.open() {
            spawned.retain(|slot| slot.strong_count() > 0);
        }
        spawned.push(Rc::downgrade(&slot));
    }

    /// Registers a connection that is never evicted.
    pub fn add(self: &Rc<Self>) -> Rc<ConnectionSlot> {
        self.metrics.accepted.increment();
        Rc::new(ConnectionSlot {
            all: Rc::clone(self),
            requests: Cell::new(0),
            had_request: Cell::new(false),
            unused_since: self.ticks.clone(),
            task: RefCell::default(),
        })
    }

    pub fn open(&self) -> u64 {
        self.metrics.open()
    }

    pub fn busy(&self) -> u64 {
        self.busy.get()
    }

    pub fn tick(&self) {
        self.ticks.set(self.ticks.get() + 1);
    }

    /// Evicts a batch of connections that have no request. They close as soon as the caller yields. Returns false if no
    /// connection has been unused for long enough.
    pub fn close_unused(&self) -> bool {
        let new_grace = (self.open() / TURNOVER_PER_TICK).clamp(1, GRACE_TICKS);
        let may_go = |slot: &Rc<ConnectionSlot>| {
            let grace = if slot.had_request.get() {
                GRACE_TICKS
            } else {
                new_grace
            };
            slot.requests.get() == 0
                && slot.unused_since.get() + grace < self.ticks.get()
                && slot.task.borrow().is_some()
        };
        let spawned = self.spawned.borrow();
        let mut unused: Vec<_> = spawned.iter().filter_map(Weak::upgrade).filter(may_go).collect();
        unused.sort_by_key(|slot| (slot.had_request.get(), slot.unused_since.get()));
        unused.truncate((self.open() / BATCH_DIVISOR).max(1) as usize);
        unused.iter().for_each(|slot| slot.evict());
        !unused.is_empty()
    }
}

impl ConnectionSlot {
    /// Closes the connection as soon as the caller yields, unless it is one that is never evicted.
    pub fn evict(&self) {
        if let Some(task) = self.task.take() {
            task.abort();
            self.all.metrics.evicted.increment();
        }
    }

    /// Marks the connection as busy with one more request. A TCP or UDP session counts as a request that lasts as long
    /// as its connection.
    #[inline]
    pub fn request_started(&self) {
        if self.requests.replace(self.requests.get() + 1) == 0 {
            self.all.busy.set(self.all.busy.get() + 1);
        }
    }

    #[inline]
    pub fn request_ended(&self) {
        if self.requests.replace(self.requests.get() - 1) == 1 {
            self.all.busy.set(self.all.busy.get() - 1);
            self.had_request.set(true);
            self.unused_since.set(self.all.ticks.get());
        }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let all = &self.all;
        all.busy.set(all.busy.get() - u64::from(self.requests.get() > 0));
        all.metrics.closed.increment();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::task::{LocalSet, yield_now};

    #[tokio::test]
    async fn silent_connections_go_first_then_idle_ones_and_busy_ones_never() {
        let test = async {
            let all = Connections::new(Arc::default());
            for _ in 0..3 {
                all.spawn(|slot| async move {
                    let _slot = slot;
                    std::future::pending::<()>().await;
                });
            }
            let slots = all.spawned.borrow().clone();
            let slot = |at: usize| slots[at].upgrade().unwrap();
            slot(0).request_started();
            slot(1).request_started();
            slot(1).request_ended();
            assert!(!all.close_unused(), "all are new");
            (0..=GRACE_TICKS).for_each(|_| all.tick());
            for left in [2, 1] {
                assert!(all.close_unused());
                while all.open() > left {
                    yield_now().await;
                }
                assert_eq!(slots[left as usize].strong_count(), 0);
            }
            assert!(!all.close_unused());
            assert_eq!(all.busy(), 1);
        };
        LocalSet::new().run_until(test).await;
    }
}
