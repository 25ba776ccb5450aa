//! How much of the history is kept. Changes of operators and what clients cause have a limit each. The event table
//! is compacted from its start, so changes of operators are copied to the archive when those of clients behind them
//! must go. Nothing of operators is removed from the oldest pending guard on.

mod cause;
mod counted;
mod steps;

pub use counted::Retention;
pub use steps::{Step, floor_without_archive, removal};

use crate::guards::StoredGuard;
use counted::Counted;
use troop_schema::Registry;
use troop_store::{
    Event, ReadView, Revision, ViewError,
    feature_level::{LEVEL_BEFORE, read_level},
};

/// What a leader knows of the history. Views are the state as it is stored, so that copies stay encrypted.
#[derive(Debug, Default)]
pub struct Compactor {
    counted: Counted,
    /// The floors of the history and of the archive at which nothing was left to remove. Looking for that walks over
    /// what was deleted.
    removed: Option<(Revision, Option<Revision>)>,
}

impl Compactor {
    /// Reads some new events; returns whether there are more. An event of the archive that `is_outdated` will be removed
    /// with all before it.
    pub fn count_more(
        &mut self,
        registry: &Registry,
        view: &dyn ReadView,
        is_outdated: &dyn Fn(&Event) -> bool,
    ) -> Result<bool, ViewError> {
        self.counted.count_more(registry, view.history(), is_outdated)
    }

    /// Whether something would be removed because of its age.
    pub fn depends_on_time(&self, retention: Retention, now_ms: u64) -> bool {
        // At the time zero, nothing is too old.
        self.counted.floor(retention, now_ms) != self.counted.floor(retention, 0)
    }

    /// The next write, if the history is beyond a limit.
    pub fn next_step(
        &mut self,
        registry: &Registry,
        view: &dyn ReadView,
        retention: Retention,
        now_ms: u64,
    ) -> Result<Option<Step>, ViewError> {
        let history = view.history();
        let guarded = StoredGuard::pending(view)?
            .into_iter()
            .map(|guard| guard.revision);
        let below = guarded.fold(self.counted.floor(retention, now_ms), Revision::min);
        let mut below = below.max(self.counted.outdated_below).max(history.floor()?);
        // Older versions could not purge an archive. No guard is pending during a downgrade.
        if read_level(view)?.at_most == Some(LEVEL_BEFORE) {
            below = below
                .max(floor_without_archive(view)?)
                .max(self.counted.floor_of_clients(retention));
        }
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
