//! The controller of one node. It runs while the node is the Raft leader, and keeps nothing between two terms: a new
//! leader lists everything, translates it, and writes what differs from the store.

mod linting;
mod parts;
mod report;
mod serving;
mod session;
mod sources;
mod stored;
mod writing;

pub use parts::Parts;
pub use report::Report;

use crate::{api::Position, members::without_setting};
use futures_util::FutureExt;
use report::SharedReport;
use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};
use tokio::time::sleep;
use troop_store::{Store, read};
use troop_writer::managed::{has_controller, state_key};

/// Adds half of this to an election, on average.
const LEADERSHIP_INTERVAL: Duration = Duration::from_millis(100);
/// After a start that failed, such as for lack of a quorum.
const RESTART_PAUSE: Duration = Duration::from_secs(1);
/// How often a follower learns how far the leader has seen the API server's data.
const POSITION_INTERVAL: Duration = Duration::from_secs(5);

pub struct Controller {
    pub(crate) parts: Arc<Parts>,
    report: SharedReport,
}

impl Controller {
    pub fn new(parts: Parts) -> Arc<Self> {
        let controller = Controller {
            parts: Arc::new(parts),
            report: SharedReport::default(),
        };
        controller.read_position();
        Arc::new(controller)
    }

    pub fn report(&self) -> Report {
        self.report.lock().clone()
    }

    /// Runs until it is dropped. Needs a runtime with several threads.
    pub async fn run(self: Arc<Self>) {
        loop {
            let term = self.next_term().await;
            tracing::info!(term, "Kubernetes controller starts on this node");
            self.report.lock().begin();
            tokio::select! {
                () = self.lead(term) => {}
                () = self.end_of(term) => {}
            }
            self.report.lock().end();
            tracing::info!(
                term,
                "Kubernetes controller stops: this node is no longer the leader"
            );
        }
    }

    async fn lead(&self, term: u64) {
        loop {
            let reason = match self.may_start().await {
                Ok(()) => {
                    self.read_position();
                    let session = session::run(Arc::clone(&self.parts), term, self.report.clone());
                    // A session shares nothing with the next one, and a controller that has ended must not look synced.
                    let ended = AssertUnwindSafe(session).catch_unwind().await;
                    let reason =
                        ended.unwrap_or_else(|_| "the controller has failed; see the log".to_owned());
                    tracing::info!(reason, "Kubernetes controller starts over");
                    reason
                }
                Err(reason) => reason,
            };
            self.report.lock().set_obstacle(Some(reason));
            sleep(RESTART_PAUSE).await;
        }
    }

    /// A member without the setting has no endpoints, so the first routes wait until all have it.
    async fn may_start(&self) -> Result<(), String> {
        let current = self.parts.store.linearize(self.parts.read_timeout).await;
        current.map_err(|error| error.to_string())?;
        if read(&*self.parts.store, has_controller).map_err(|error| error.to_string())? {
            return Ok(());
        }
        let without = without_setting(&self.parts.cluster).await.into_iter();
        match Vec::from_iter(without.map(|node| self.parts.node_name(node))).join(", ") {
            names if names.is_empty() => Ok(()),
            names => Err(format!("these members do not have kubernetes = on yet: {names}")),
        }
    }

    async fn next_term(&self) -> u64 {
        let mut waited = Duration::ZERO;
        loop {
            if let Some(term) = self.parts.term_as_leader() {
                return term;
            }
            sleep(LEADERSHIP_INTERVAL).await;
            waited += LEADERSHIP_INTERVAL;
            if waited >= POSITION_INTERVAL {
                waited = Duration::ZERO;
                self.read_position();
            }
        }
    }

    async fn end_of(&self, term: u64) {
        while self.parts.term_as_leader() == Some(term) {
            sleep(LEADERSHIP_INTERVAL).await;
        }
    }

    /// If the store cannot be read, the verdict says so, and no session starts.
    fn read_position(&self) {
        let row = read(&*self.parts.store, |view| view.get(&state_key()));
        let stored = row
            .ok()
            .flatten()
            .map(|row| serde_json::from_slice::<Position>(&row.value));
        if let Some(Ok(position)) = stored {
            self.parts.api.continue_from(&position);
        }
    }
}
