//! What a node has found out about the age of its configuration.

use std::{
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
    time::{Duration, Instant},
};
use tokio::sync::watch;
use tonic::{service::interceptor::InterceptedService, transport::Channel};
use troop_proto::peer::cluster_client::ClusterClient;
use troop_raft_store::network::CallMetadata;
use troop_store::Revision;

/// A slow transfer is recorded once a second, and two messages may meet between two records.
const SLOW_TRANSFER_RECENT: Duration = Duration::from_secs(3);

type SourceClient = ClusterClient<InterceptedService<Channel, CallMetadata>>;

#[derive(Default)]
pub(crate) struct Freshness {
    /// The generation and revision with which this node had caught up after its start, or gave up.
    pub(crate) caught_up: OnceLock<(u64, Revision)>,
    /// `ready_max_staleness`
    pub(crate) staleness_max: OnceLock<Option<Duration>>,
    /// This node serves all that the cluster had at this time. Only with a limit.
    confirmed_at: Mutex<Option<Instant>>,
    /// Of an edge: the connection to the node that it follows or tries to follow.
    pub(crate) source: watch::Sender<Option<SourceClient>>,
    /// Of an edge: when it last got a part of a message that takes long.
    slow_transfer_at: Mutex<Option<Instant>>,
}

impl Freshness {
    pub(crate) fn record_slow_transfer(&self) {
        *self
            .slow_transfer_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    pub(crate) fn has_slow_transfer(&self) -> bool {
        let at = *self
            .slow_transfer_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        at.is_some_and(|at| at.elapsed() < SLOW_TRANSFER_RECENT)
    }

    pub(crate) fn confirmed_at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.confirmed_at.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
