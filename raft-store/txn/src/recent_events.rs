//! A cache of the decoded events of the latest revisions. Readers that keep up are served from it, and only readers
//! that have fallen behind read the disk.
//!
//! A page from the cache always equals the page that the disk would return at that moment. If that cannot be
//! guaranteed, the cache returns nothing.

use crate::{
    event::Event,
    revision::Revision,
    state::{Changes, StateSummary, Table},
    state_machine::decode_event,
    store::EventPage,
};
use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard, PoisonError},
};

/// The memory that a decoded event takes beyond its encoded size.
const EVENT_OVERHEAD_BYTES: usize = 192;

pub struct RecentEvents {
    window: Mutex<Option<Window>>,
    bytes_max: usize,
}

/// All events of the revisions that are later than `after` and not later than `upto`, each with its size.
#[derive(Default)]
struct Window {
    after: Revision,
    upto: Revision,
    events: VecDeque<(Event, usize)>,
    bytes: usize,
    /// A write is in progress, so the disk may already have later revisions than `upto`.
    is_behind: bool,
}

impl RecentEvents {
    pub fn new(bytes_max: usize) -> Self {
        let window = Mutex::default();
        RecentEvents { window, bytes_max }
    }

    /// Calls `write` to store `changes`, which lead from revision `before` to the state of `summary`, and caches their
    /// events. Readers are not blocked while `write` runs.
    pub fn record<E>(
        &self,
        before: Revision,
        summary: &StateSummary,
        changes: Changes,
        write: impl FnOnce(Changes) -> Result<(), E>,
    ) -> Result<(), E> {
        let events = self.decoded(&changes);
        let compacted = Revision::new(summary.events_from.get().saturating_sub(1));
        if let Some(window) = &mut *self.window() {
            window.is_behind = true;
            window.forget_upto(compacted);
        }
        let written = write(changes);
        let mut slot = self.window();
        let continued = slot.take().filter(|window| window.upto == before);
        let (Ok(()), Some(events)) = (&written, events) else {
            return written;
        };
        let window = slot.insert(continued.unwrap_or_else(|| Window {
            after: before,
            ..Window::default()
        }));
        window.bytes += events.iter().map(|(_, bytes)| bytes).sum::<usize>();
        window.events.extend(events);
        (window.upto, window.is_behind) = (summary.revision, false);
        window.forget_upto(compacted);
        while window.bytes > self.bytes_max
            && let Some((oldest, _)) = window.events.front()
        {
            window.forget_upto(oldest.revision);
        }
        Ok(())
    }

    pub fn held_bytes(&self) -> usize {
        self.window().as_ref().map_or(0, |window| window.bytes)
    }

    /// Empties the cache. This must be called before any change to the state that does not go through
    /// [`RecentEvents::record`].
    pub fn clear(&self) {
        *self.window() = None;
    }

    /// Returns the same page as [`Store::events`](crate::Store::events), or `None` if it is not completely cached.
    pub fn page(&self, after: Revision, limit: usize) -> Option<EventPage> {
        let window = self.window();
        let window = window.as_ref().filter(|window| window.after <= after)?;
        let first = window
            .events
            .partition_point(|(event, _)| event.revision <= after);
        let mut events: Vec<Event> = Vec::new();
        for (event, _) in window.events.range(first..) {
            if events.len() >= limit && events.last().is_some_and(|last| last.revision != event.revision) {
                let upto = Revision::new(event.revision.get() - 1);
                return Some(EventPage { events, upto });
            }
            events.push(event.clone());
        }
        let upto = window.upto.max(after);
        (!window.is_behind).then_some(EventPage { events, upto })
    }

    /// Decodes the events among `changes`, each with its size. Returns `None` if they would not fit into the cache.
    fn decoded(&self, changes: &Changes) -> Option<Vec<(Event, usize)>> {
        let (mut events, mut total) = (Vec::new(), 0);
        for ((table, key), value) in changes {
            if let (Table::Events, Some(value)) = (table, value) {
                let bytes = value.len() + EVENT_OVERHEAD_BYTES;
                total += bytes;
                if total > self.bytes_max {
                    return None;
                }
                events.push((decode_event(key, value).ok()?, bytes));
            }
        }
        Some(events)
    }

    fn window(&self) -> MutexGuard<'_, Option<Window>> {
        self.window.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Window {
    fn forget_upto(&mut self, revision: Revision) {
        self.after = self.after.max(revision);
        while let Some((_, bytes)) = self.events.pop_front_if(|(event, _)| event.revision <= revision) {
            self.bytes -= bytes;
        }
    }
}
