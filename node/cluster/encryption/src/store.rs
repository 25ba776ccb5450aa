//! The store as the rest of troop sees it. It writes ciphertext to the underlying store, and returns plain text when
//! reading. If a transaction is refused, the index of the failed condition refers to the encrypted transaction, which
//! may have more conditions.

use crate::{
    key_ring::Keys,
    transaction::{PART_GROWTH_BYTES, encrypted},
    view::{DecryptedView, is_plain},
};
use futures_util::future::BoxFuture;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::watch;
use troop_store::{
    Deadline, Event, EventDecoder, EventPage, EventsError, LargeCommit, Outcome, ProposeError, ReadError,
    ReadView, Revision, Store, Txn, ViewError, WritableStore, read, state::StateSummary,
};

pub struct EncryptedStore {
    store: Arc<dyn WritableStore>,
    keys: Arc<Keys>,
}

impl EncryptedStore {
    pub fn new(store: Arc<dyn WritableStore>, keys: Arc<Keys>) -> Arc<Self> {
        Arc::new(EncryptedStore { store, keys })
    }

    fn encrypted(&self, txn: Txn) -> Result<Txn, ProposeError> {
        let encrypted = read(&*self.store, |view| encrypted(txn, view, &self.keys));
        encrypted.map_err(|error| ProposeError::Refused(error.to_string()))
    }

    fn decrypted(&self, events: Vec<Event>) -> Result<Vec<Event>, ViewError> {
        if events.iter().all(is_plain) {
            return Ok(events);
        }
        read(&*self.store, |view| {
            let view = DecryptedView::new(view, &self.keys);
            events.into_iter().map(|event| view.decoded(event)).collect()
        })
    }

    /// Proposes a transaction that has no conditions. Its sender expects it never to be refused, so it is encrypted
    /// again and retried if the data keys have changed in the meantime.
    async fn propose_always(&self, mut txn: Txn, deadline: Duration) -> Result<Outcome, ProposeError> {
        let deadline = Deadline::after(deadline, self.large_commits());
        let remaining = || deadline.remaining();
        loop {
            let stored = self.encrypted(txn.clone())?;
            let outcome = self.store.propose(stored, remaining()).await?;
            if matches!(outcome, Outcome::Applied(_)) {
                return Ok(outcome);
            }
            // Retry with a new request id, because the refusal is recorded under the old one.
            txn.request.client = txn.request.client.wrapping_add(1);
            let current = self.store.linearize(remaining()).await;
            current.map_err(|error| match error {
                ReadError::Unavailable(reason) => ProposeError::Unavailable(reason),
                ReadError::Stopped(reason) => ProposeError::Stopped(reason),
                ReadError::Behind { .. } => ProposeError::Unavailable(error.to_string()),
            })?;
        }
    }
}

impl WritableStore for EncryptedStore {
    fn propose(&self, txn: Txn, deadline: Duration) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        if txn.guards.is_empty() && txn.ensures.is_empty() {
            return Box::pin(self.propose_always(txn, deadline));
        }
        match self.encrypted(txn) {
            Ok(txn) => self.store.propose(txn, deadline),
            Err(error) => Box::pin(async move { Err(error) }),
        }
    }
}

impl Store for EncryptedStore {
    fn read_dyn(&self, f: &mut dyn FnMut(&dyn ReadView)) {
        self.store
            .read_dyn(&mut |view| f(&DecryptedView::new(view, &self.keys)));
    }

    fn summary(&self) -> Result<StateSummary, ViewError> {
        self.store.summary()
    }

    fn generation(&self) -> u64 {
        self.store.generation()
    }

    fn applied(&self) -> watch::Receiver<Revision> {
        self.store.applied()
    }

    fn large_commits(&self) -> watch::Receiver<LargeCommit> {
        self.store.large_commits()
    }

    fn waiting_events(&self) -> Result<Vec<Event>, ViewError> {
        self.decrypted(self.store.waiting_events()?)
    }

    fn applied_at(&self, revision: Revision) -> Option<Instant> {
        self.store.applied_at(revision)
    }

    fn linearize(&self, deadline: Duration) -> BoxFuture<'_, Result<Revision, ReadError>> {
        self.store.linearize(deadline)
    }

    fn log_len(&self, bytes: usize, parts: usize) -> usize {
        let ring = self.keys.last();
        let forms = ring.forms().len();
        if ring.data_keys().is_empty() {
            return bytes;
        }
        // While rows are being rewritten, most operations are repeated for each data key in use.
        (bytes + parts * PART_GROWTH_BYTES) * forms
    }

    fn events(&self, after: Revision, limit: usize) -> Result<EventPage, EventsError> {
        let EventPage { events, upto } = self.store.events(after, limit)?;
        Ok(EventPage {
            events: self.decrypted(events)?,
            upto,
        })
    }

    fn unchanged_since(&self, revision: Revision) -> Result<bool, ViewError> {
        self.store.unchanged_since(revision)
    }
}
