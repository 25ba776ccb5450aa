//! Retention of the history. Changes made by operators and events caused by proxy clients (tokens, sessions, plugin
//! writes) have separate limits. The event table can only be truncated from its start, so operator changes are copied
//! to an archive when later client events must be removed. No operator change is removed from the revision of the
//! oldest pending guard onwards.

mod cause;
mod counted;
mod steps;

pub use counted::Retention;
pub use steps::{Step, removal};

use crate::guards::StoredGuard;
use counted::HistoryStats;
use troop_schema::Registry;
use troop_stdx::clock::{TrustedTime, WallTime};
use troop_store::{Event, ReadView, Revision, ViewError};

/// The leader's state for compacting the history. It must be given raw views of the store, so that events are still
/// encrypted when they are copied to the archive.
#[derive(Debug, Default)]
pub struct Compactor {
    counted: HistoryStats,
    /// The lower bounds of the history and of the archive when the last search found nothing to remove. They are cached
    /// because that search has to iterate over deleted rows.
    removed: Option<(Revision, Option<Revision>)>,
}

impl Compactor {
    /// Counts the next batch of new history events, and returns whether more remain. If `is_outdated` is true for an
    /// archived event, that event and all earlier events will be removed.
    pub fn count_more(
        &mut self,
        registry: &Registry,
        view: &dyn ReadView,
        is_outdated: &dyn Fn(&Event) -> bool,
    ) -> Result<bool, ViewError> {
        self.counted.count_more(registry, view.history(), is_outdated)
    }

    /// Returns whether the age limit would remove events that the other limits would keep.
    pub fn depends_on_time(&self, retention: Retention, now: WallTime) -> bool {
        // With the time set to zero, the age limit removes nothing.
        self.counted.floor(retention, now.as_ms()) != self.counted.floor(retention, 0)
    }

    /// Returns the next write that shortens the history, or `None` if the history is within its limits.
    pub fn next_step(
        &mut self,
        registry: &Registry,
        view: &dyn ReadView,
        retention: Retention,
        passed: TrustedTime,
    ) -> Result<Option<Step>, ViewError> {
        let history = view.history();
        let guarded = StoredGuard::pending(view)?
            .into_iter()
            .map(|guard| guard.revision);
        let below = guarded.fold(self.counted.floor(retention, passed.as_ms()), Revision::min);
        let below = below.max(self.counted.outdated_below).max(history.floor()?);
        let floors = Some((below, history.archive()?.map(|archive| archive.from)));
        if self.removed != floors {
            if let Some(step) = removal(view, below)? {
                return Ok(Some(step));
            }
            self.removed = floors;
        }
        match steps::archiving(registry, view, self.counted.floor_of_clients(retention))? {
            Some(step) => Ok(Some(step)),
            None => {
                let ranges = self.counted.new_skip_ranges();
                ranges.map(|op| Step::new(view, vec![op])).transpose()
            }
        }
    }
}
