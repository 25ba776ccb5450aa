//! The interface to the replicated state. The Admin API and the data plane hold an `Arc<dyn Store>` and know
//! nothing of Raft or RocksDB.
//!
//! Reads run inside a closure on a consistent view, so that no reader can keep an old view alive by accident.
//! Writes are transactions, and need a [`WritableStore`]. Changes are read from the history through a
//! [`Subscription`](crate::Subscription).

#![warn(missing_docs)]

use crate::{
    budget::ConfigBudget,
    entry::{Outcome, RequestId, Txn},
    event::Event,
    history::History,
    key::Key,
    large_commit::LargeCommit,
    revision::Revision,
    row::Row,
    state::{StateError, StateSummary},
};
use futures_util::future::BoxFuture;
use std::{
    iter,
    sync::Arc,
    time::{Duration, Instant},
};
use thiserror::Error;
use tokio::sync::watch;

/// A view could not be read: this node's storage is broken.
pub type ViewError = StateError;

/// A consistent view of the rows at one revision.
pub trait ReadView {
    /// The revision of this view.
    fn revision(&self) -> Revision;

    /// The row under `key`, if there is one.
    ///
    /// # Errors
    /// [`ViewError`] when the storage fails or is damaged.
    fn get(&self, key: &Key) -> Result<Option<Row>, ViewError>;

    /// Up to `limit` rows whose key starts with `prefix` and, if given, is greater than `after`, in key
    /// order.
    ///
    /// # Errors
    /// [`ViewError`] when the storage fails or is damaged.
    fn scan(&self, prefix: &Key, after: Option<&Key>, limit: usize) -> Result<Vec<(Key, Row)>, ViewError>;

    /// The changes that led to this view, as far back as they are kept.
    fn history(&self) -> History<'_>;
}

/// Why a transaction has no outcome.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum ProposeError {
    /// The transaction is larger than a log entry may be. Nothing was written.
    #[error("the change encodes to {bytes} bytes, more than the {limit} that one log entry may have")]
    TooLarge {
        /// Encoded size in bytes.
        bytes: usize,
        /// The limit in bytes, [`ENTRY_MAX_BYTES`](crate::entry::ENTRY_MAX_BYTES).
        limit: usize,
    },
    /// The transaction was not proposed, because there was no leader or no quorum within the deadline. Nothing was
    /// written.
    #[error("no quorum: {0}")]
    Unavailable(String),
    /// The leader refused the transaction, or this node has too many writes in progress or cannot encrypt it. Nothing
    /// was written.
    #[error("{0}")]
    Refused(String),
    /// The transaction needs a feature level that the cluster cannot reach until an operator acts. Nothing was written.
    #[error("{0}")]
    FeatureLevel(String),
    /// The resulting configuration would take too much memory. Nothing was written.
    #[error("{0}")]
    OverBudget(String),
    /// The transaction was proposed, but no reply came. It may have been applied, may be applied later, or may never
    /// be.
    #[error("the outcome of request {request} is unknown: {reason}")]
    Unknown {
        /// Propose the transaction with this id again to learn the outcome.
        request: RequestId,
        /// The last error.
        reason: String,
    },
    /// This node's store has stopped, or was removed from the cluster.
    #[error("the store on this node has stopped: {0}")]
    Stopped(String),
}

/// Why a linearizable read is not possible now.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum ReadError {
    /// No leader or no quorum confirmed the read within the deadline.
    #[error("no quorum: {0}")]
    Unavailable(String),
    /// The required revision was not applied within the deadline.
    #[error("revision {wanted} is not applied here yet; this node is at {applied}")]
    Behind {
        /// The required revision.
        wanted: Revision,
        /// The revision of this node.
        applied: Revision,
    },
    /// This node's store has stopped.
    #[error("the store on this node has stopped: {0}")]
    Stopped(String),
}

/// Why no events were returned.
#[derive(Debug, Error)]
pub enum EventsError {
    /// The events are no longer kept. Read the current state, then continue from its revision.
    #[error("events up to {after} are compacted; the history starts at {floor}")]
    Compacted {
        /// Events after this revision were asked for.
        after: Revision,
        /// First revision whose events are kept in full.
        floor: Revision,
    },
    /// The storage is broken.
    #[error(transparent)]
    View(#[from] ViewError),
}

/// A contiguous part of the history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventPage {
    /// Events of whole revisions, in order.
    pub events: Vec<Event>,
    /// All events up to this revision are in this page or before it.
    pub upto: Revision,
}

/// The replicated state as one node reads it.
pub trait Store: Send + Sync + 'static {
    /// Runs `f` on a consistent view of the local state. Use it only for short reads, because the view is kept alive
    /// while `f` runs.
    fn read_dyn(&self, f: &mut dyn FnMut(&dyn ReadView));

    /// Returns the memory budget that limits the configuration written through this store, if there is one.
    fn budget(&self) -> Option<&Arc<ConfigBudget>> {
        None
    }

    /// Revision and digests of the local state.
    ///
    /// # Errors
    /// [`ViewError`] when the storage fails.
    fn summary(&self) -> Result<StateSummary, ViewError>;

    /// Returns a receiver of the last revision applied on this node.
    fn applied(&self) -> watch::Receiver<Revision>;

    /// Returns how often this process has replaced the state with one that does not continue it, as an edge does when
    /// the cluster has lost changes. Revisions increase only within a generation, and cannot be compared across
    /// generations. A store that wraps another must forward this method.
    fn generation(&self) -> u64 {
        0
    }

    /// Returns a receiver of the progress of large change sets. A store that wraps another must forward this method.
    fn large_commits(&self) -> watch::Receiver<LargeCommit> {
        watch::channel(LargeCommit::default()).1
    }

    /// Predicts the events of the committed entries that wait behind a large change set, as if that change set did not
    /// exist. Such an entry may still be refused, so the prediction may only be used to deny access.
    ///
    /// # Errors
    /// [`ViewError`] when the storage fails.
    fn waiting_events(&self) -> Result<Vec<Event>, ViewError> {
        Ok(Vec::new())
    }

    /// When a revision was applied on this node. `None` if that was long ago or the store does not record it.
    fn applied_at(&self, _revision: Revision) -> Option<Instant> {
        None
    }

    /// Waits until local reads see everything that was acknowledged on any node before this call. Returns the
    /// local revision.
    fn linearize(&self, deadline: Duration) -> BoxFuture<'_, Result<Revision, ReadError>>;

    /// Returns an upper bound for the size in the log of `parts` operations and conditions whose
    /// [`codec::packed_len`](crate::codec::packed_len) is `bytes`. It can exceed `bytes`, because a store may write
    /// them in another form.
    fn log_len(&self, bytes: usize, _parts: usize) -> usize {
        bytes
    }

    /// Events of revisions after `after`, about `limit` of them but always whole revisions.
    ///
    /// # Errors
    /// [`EventsError::Compacted`] when the history no longer reaches back that far.
    fn events(&self, after: Revision, limit: usize) -> Result<EventPage, EventsError>;

    /// Whether no entity changed on this node and nothing was broadcast after `revision`. This is the same check as
    /// [`Guard::UnchangedSince`](crate::Guard::UnchangedSince).
    ///
    /// # Errors
    /// [`ViewError`] when the storage fails.
    fn unchanged_since(&self, revision: Revision) -> Result<bool, ViewError> {
        match self.events(revision, 1) {
            Ok(page) => Ok(page.events.is_empty()),
            Err(EventsError::Compacted { .. }) => Ok(false),
            Err(EventsError::View(error)) => Err(error),
        }
    }
}

/// A store that accepts transactions. Only the cluster's internal maintenance and `troop-writer` hold one, so no other
/// code can change an entity without the writer's validation.
pub trait WritableStore: Store {
    /// Replicates and applies a transaction. When it returns `Applied`, the change is durable on a majority.
    /// It may not yet be applied on *this* node: wait for the outcome's revision where that matters.
    fn propose(&self, txn: Txn, deadline: Duration) -> BoxFuture<'_, Result<Outcome, ProposeError>>;
}

/// Like [`Store::read_dyn`], but returns the result of `f`.
pub fn read<R>(store: &dyn Store, f: impl FnOnce(&dyn ReadView) -> R) -> R {
    let mut f = Some(f);
    let mut out = None;
    store.read_dyn(&mut |view| {
        if let Some(f) = f.take() {
            out = Some(f(view));
        }
    });
    out.expect("invariant: a store runs the closure it is given")
}

/// Iterates over all rows whose key starts with `prefix`, in key order. Only `rows_per_read` rows are in memory at a
/// time. The iterator ends after an error.
pub fn scan_all(
    view: &dyn ReadView,
    prefix: &Key,
    rows_per_read: usize,
) -> impl Iterator<Item = Result<(Key, Row), ViewError>> {
    let mut rows = Vec::<(Key, Row)>::new().into_iter();
    let mut after: Option<Key> = None;
    let mut is_last_read = false;
    iter::from_fn(move || {
        if rows.as_slice().is_empty() && !is_last_read {
            match view.scan(prefix, after.as_ref(), rows_per_read) {
                Ok(found) => {
                    is_last_read = found.len() < rows_per_read;
                    after = found.last().map(|(key, _)| key.clone());
                    rows = found.into_iter();
                }
                Err(error) => {
                    is_last_read = true;
                    return Some(Err(error));
                }
            }
        }
        rows.next().map(Ok)
    })
}

/// Waits until `revision` is applied on this node. The caller sets the deadline.
///
/// # Errors
/// [`ReadError::Stopped`] when the store stops meanwhile.
pub async fn wait_applied(store: &dyn Store, revision: Revision) -> Result<(), ReadError> {
    let mut applied = store.applied();
    match applied.wait_for(|now| *now >= revision).await {
        Ok(_) => Ok(()),
        Err(_) => Err(ReadError::Stopped("it was shut down".into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MemoryStore, Op};

    #[test]
    fn all_rows_of_a_prefix_are_found_however_many_are_read_at_a_time() {
        let put = |key: &Key| Op::Put {
            key: key.clone(),
            value: "{}".into(),
        };
        let routes: Vec<Key> = (1..=5).map(|id| Key::record("routes", &[id])).collect();
        let others = [Key::record("plugins", &[1]), Key::record("services", &[1])];
        let store = MemoryStore::new();
        let txn = Txn {
            request: RequestId {
                client: 1,
                sequence: 1,
            },
            guards: Vec::new(),
            ops: routes.iter().chain(&others).map(put).collect(),
            ensures: Vec::new(),
            stamped_at_ms: 0,
            actor: "test".into(),
        };
        assert!(matches!(store.apply(&txn), Ok(Outcome::Applied(_))));
        let prefix = Key::record("routes", &[]);
        for rows_per_read in 1..=6 {
            let found: Vec<Key> = read(&store, |view| {
                let rows = scan_all(view, &prefix, rows_per_read);
                rows.map(|row| row.unwrap().0).collect()
            });
            assert_eq!(found, routes, "{rows_per_read}");
        }
    }
}
