//! Creates the new state machine of an edge whose state was replaced. The new state, its revision and the next
//! generation become visible atomically: a reader that has seen one of them also sees the others.

use super::{Progress, StateMachine};
use crate::disk::{DiskError, StateDb, state::OpenState};
use std::sync::{Arc, OnceLock, PoisonError};
use troop_store::Revision;

impl StateMachine {
    /// Switches to the state `received`, and returns a state machine for it that reports to `progress`. The previous
    /// state machine must have ended.
    pub(crate) fn succeed(
        state: &StateDb,
        received: OpenState,
        progress: &Progress,
        failure: Arc<OnceLock<String>>,
    ) -> Result<Self, DiskError> {
        progress.recent_events.clear();
        state.pin_readers()?;
        // Keep a reference to the old state, so that it is not closed while the locks below are held.
        let _former = state.for_readers();
        state.switch_to(received)?;
        let mut next = StateMachine::open(state.clone())?;
        let found = std::mem::replace(&mut next.progress, progress.clone());
        next._running = progress.state_machines.subscribe();
        next.failure = failure;
        progress
            .large_commits
            .send_modify(|commit| commit.revision = Revision::ZERO);
        progress.apply_times.clear();
        progress.content_marks.clear();
        progress.revision.send_modify(|revision| {
            let mut generation = progress.generation.lock().unwrap_or_else(PoisonError::into_inner);
            *generation += 1;
            state.unpin_readers();
            *revision = *found.revision.borrow();
        });
        progress.applied.send_replace(*found.applied.borrow());
        progress.released.send_replace(*found.applied.borrow());
        next.announce()?;
        Ok(next)
    }
}

impl Progress {
    pub(crate) fn generation(&self) -> u64 {
        *self.generation.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
