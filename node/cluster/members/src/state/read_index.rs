//! The latest log index of the cluster, which a member gets from the leader and an edge from its source. A node that
//! has applied this index has every change that was acknowledged before it asked.

use crate::state::cluster::Cluster;
use bytes::Bytes;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};
use tonic::Status;
use troop_store::{ReadError, Store};
use troop_topics::{Payload, Reach, Topic};

/// With this topic, an edge asks its source for the latest index of the cluster.
pub(crate) const LATEST_INDEX: Topic<(), LogIndex> = Topic::new("latest-index")
    .reaching(Reach::Source)
    .with_extra_time(READ_TIMEOUT);
/// The time limit for one read index request to the leader.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause after a source could not supply the latest index, so that many edges do not flood it with retries.
const ASK_PAUSE: Duration = Duration::from_millis(200);
/// The pause between two polls of this node's local state.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) struct LogIndex(u64);

impl Payload for LogIndex {
    fn encode(self) -> Bytes {
        Bytes::copy_from_slice(&self.0.to_be_bytes())
    }

    fn decode(bytes: Bytes) -> Option<Self> {
        Some(LogIndex(u64::from_be_bytes(bytes[..].try_into().ok()?)))
    }
}

/// Asks for the latest log index of the cluster, and waits until this node has applied it.
#[derive(Clone, Copy)]
pub(crate) struct ReadIndex<'a>(pub(crate) &'a Cluster);

impl ReadIndex<'_> {
    /// Waits briefly until this node has applied everything that the cluster had committed at the time of the call.
    /// Returns whether it did.
    pub(crate) async fn becomes_current(self) -> bool {
        self.0.store.status().quorum
            && matches!(timeout(READ_TIMEOUT, self.apply_latest()).await, Ok(Some(_)))
    }

    /// Waits until this node has applied everything that the cluster had committed at some recent time, and returns
    /// that time. Returns `None` if the store has stopped.
    pub(crate) async fn apply_latest(self) -> Option<Instant> {
        let (mut latest, mut generation) = (None, 0);
        loop {
            if latest.is_none() || generation != self.0.store.generation() {
                generation = self.0.store.generation();
                latest = self.latest_index().await;
            }
            let status = self.0.store.status();
            match latest {
                _ if status.stopped.is_some() => return None,
                Some((at, index)) if status.applied_index >= index => return Some(at),
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Returns a time and a log index that covers everything the cluster had committed at that time.
    async fn latest_index(self) -> Option<(Instant, u64)> {
        // An edge asks its source, because it may be unable to reach the leader.
        if self.0.is_edge() {
            return self.latest_index_of_source().await;
        }
        let at = Instant::now();
        match self.0.store.linearize(READ_TIMEOUT).await {
            Ok(revision) | Err(ReadError::Behind { wanted: revision, .. }) => Some((at, revision.get())),
            Err(ReadError::Unavailable(_) | ReadError::Stopped(_)) => None,
        }
    }

    /// Asks this edge's source for the latest index. The index in the status messages of the log stream is not good
    /// enough: the sender may lag, and the messages may have waited in a buffer.
    async fn latest_index_of_source(self) -> Option<(Instant, u64)> {
        let mut source = self.0.freshness.source.subscribe();
        source.borrow_and_update().as_ref()?;
        let at = Instant::now();
        let reply = tokio::select! {
            reply = self.0.channel().ask(0, LATEST_INDEX, ()) => reply,
            _ = source.changed() => return None,
        };
        let latest = reply.ok().map(|LogIndex(index)| (at, index));
        if latest.is_none() {
            sleep(ASK_PAUSE).await;
        }
        latest
    }

    /// Builds the reply to a [`LATEST_INDEX`] query.
    pub(crate) async fn latest_index_reply(self) -> Result<Bytes, Status> {
        let latest = self.latest_index().await;
        let (_, index) = latest.ok_or_else(|| Status::unavailable("this node does not reach the leader"))?;
        Ok(LogIndex(index).encode())
    }
}
