//! When each backend of one upstream is checked next. A backend keeps its place and its check in flight for as long as it
//! stays in the upstream, however often the other backends or the upstream's settings change.

use super::request::CheckSettings;
use crate::upstream::Upstream;
use futures_util::future::{AbortHandle, AbortRegistration};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};
use tokio::time::Instant;
use troop_balancer::{Backend, BackendEntry};

/// Identifies a backend in a schedule. It is not used again after the backend has left.
pub(super) type BackendNumber = u64;

#[derive(Default)]
pub(super) struct Schedule {
    /// This is `None` while the upstream has no active checks.
    settings: Option<Arc<CheckSettings>>,
    backends: BTreeMap<BackendNumber, Scheduled>,
    /// The backends that wait for their next check, by the time at which it is due.
    queue: BTreeSet<(Instant, BackendNumber)>,
    last_number: BackendNumber,
}

struct Scheduled {
    entry: BackendEntry,
    added_at: Instant,
    last_began_at: Option<Instant>,
    in_flight: Option<AbortHandle>,
}

/// A check that the caller must run, and report to [`Schedule::end`] unless it is aborted.
pub(super) struct DueCheck {
    pub number: BackendNumber,
    pub backend: Backend,
    pub settings: Arc<CheckSettings>,
    pub abort: AbortRegistration,
}

impl Schedule {
    /// Takes over the current backends, health and settings of the upstream. Kong: backends with weight 0 are not checked.
    pub fn follow(&mut self, upstream: &Upstream, now: Instant) {
        let before = self.settings.take();
        let mut earlier = std::mem::take(&mut self.backends);
        self.queue.clear();
        let Some(active) = &upstream.checks.active else {
            return;
        };
        if before.is_some_and(|before| before.active.request != active.request) {
            // The answer to another request says nothing about the new one.
            earlier.clear();
        }
        self.settings = Some(Arc::new(CheckSettings::new(upstream, Arc::clone(active))));
        let numbers: HashMap<_, _> = earlier
            .iter()
            .map(|(number, scheduled)| (Arc::as_ptr(&scheduled.entry.stats), *number))
            .collect();
        let backends = upstream.backends();
        for entry in backends.entries().iter().filter(|entry| entry.backend.weight > 0) {
            let kept = numbers
                .get(&Arc::as_ptr(&entry.stats))
                .and_then(|number| earlier.remove_entry(number));
            let (number, mut scheduled) = kept.unwrap_or_else(|| {
                self.last_number += 1;
                (self.last_number, Scheduled::new(entry, now))
            });
            scheduled.entry.backend.clone_from(&entry.backend);
            self.backends.insert(number, scheduled);
            self.enqueue(number);
        }
    }

    pub fn next_due(&self) -> Option<Instant> {
        self.queue.first().map(|(due, _)| *due)
    }

    /// Begins the check that has been due for the longest time, if any is due.
    pub fn begin(&mut self, now: Instant) -> Option<DueCheck> {
        self.next_due().filter(|due| *due <= now)?;
        let (_, number) = self.queue.pop_first()?;
        let scheduled = self.backends.get_mut(&number)?;
        let (handle, abort) = AbortHandle::new_pair();
        scheduled.in_flight = Some(handle);
        scheduled.last_began_at = Some(now);
        Some(DueCheck {
            number,
            backend: scheduled.entry.backend.clone(),
            settings: self.settings.clone()?,
            abort,
        })
    }

    /// Ends a check. `record` is called unless the backend has left, and the next check follows from the health after it.
    pub fn end(&mut self, number: BackendNumber, record: impl FnOnce(&BackendEntry)) {
        if let Some(scheduled) = self.backends.get_mut(&number) {
            scheduled.in_flight = None;
            record(&scheduled.entry);
            self.enqueue(number);
        }
    }

    fn enqueue(&mut self, number: BackendNumber) {
        if let Some(settings) = &self.settings
            && let Some(scheduled) = self.backends.get(&number)
            && scheduled.in_flight.is_none()
            && let Some(interval) = settings.active.interval_for(scheduled.entry.stats.health.load())
        {
            let due = scheduled
                .last_began_at
                .map_or(scheduled.added_at, |at| at + interval);
            self.queue.insert((due, number));
        }
    }
}

impl Scheduled {
    fn new(entry: &BackendEntry, now: Instant) -> Self {
        Scheduled {
            entry: entry.clone(),
            added_at: now,
            last_began_at: None,
            in_flight: None,
        }
    }
}

impl Drop for Scheduled {
    /// A hanging check of a backend that has left must not keep the others waiting.
    fn drop(&mut self) {
        if let Some(check) = &self.in_flight {
            check.abort();
        }
    }
}
