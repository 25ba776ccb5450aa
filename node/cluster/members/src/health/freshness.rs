//! Whether the configuration of this node is recent enough to be ready for clients. After a start, the node must serve
//! what the cluster had then, unless it finds no cluster. Later changes do not matter, so writes never end readiness.
//!
//! With a staleness limit, it must also serve all that the cluster had that long ago, and is never ready alone.

use crate::state::cluster::Cluster;
use bytes::Bytes;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};
use tonic::Status;
use troop_store::{ReadError, Store};
use troop_topics::{Failure, Payload, Reach, Topic};

/// With it an edge asks its source for the latest index of the cluster.
pub(crate) const LATEST_INDEX: Topic<(), LogIndex> = Topic::new("latest-index")
    .reaching(Reach::Source)
    .with_extra_time(READ_TIMEOUT);
/// A node that hears of no leader for this long has nobody to catch up with. Longer than an election.
const ALONE_AFTER: Duration = Duration::from_secs(5);
/// For one question to the leader.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause after a source had no answer, so that many edges do not flood it.
const ASK_PAUSE: Duration = Duration::from_millis(200);
/// Pause between two looks at this node's own state.
const LOOK_PAUSE: Duration = Duration::from_millis(20);
/// Pause between two confirmations: a fifth of the shortest limit.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct LogIndex(u64);

impl Payload for LogIndex {
    fn encode(self) -> Bytes {
        Bytes::copy_from_slice(&self.0.to_be_bytes())
    }

    fn decode(bytes: Bytes) -> Option<Self> {
        Some(LogIndex(u64::from_be_bytes(bytes[..].try_into().ok()?)))
    }
}

impl Cluster {
    /// How recent the configuration is that this node serves.
    pub(crate) fn freshness(&self) -> troop_health::Freshness {
        let served = self.served().map(|served| *served.borrow());
        let needed = self.freshness.caught_up.get();
        troop_health::Freshness {
            is_catching_up: needed.is_none_or(|(generation, needed)| {
                served < Some(*needed) && *generation == self.store.generation()
            }),
            staleness_max: self.freshness.staleness_max.get().copied().flatten(),
            confirmed_ago: self.freshness.confirmed_at().map(|at| at.elapsed()),
        }
    }

    /// Finds out what [`Cluster::freshness`] needs. With a limit, it runs until the store stops.
    pub async fn watch_freshness(&self, staleness_max: Option<Duration>) {
        self.freshness.staleness_max.get_or_init(|| staleness_max);
        tokio::select! {
            () = self.until_current() => {}
            () = self.until_alone() => tracing::warn!("no leader was found after the start; the stored configuration may be outdated"),
        }
        self.set_caught_up();
        while staleness_max.is_some()
            && let Some(at) = self.apply_latest().await
        {
            let mut revision = *self.store.applied().borrow();
            while !self.serves(revision, CONFIRM_INTERVAL).await {
                sleep(LOOK_PAUSE).await;
                // The state may have been replaced.
                revision = revision.min(*self.store.applied().borrow());
            }
            *self.freshness.confirmed_at() = Some(at);
            sleep(CONFIRM_INTERVAL).await;
        }
    }

    /// The only voter needs nobody but its own log, so whoever can reach its APIs may expect it to be ready.
    pub async fn wait_ready_if_only_voter(&self) {
        let members = self.store.members();
        if self.is_edge()
            || members
                .iter()
                .any(|member| member.voter && member.id != self.node_id())
        {
            return;
        }
        let ready = async {
            while !self.freshness().is_enough() {
                sleep(LOOK_PAUSE).await;
            }
        };
        // After that, the APIs say why it is not.
        let _ = timeout(ALONE_AFTER, ready).await;
    }

    /// Whether this node has applied what the cluster had at its start, or has given up.
    pub(crate) fn has_started(&self) -> bool {
        self.freshness.caught_up.get().is_some()
    }

    pub(crate) fn set_caught_up(&self) {
        self.freshness
            .caught_up
            .get_or_init(|| (self.store.generation(), *self.store.applied().borrow()));
    }

    /// Whether this node has, after a short wait, all that the cluster had at the call.
    pub(crate) async fn becomes_current(&self) -> bool {
        self.store.status().quorum && matches!(timeout(READ_TIMEOUT, self.apply_latest()).await, Ok(Some(_)))
    }

    /// Waits until this node has applied all that the cluster had at some recent time, and returns that time. None if
    /// the store has stopped.
    async fn apply_latest(&self) -> Option<Instant> {
        let (mut latest, mut generation) = (None, 0);
        loop {
            if latest.is_none() || generation != self.store.generation() {
                generation = self.store.generation();
                latest = self.latest_index().await;
            }
            let status = self.store.status();
            match latest {
                _ if status.stopped.is_some() => return None,
                Some((at, index)) if status.applied_index >= index => return Some(at),
                _ => sleep(LOOK_PAUSE).await,
            }
        }
    }

    /// A time, and a log index up to which this node has all that the cluster had then.
    async fn latest_index(&self) -> Option<(Instant, u64)> {
        // An edge may not reach the leader.
        if self.is_edge() {
            return self.latest_index_of_source().await;
        }
        let at = Instant::now();
        match self.store.linearize(READ_TIMEOUT).await {
            Ok(revision) | Err(ReadError::Behind { wanted: revision, .. }) => Some((at, revision.get())),
            Err(ReadError::Unavailable(_) | ReadError::Stopped(_)) => None,
        }
    }

    /// The statuses in the stream of the log would not do: their sender may lag, and they may have waited in a buffer.
    async fn latest_index_of_source(&self) -> Option<(Instant, u64)> {
        let mut source = self.freshness.source.subscribe();
        source.borrow_and_update().as_ref()?;
        let at = Instant::now();
        let reply = tokio::select! {
            reply = self.channel().ask(0, LATEST_INDEX, ()) => reply,
            _ = source.changed() => return None,
        };
        let latest = match reply {
            Ok(LogIndex(index)) => Some((at, index)),
            // An earlier release has nothing better than its statuses.
            Err(Failure::Refused) if matches!(source.has_changed(), Ok(false)) => {
                self.edges.confirmed_index()
            }
            Err(_) => None,
        };
        if latest.is_none() {
            sleep(ASK_PAUSE).await;
        }
        latest
    }

    /// The reply to [`LATEST_INDEX`].
    pub(crate) async fn tell_latest_index(&self) -> Result<Bytes, Status> {
        let latest = self.latest_index().await;
        let (_, index) = latest.ok_or_else(|| Status::unavailable("this node does not reach the leader"))?;
        Ok(LogIndex(index).encode())
    }

    /// A member that reaches the leader gets no change until the leader reaches it, too.
    async fn until_current(&self) {
        while !self.is_edge() {
            let status = self.store.status();
            if status.leader.is_some() || status.stopped.is_some() {
                break;
            }
            sleep(LOOK_PAUSE).await;
        }
        self.apply_latest().await;
    }

    /// Silence is not enough: the others may still look for this member at its former address, which name servers
    /// cache, and make changes meanwhile.
    async fn until_alone(&self) {
        self.until_silent().await;
        while !self.is_edge() && self.has_peer_with_quorum().await {
            tracing::warn!(
                advertise = self.advertise,
                "this node is not ready, because the leader does not reach it"
            );
            self.until_silent().await;
        }
    }

    /// Completes when there has been neither a leader nor progress for [`ALONE_AFTER`].
    async fn until_silent(&self) {
        let (mut heard_at, mut applied) = (Instant::now(), 0);
        while heard_at.elapsed() < ALONE_AFTER {
            sleep(LOOK_PAUSE).await;
            let status = self.store.status();
            let is_receiving = self.store.is_loading_snapshot() || self.freshness.has_slow_transfer();
            if status.quorum || status.applied_index > applied || is_receiving {
                (heard_at, applied) = (Instant::now(), status.applied_index);
            }
        }
    }
}
