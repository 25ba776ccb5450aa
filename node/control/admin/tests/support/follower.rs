//! A store as a follower has it: the leader's state is ahead, and the local copy catches up when it must.
//! Both are memory stores that apply the same transactions in the same order, so they agree on every
//! revision.

use futures_util::future::BoxFuture;
use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;
use troop_store::{
    EventPage, EventsError, History, Key, MemoryStore, Outcome, ProposeError, ReadError, ReadView, Revision,
    Row, Store, Txn, ViewError, WritableStore, state_machine::StateSummary,
};

#[derive(Default)]
pub struct Follower {
    leader: MemoryStore,
    local: MemoryStore,
    backlog: Mutex<VecDeque<Txn>>,
    /// The leader does not respond.
    pub cut_off: AtomicBool,
    /// Proposals are applied, but no response comes.
    pub mute: AtomicBool,
    /// The local copy catches up only on [`Follower::catch_up`] or a linearizable read.
    pub slow: AtomicBool,
    /// The number of rows that have been read from the local copy.
    pub rows_read: AtomicUsize,
}

impl Follower {
    pub fn new() -> Arc<Follower> {
        Arc::default()
    }

    /// Writes at the leader; the local copy does not know yet.
    pub fn elsewhere(&self, txn: Txn) -> Outcome {
        let outcome = self.leader.apply(&txn).unwrap();
        self.backlog.lock().unwrap().push_back(txn);
        outcome
    }

    /// Applies what the local copy has missed.
    pub fn catch_up(&self) {
        while let Some(txn) = self.backlog.lock().unwrap().pop_front() {
            self.local.apply(&txn).unwrap();
        }
    }

    fn is(&self, flag: &AtomicBool) -> bool {
        flag.load(Ordering::SeqCst)
    }
}

impl WritableStore for Follower {
    fn propose(&self, txn: Txn, _: Duration) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        Box::pin(async move {
            if self.is(&self.cut_off) {
                return Err(ProposeError::Unavailable("1 of 3 voters answers".into()));
            }
            if self.is(&self.mute) {
                let request = txn.request;
                return Err(ProposeError::Unknown {
                    request,
                    reason: "no answer in time".into(),
                });
            }
            troop_store::memory::check_size(&txn)?;
            let outcome = self.elsewhere(txn);
            if !self.is(&self.slow) {
                self.catch_up();
            }
            Ok(outcome)
        })
    }
}

impl Store for Follower {
    fn read_dyn(&self, f: &mut dyn FnMut(&dyn ReadView)) {
        self.local
            .read_dyn(&mut |view| f(&Counting(view, &self.rows_read)));
    }

    fn summary(&self) -> Result<StateSummary, ViewError> {
        self.local.summary()
    }

    fn applied(&self) -> watch::Receiver<Revision> {
        self.local.applied()
    }

    fn linearize(&self, _: Duration) -> BoxFuture<'_, Result<Revision, ReadError>> {
        Box::pin(async move {
            if self.is(&self.cut_off) {
                return Err(ReadError::Unavailable("1 of 3 voters answers".into()));
            }
            self.catch_up();
            Ok(*self.local.applied().borrow())
        })
    }

    fn events(&self, after: Revision, limit: usize) -> Result<EventPage, EventsError> {
        self.local.events(after, limit)
    }
}

struct Counting<'a>(&'a dyn ReadView, &'a AtomicUsize);

impl ReadView for Counting<'_> {
    fn revision(&self) -> Revision {
        self.0.revision()
    }

    fn get(&self, key: &Key) -> Result<Option<Row>, ViewError> {
        self.1.fetch_add(1, Ordering::SeqCst);
        self.0.get(key)
    }

    fn scan(&self, prefix: &Key, after: Option<&Key>, limit: usize) -> Result<Vec<(Key, Row)>, ViewError> {
        let rows = self.0.scan(prefix, after, limit)?;
        self.1.fetch_add(rows.len(), Ordering::SeqCst);
        Ok(rows)
    }

    fn history(&self) -> History<'_> {
        self.0.history()
    }
}
