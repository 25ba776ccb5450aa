//! Lets revocations and blocks overtake a large change set, which takes seconds to apply and to compile. Everything else
//! in their changes waits, so the change set stays atomic. If the store refuses such a change after all, the access
//! comes back.

use super::ConfigWatcher;
use crate::revocations::{Backlog, Revocations, is_about_callers};
use std::{
    sync::{Arc, MutexGuard, PoisonError},
    time::Duration,
};
use troop_runtime::blocking;
use troop_stdx::clock::now_ms;
use troop_store::{EventsError, Revision};

/// How often the changes behind a large change set are read. This adds to the delay of a revocation.
const INTERVAL: Duration = Duration::from_millis(100);
/// The most events that are read at once, and that are kept. Beyond it, blocks wait for their turn.
const EVENTS_MAX: usize = 10_000;

impl ConfigWatcher {
    /// Runs until the store closes. It needs a task of its own, because compiling blocks the task that follows the events.
    pub async fn overtake_large_commits(self: Arc<Self>) {
        let mut commits = self.store.large_commits();
        loop {
            let position = commits.borrow_and_update().revision;
            self.backlog().position = position;
            while self.is_loading() || !self.backlog().is_empty() {
                let served = *self.served.borrow();
                blocking::in_place(|| self.enforce(served));
                tokio::time::sleep(INTERVAL).await;
            }
            if commits.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns whether this node is applying or compiling a large change set.
    pub(super) fn is_loading(&self) -> bool {
        let latest = self.commits.borrow().revision;
        latest > *self.served.borrow()
    }

    /// Ends the early enforcement of the changes up to `revision`, which is about to be announced as served.
    pub(super) fn end_overtaking(&self, revision: Revision) {
        if !self.backlog().is_empty() {
            self.enforce(revision);
        }
    }

    fn backlog(&self) -> MutexGuard<'_, Backlog> {
        self.backlog.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn enforce(&self, served: Revision) {
        if let Err(error) = self.try_to_enforce(&mut self.backlog(), served) {
            tracing::warn!(%error, "revocations wait for a large change");
        }
    }

    fn try_to_enforce(&self, backlog: &mut Backlog, served: Revision) -> Result<(), EventsError> {
        if std::mem::replace(&mut backlog.generation, self.store.generation()) != backlog.generation {
            (backlog.position, backlog.applied) = (self.store.large_commits().borrow().revision, Vec::new());
        }
        // An entry moves from the waiting events to the history, so reading them in this order misses none.
        let waiting = self.store.waiting_events()?;
        let mut page = self.store.events(backlog.position.max(served), EVENTS_MAX)?;
        page.events.retain(is_about_callers);
        let formerly_waiting = std::mem::replace(&mut backlog.waiting, waiting);
        backlog.position = page.upto;
        backlog.applied.retain(|event| event.revision > served);
        if backlog.applied.len() + page.events.len() <= EVENTS_MAX {
            backlog.applied.extend_from_slice(&page.events);
        }

        let (mut revocations, catalog) = (Revocations::default(), self.plugins.catalog().load());
        revocations.add(catalog.registry(), &backlog.applied, now_ms());
        // The store itself shows the changes that it has applied.
        revocations.outdated.clear();
        revocations.add(catalog.registry(), &backlog.waiting, now_ms());

        self.lookup_cache.withheld.store(Arc::new(revocations.outdated));
        let config = self.config.load_full();
        for events in [&page.events, &formerly_waiting, &backlog.waiting] {
            events
                .iter()
                .for_each(|event| self.lookup_cache.invalidate_after(&event.body));
            if let Some(lookup) = config.pending().and_then(|pending| pending.lookup.as_ref()) {
                lookup.invalidate_after(events);
            }
        }
        self.deletions
            .ahead
            .store(Arc::new(Vec::from_iter(revocations.deleted)));
        let blocks = Arc::new(Vec::from_iter(revocations.blocks.into_values()));
        if self.blocks_ahead.swap(Arc::clone(&blocks)) != blocks {
            self.serve();
        }
        Ok(())
    }
}
