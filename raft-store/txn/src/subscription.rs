//! A subscription is a position in the event history on disk, not a queue. Every subscriber gets every event once and
//! in commit order, and a slow subscriber delays neither writers nor other subscribers.
//!
//! If the history was compacted beyond the position, [`Subscription::next`] fails, and the subscriber must read the
//! current state. It also fails if the state was replaced, and the position is then reset to zero.

use crate::{
    revision::Revision,
    store::{EventPage, EventsError, Store},
};
use std::sync::Arc;
use tokio::sync::watch;

/// How many events are read at a time. This is enough to amortize a read of the table, and few enough to keep in memory
/// twice.
const PAGE_EVENTS: usize = 1_024;

pub struct Subscription {
    store: Arc<dyn Store>,
    applied: watch::Receiver<Revision>,
    after: Revision,
    generation: u64,
}

impl Subscription {
    /// Starts after revision `after`.
    pub fn new(store: Arc<dyn Store>, after: Revision) -> Self {
        let applied = store.applied();
        Subscription {
            generation: store.generation(),
            store,
            applied,
            after,
        }
    }

    /// Like `new`, for a revision that was read during the node's startup. If the state has been replaced since then,
    /// the first call to `next` reports that.
    pub fn since_start(store: Arc<dyn Store>, after: Revision) -> Self {
        Subscription {
            generation: 0,
            ..Subscription::new(store, after)
        }
    }

    /// Returns the [`Store::generation`] to which the current position belongs.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// The revision up to which events were returned.
    pub fn position(&self) -> Revision {
        self.after
    }

    /// Advances the position without reading events. Call it after the subscriber has read the state at `revision`.
    pub fn skip_to(&mut self, revision: Revision) {
        self.after = self.after.max(revision);
    }

    /// Waits until [`Subscription::next`] has a result. Returns false if the store has stopped.
    pub async fn wait(&mut self) -> bool {
        let is_due = |now: &Revision| *now > self.after || self.store.generation() != self.generation;
        self.applied.wait_for(is_due).await.is_ok()
    }

    /// The next page of events, as soon as there is one; `None` when the store has stopped.
    pub async fn next(&mut self) -> Result<Option<EventPage>, EventsError> {
        if !self.wait().await {
            return Ok(None);
        }
        self.read().map(Some)
    }

    /// Reads the next page without waiting. This takes long if the page has a large change set.
    pub fn read(&mut self) -> Result<EventPage, EventsError> {
        let page = self.store.events(self.after, PAGE_EVENTS);
        // Check the generation after the read, because the read may already have seen a replaced state.
        let generation = self.store.generation();
        if std::mem::replace(&mut self.generation, generation) != generation {
            return Err(EventsError::Compacted {
                after: std::mem::take(&mut self.after),
                floor: *self.applied.borrow(),
            });
        }
        let page = page?;
        self.after = page.upto;
        Ok(page)
    }
}
