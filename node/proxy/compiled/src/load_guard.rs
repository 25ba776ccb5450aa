//! Decides whether the configuration may be compiled. It is skipped if it is too large for this node, and delayed if
//! the node crashed while compiling it on recent starts. Meanwhile the node is not ready, but otherwise works.
//!
//! Only a full load is recorded on disk. A node that crashes on a single change does a full load at its next start.

use crate::records::CONFIG_ENTITIES;
use std::{
    fs,
    future::pending,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::{Instant, sleep, sleep_until};
use troop_stdx::memory::Part;
use troop_store::{
    ConfigBudget, Event, EventBody, EventPage, Operation, ReadView, Revision, Store, ViewError,
};
use troop_telemetry::incident::{self, IncidentKind::ConfigNotLoaded};

/// The percentage of `memory_limit` that a configuration may need and still be compiled. It is twice the limit for
/// accepting writes, because nodes accept writes independently, and data from before there was a limit must be served
/// if possible.
const SHARE_PERCENT: u64 = 2 * Part::Configuration.permille() / 10;

/// The delay before the next load, indexed by the number of consecutive loads that did not finish. A `kill -9` looks
/// the same as running out of memory, so one unfinished load causes no delay, and a node never gives up.
const RETRY_DELAYS_S: [u64; 5] = [0, 0, 10, 120, 900];

/// What the config watcher must do with a page of events.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Compile,
    Skip,
    /// Earlier changes were skipped, and a full load is now possible.
    Reload,
}

pub struct LoadGuard {
    budget: Option<Arc<ConfigBudget>>,
    memory_bytes: u64,
    note: Option<PathBuf>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The estimated memory that the latest revision needs.
    total_bytes: u64,
    /// The reason why the latest revision is not being served, if any.
    problem: Option<String>,
    unfinished_loads: usize,
    retry_at: Option<Instant>,
}

impl LoadGuard {
    pub fn new(note: Option<PathBuf>, memory_bytes: u64, store: &dyn Store) -> Self {
        let text = note.as_ref().and_then(|path| fs::read_to_string(path).ok());
        let unfinished_loads = text
            .and_then(|text| text.parse::<u16>().ok())
            .map_or(0, usize::from);
        let delay_s = RETRY_DELAYS_S[unfinished_loads.min(RETRY_DELAYS_S.len() - 1)];
        LoadGuard {
            budget: store.budget().cloned(),
            memory_bytes,
            note,
            state: Mutex::new(State {
                unfinished_loads,
                retry_at: (delay_s > 0).then(|| Instant::now() + Duration::from_secs(delay_s)),
                ..State::default()
            }),
        }
    }

    /// Returns whether the whole state in `view` may be compiled now. If so, a marker file records the load until
    /// [`LoadGuard::end_load`].
    pub(crate) fn begin_load(&self, view: &dyn ReadView) -> Result<bool, ViewError> {
        let total_bytes = self
            .budget
            .as_ref()
            .map_or(Ok(0), |budget| budget.total_of(view))?;
        let mut state = self.state();
        state.total_bytes = total_bytes;
        if self.skips(&mut state, view.revision()) {
            return Ok(false);
        }
        let loads = state.unfinished_loads + 1;
        drop(state);
        if let Some(note) = &self.note {
            // The file is not synced, because it only has to outlive the process. A write error is not fatal, because a
            // full disk must not keep the node from serving.
            if let Err(error) = fs::write(note, loads.to_string()) {
                tracing::warn!(file = %note.display(), %error, "a crash while the configuration compiles would not be noticed");
            }
        }
        Ok(true)
    }

    pub(crate) fn end_load(&self) {
        if let Some(note) = &self.note
            && let Err(error) = fs::remove_file(note)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(file = %note.display(), %error, "the next start will take this load of the configuration for a crash");
        }
        let mut state = self.state();
        state.unfinished_loads = 0;
        if state.problem.take().is_some() {
            incident::resolve(ConfigNotLoaded, "configuration");
            tracing::info!("the current configuration is served again");
        }
        if let Some(budget) = &self.budget {
            budget.skipped.send_replace(None);
        }
    }

    pub fn step(&self, page: &EventPage) -> Step {
        let mut state = self.state();
        let mut can_follow = state.problem.is_none();
        if let Some(budget) = &self.budget {
            // Check the size after each revision, because a node that is catching up may get a change and its rollback
            // in one page.
            for change in page.events.chunk_by(|one, next| one.revision == next.revision) {
                state.total_bytes = budget.total_after(state.total_bytes, change);
                can_follow &= state.total_bytes <= self.max_bytes();
            }
            budget.remember(page.upto, state.total_bytes);
        }
        if can_follow {
            return Step::Compile;
        }
        if page.events.iter().any(may_be_a_fix) {
            state.retry_at = None;
        }
        match self.skips(&mut state, page.upto) {
            true => Step::Skip,
            false => Step::Reload,
        }
    }

    pub fn has_room_for(&self, events: &[Event]) -> bool {
        let (budget, total_bytes) = (self.budget.as_ref(), self.state().total_bytes);
        budget.is_none_or(|budget| budget.total_after(total_bytes, events) <= self.max_bytes())
    }

    /// Waits until the delay after unfinished loads has passed. Never returns if no retry is scheduled.
    pub(crate) async fn retry_due(&self) {
        let retry_at = self.state().retry_at;
        match retry_at {
            Some(at) => sleep_until(at).await,
            None => pending().await,
        }
        self.state().retry_at = None;
    }

    /// Reports the `ConfigNotLoaded` incident repeatedly, so that it does not expire while its cause lasts. Never
    /// returns.
    pub(crate) async fn keep_reporting(&self) {
        loop {
            self.state().report();
            sleep(incident::HOLD / 10).await;
        }
    }

    /// Returns whether this revision must be skipped for now, and reports an incident if so.
    fn skips(&self, state: &mut State, revision: Revision) -> bool {
        let problem = if state.total_bytes > self.max_bytes() {
            let (needed, memory) = (state.total_bytes >> 20, self.memory_bytes >> 20);
            format!("it needs about {needed} MiB, more than {SHARE_PERCENT} % of memory_limit ({memory} MiB)")
        } else if state.retry_at.is_some() {
            let count = state.unfinished_loads;
            format!("the node died {count} times in a row while it compiled it, and will try again")
        } else {
            return false;
        };
        state.problem = Some(problem);
        state.report();
        if let Some(budget) = &self.budget {
            budget.skipped.send_replace(Some(revision));
        }
        true
    }

    fn max_bytes(&self) -> u64 {
        self.memory_bytes / 100 * SHARE_PERCENT
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn report(&self) {
        if let Some(problem) = &self.problem {
            incident::report(ConfigNotLoaded, "configuration", || problem.clone());
        }
    }
}

fn may_be_a_fix(event: &Event) -> bool {
    let EventBody::Crud {
        schema, operation, ..
    } = &event.body
    else {
        return false;
    };
    !matches!(operation, Operation::Create) && CONFIG_ENTITIES.contains(&schema.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use troop_store::{MemoryStore, read};

    #[tokio::test]
    async fn after_two_loads_that_did_not_end_the_next_one_is_delayed() {
        let (directory, store) = (tempfile::tempdir().unwrap(), MemoryStore::new());
        let memory_bytes = troop_http::Limits::default().memory_max_bytes;
        let start = || LoadGuard::new(Some(directory.path().join("note")), memory_bytes, &store);
        let begins = |guard: &LoadGuard| read(&store, |view| guard.begin_load(view)).unwrap();
        assert!(begins(&start()));
        assert!(begins(&start()));
        let third = start();
        assert!(!begins(&third));
        third.state().retry_at = Some(Instant::now());
        third.retry_due().await;
        assert!(begins(&third));
        third.end_load();
        assert!(begins(&start()));
    }
}
