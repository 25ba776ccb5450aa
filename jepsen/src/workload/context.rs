//! The context that all clients of a run share.

use crate::{
    cluster::node_table::NodeTable, conditions::ConditionLog, history::recorder::Clock, stalls::StallWatch,
};
use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;

#[derive(Clone, Debug)]
pub struct RunContext {
    pub clock: Clock,
    pub node_table: Arc<NodeTable>,
    /// What has been done to the cluster.
    pub conditions: ConditionLog,
    pub stall_watch: StallWatch,
    /// Becomes true when clients must stop.
    pub stop: watch::Receiver<bool>,
    pub seed: u64,
    /// Mean pause between two operations of a client.
    pub mean_pause: Duration,
    pub numbers: Arc<AtomicU64>,
    /// The program under test, for commands.
    pub program: PathBuf,
    /// For files of workloads.
    pub directory: PathBuf,
    pub unexpected_responses: Arc<UnexpectedResponses>,
}

impl RunContext {
    /// A number that is unique in this run.
    pub fn number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    /// Whether clients must stop.
    pub fn is_over(&self) -> bool {
        *self.stop.borrow()
    }
}

/// Responses that no workload expects, with their counts.
#[derive(Debug, Default)]
pub struct UnexpectedResponses(Mutex<BTreeMap<String, u64>>);

impl UnexpectedResponses {
    pub fn record(&self, text: String) {
        *self
            .0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .entry(text)
            .or_default() += 1;
    }

    pub fn all(&self) -> BTreeMap<String, u64> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
