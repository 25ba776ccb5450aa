//! What a node has found out about the age of its configuration.

use std::{
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
    time::{Duration, Instant},
};
use troop_store::Revision;

#[derive(Default)]
pub(crate) struct Freshness {
    /// The revision with which this node had caught up after its start, or gave up.
    pub(crate) caught_up: OnceLock<Revision>,
    /// `ready_max_staleness`
    pub(crate) staleness_max: OnceLock<Option<Duration>>,
    /// This node serves all that the cluster had at this time. Only with a limit.
    confirmed_at: Mutex<Option<Instant>>,
}

impl Freshness {
    pub(crate) fn confirmed_at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.confirmed_at.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
