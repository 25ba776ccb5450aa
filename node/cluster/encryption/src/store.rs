//! The store as the rest of the program sees it. It writes ciphertext to the store below and reads plain text. If
//! the conditions of a transaction do not hold, the number in its outcome counts them in their stored form.

use crate::{
    key_ring::Keys,
    transaction::{PART_GROWTH_BYTES, encrypted},
    view::DecryptedView,
};
use futures_util::future::BoxFuture;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::watch;
use troop_store::{
    EventDecoder, EventPage, EventsError, Outcome, ProposeError, ReadError, ReadView, Revision, Store, Txn,
    ViewError, WritableStore, read, state::StateSummary,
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

    /// For a transaction without conditions. Its sender relies on it that it is never refused, so it is encrypted
    /// again if the data keys changed meanwhile.
    async fn propose_always(&self, mut txn: Txn, deadline: Duration) -> Result<Outcome, ProposeError> {
        let until = Instant::now() + deadline;
        let remaining = || until.saturating_duration_since(Instant::now());
        loop {
            let stored = self.encrypted(txn.clone())?;
            let outcome = self.store.propose(stored, remaining()).await?;
            if matches!(outcome, Outcome::Applied(_)) {
                return Ok(outcome);
            }
            // That it was refused is recorded for its id.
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
        // While rows are rewritten, most operations are about each form.
        (bytes + parts * PART_GROWTH_BYTES) * forms
    }

    fn events(&self, after: Revision, limit: usize) -> Result<EventPage, EventsError> {
        let EventPage { events, upto } = self.store.events(after, limit)?;
        if events.is_empty() {
            return Ok(EventPage { events, upto });
        }
        let events = read(&*self.store, |view| {
            let view = DecryptedView::new(view, &self.keys);
            let events = events.into_iter().map(|event| view.decoded(event));
            events.collect::<Result<_, _>>()
        })?;
        Ok(EventPage { events, upto })
    }

    fn unchanged_since(&self, revision: Revision) -> Result<bool, ViewError> {
        self.store.unchanged_since(revision)
    }
}
