//! Switches an edge's store to a state that does not continue its log. openraft lets neither log ids nor votes go
//! backwards, so a new Raft instance takes over. Reads continue meanwhile.
//!
//! The log is emptied while the old state has applied all of it, and an empty log fits any state. So after a crash, the
//! edge starts with either the old or the new state, intact. After an error, the store is stopped, as after any disk
//! error.

use super::{Raft, RaftStore, config};
use crate::{disk::state::OpenState, state_machine::StateMachine};
use futures_util::future::BoxFuture;
use std::{
    error::Error,
    sync::{Arc, PoisonError},
    time::Duration,
};
use tokio::time::timeout;
use troop_runtime::blocking;

/// The timeout of each of the two restart steps, which take milliseconds unless the disk hangs. A shutdown of the node
/// waits for them.
const STEP_MAX: Duration = Duration::from_secs(60);

impl RaftStore {
    /// Restarts Raft on the given state. The whole log must have been applied. Call this on the Raft runtime.
    // This returns a boxed future, because an `async fn` would be compiled, with all of openraft, in each crate that
    // awaits it.
    #[inline(never)]
    pub(crate) fn restart_with(&self, state: OpenState) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let mut successor = self.successor.lock().await;
            // Check that Raft still runs, because a stopped store must not be restarted.
            limited(self.vote_now()).await?;
            let starting = async {
                self.start_successor(state)
                    .await
                    .map_err(|error| error.to_string())
            };
            let raft = limited(starting).await.map_err(|error| {
                let reason = || format!("the state was not replaced: {error}");
                self.stop_reason.get_or_init(reason).clone()
            })?;
            *self.raft.write().unwrap_or_else(PoisonError::into_inner) = raft.clone();
            *successor = Some(raft);
            Ok(())
        })
    }

    async fn start_successor(&self, state: OpenState) -> Result<Raft, Box<dyn Error + Send + Sync>> {
        self.raft().shutdown().await?;
        // Wait for the old state machine to end, because it may still be taking a snapshot.
        self.progress.state_machines.closed().await;
        let log = self.log.store();
        let state_machine = blocking::in_place(|| {
            log.clear()?;
            self.feed.forget_entries();
            let failure = Arc::clone(&self.stop_reason);
            let next = StateMachine::succeed(&self.state, state, &self.progress, failure)?;
            log.resume_if_empty(next.applied()?).map(|()| next)
        })?;
        let state_machine = state_machine
            .holding(Arc::clone(&self.holds))
            .of_log(log.reader());
        let config = Arc::new(config(&self.options, &self.cluster).validate()?);
        let raft = Raft::new(self.node_id(), config, self.network.clone(), log, state_machine).await?;
        // Wait until the new instance runs, because its metrics list no members before that. During the wait, callers
        // still read the metrics of the old instance.
        raft.with_raft_state(|_| ()).await?;
        Ok(raft)
    }
}

async fn limited<T, E: ToString>(step: impl Future<Output = Result<T, E>>) -> Result<T, String> {
    match timeout(STEP_MAX, step).await {
        Ok(outcome) => outcome.map_err(|error| error.to_string()),
        Err(_) => Err(format!("Raft did not respond within {STEP_MAX:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_step_that_hangs_ends_with_an_error() {
        let outcome = limited(std::future::pending::<Result<(), String>>()).await;
        assert_eq!(outcome.unwrap_err(), "Raft did not respond within 60s");
    }
}
