//! The store of an edge: a node that follows the log without being a Raft member. It keeps a log and a state like a
//! member, but gets committed entries from any node, and is never asked for a vote.
//!
//! Entries are synced before they are applied, and the whole log is applied at startup. So an edge never serves an
//! older revision than before, even after a power failure, unless the cluster has lost that revision.

use crate::{
    content_marks::ContentMarks,
    disk::{DiskError, Snapshot, SnapshotDir, state::OpenState},
    epoch::is_after_recovery,
    log_feed::{FeedError, Follower},
    network::{convert, transfer::outgoing_snapshot::OutgoingSnapshot},
    options::INSTALL_WAIT,
    state_machine::{StateMachine, lacks_latest_event, open_checked},
    store::RaftStore,
    types::{Entry, LogId, Vote},
};
use bytes::Bytes;
use futures_util::Stream;
use openraft::raft::AppendEntriesRequest;
use prost::Message;
use std::{
    io,
    sync::{Arc, PoisonError},
    time::Duration,
};
use thiserror::Error;
use tonic::Status;
use troop_proto::peer as wire;
use troop_runtime::blocking;

/// How long applying the log may take at startup. It allows for a log of full length on a cold disk.
const START_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Error)]
pub enum EdgeError {
    /// The received entries or snapshot do not continue this node's log.
    #[error("what was received does not follow entry {last} of this node's log")]
    DoesNotFollow { last: u64 },
    #[error("what was received cannot be read: {0}")]
    Invalid(String),
    /// The cluster lost changes that this node has.
    #[error("this node has changes that the cluster has lost")]
    Diverged,
    #[error("the store has stopped: {0}")]
    Stopped(String),
}

impl From<Status> for EdgeError {
    fn from(status: Status) -> Self {
        EdgeError::Invalid(status.message().to_owned())
    }
}

impl From<DiskError> for EdgeError {
    fn from(error: DiskError) -> Self {
        EdgeError::Stopped(error.to_string())
    }
}

impl From<io::Error> for EdgeError {
    fn from(error: io::Error) -> Self {
        EdgeError::Stopped(error.to_string())
    }
}

impl RaftStore {
    /// Returns the id of the last entry in this node's log.
    pub fn last_entry(&self) -> Result<Option<wire::LogId>, EdgeError> {
        let last = self.feed().last_log_id()?;
        Ok(last.as_ref().map(convert::log_id_out))
    }

    pub fn content_marks(&self) -> &ContentMarks {
        &self.progress().content_marks
    }

    /// Returns this edge's log position and content hash, which it sends to a source when it starts following.
    pub fn follow_start(&self) -> Result<wire::FollowStart, EdgeError> {
        Ok(wire::FollowStart {
            content: self.content_marks().latest(),
            last: self.last_entry()?,
            received: Some(self.incoming_entry.received()),
        })
    }

    /// Adds a piece of a large entry. After the last piece, returns the whole entry as an encoded `EntryList`.
    pub fn add_piece(&self, piece: wire::Piece) -> Result<Option<Bytes>, Status> {
        self.incoming_entry.add(piece)
    }

    /// Builds a snapshot request for `source`. It includes this edge's progress with an interrupted snapshot, so that
    /// the transfer can resume.
    pub async fn fetch_request(&self, source: u64) -> wire::FetchRequest {
        self.incoming_snapshot.take_turn().await.request(source)
    }

    /// Opens the log for an edge at the position in `start`, if this node's history matches the edge's. `is_current`
    /// says that this node has caught up with a quorum since `start` arrived. Without that, this node may be the one
    /// that is wrong, so a mismatch is reported as `Behind` instead of `Diverged`.
    pub fn supply(
        &self,
        edge: u64,
        start: &wire::FollowStart,
        is_current: bool,
    ) -> Result<Follower, FeedError> {
        // Read the status first, so that the feed's result below is at least as recent.
        let status = self.status();
        let last = start.last.unwrap_or_default();
        let same = start.content.and_then(|mark| self.content_marks().matches(mark));
        let is_lost = match self.feed().follow(edge, start.last) {
            _ if same == Some(false) => true,
            Err(FeedError::Diverged(_)) => true,
            // An up-to-date relaying edge has all revisions, but may still lack later entries that change nothing.
            Err(FeedError::Behind(_)) => {
                let marks = start.content.zip(self.content_marks().latest());
                let differs = marks.is_some_and(|(remote, local)| {
                    remote.index >= local.index
                        && (remote.revision, remote.hash) != (local.revision, local.hash)
                });
                !self.is_edge() || last.index <= status.applied_index || differs
            }
            other => return other,
        };
        Err(
            if is_lost && is_current && !is_after_recovery(last.term, status.term) {
                FeedError::Diverged(last.index)
            } else {
                FeedError::Behind(last.index)
            },
        )
    }

    /// Appends an encoded `EntryList` of committed entries, and applies them once they are synced.
    pub async fn append_committed(self: &Arc<Self>, encoded: Bytes) -> Result<(), EdgeError> {
        let list = wire::EntryList::decode(encoded).map_err(|e| EdgeError::Invalid(e.to_string()))?;
        let entries = list.entries.into_iter().map(convert::entry_in);
        let entries: Vec<Entry> = entries.collect::<Result<_, _>>()?;
        let before = self.feed().last_log_id()?;
        let next = before.map_or(0, |before| before.index + 1);
        let is_next = entries
            .iter()
            .zip(next..)
            .all(|(entry, at)| entry.log_id.index == at);
        let (Some(first), Some(last), true) = (entries.first(), entries.last(), is_next) else {
            return Err(EdgeError::DoesNotFollow {
                last: next.saturating_sub(1),
            });
        };
        if let Some(before) = before.filter(|before| *before > first.log_id) {
            // The entries are from an earlier term than this node's log, so it is the source that has lost touch with
            // the cluster.
            return Err(EdgeError::DoesNotFollow { last: before.index });
        }
        let last = last.log_id;
        let store = Arc::clone(self);
        // Append in a separate task, so that it completes even if the caller is cancelled. No source sends an entry
        // again once it is stored.
        let appending = tokio::spawn(async move {
            let vote = store.vote_for(last).await?;
            store.append(vote, before, entries, None).await?;
            store.append(vote, Some(last), Vec::new(), Some(last)).await
        });
        appending
            .await
            .map_err(|error| EdgeError::Stopped(error.to_string()))?
    }

    /// Returns the vote with which to append entries up to `last`: that of the leader that wrote `last`, or the stored
    /// vote if its term is later. That can happen after a crash, because a vote is stored before its entries, and Raft
    /// refuses any lower vote.
    async fn vote_for(&self, last: LogId) -> Result<Vote, EdgeError> {
        let stored = self.vote_now().await.map_err(EdgeError::Stopped)?;
        let is_later = stored.leader_id.term > last.leader_id.term;
        Ok(if is_later { stored } else { vote_of(last) })
    }

    async fn append(
        &self,
        vote: Vote,
        prev_log_id: Option<LogId>,
        entries: Vec<Entry>,
        leader_commit: Option<LogId>,
    ) -> Result<(), EdgeError> {
        let request = AppendEntriesRequest {
            vote,
            prev_log_id,
            entries,
            leader_commit,
        };
        match self.raft().append_entries(request).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(refused)) => Err(EdgeError::Invalid(refused.to_string())),
            Err(error) => Err(EdgeError::Stopped(error.to_string())),
        }
    }

    /// Applies this edge's whole log. Every entry in an edge's log is committed, so no other node has to be asked.
    pub async fn apply_local_log(&self) -> Result<(), String> {
        let Some(last) = self.feed().last_log_id().map_err(|e| e.to_string())? else {
            return Ok(());
        };
        if last.index <= self.progress().applied_index() {
            return Ok(());
        }
        let vote = self.vote_for(last).await.map_err(|e| e.to_string())?;
        let applied = self.append(vote, Some(last), Vec::new(), Some(last)).await;
        applied.map_err(|e| e.to_string())?;
        self.wait_for_entry(last.index, START_TIMEOUT).await
    }

    async fn wait_for_entry(&self, index: u64, limit: Duration) -> Result<(), String> {
        match tokio::time::timeout(limit, self.progress().wait_for(index)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err("the store was shut down".into()),
            Err(_) => Err(format!("entry {index} was not applied within {limit:?}")),
        }
    }

    /// Replaces the state with a newer snapshot from another node.
    pub async fn install_newer(
        &self,
        parts: impl Stream<Item = Result<wire::SnapshotPart, Status>> + Unpin,
    ) -> Result<(), EdgeError> {
        let mut turn = self.incoming_snapshot.take_turn().await;
        let (_, snapshot) = turn.receive((self.state(), self.progress()), parts).await?;
        let last = snapshot.meta.last_log_id;
        let last = last.ok_or_else(|| EdgeError::Invalid("the snapshot is empty".into()))?;
        if let Some(local) = self.feed().last_log_id()? {
            if local.index >= last.index && local.leader_id < last.leader_id {
                return Err(EdgeError::Diverged);
            }
            // Terms never decrease within one log, so this snapshot belongs to a different history.
            if local.index < last.index
                && local > last
                && !is_after_recovery(local.leader_id.term, last.leader_id.term)
            {
                return Err(EdgeError::Diverged);
            }
            if local.index >= last.index || local > last {
                return Err(EdgeError::DoesNotFollow { last: local.index });
            }
            // Wait until the local log is applied, because a snapshot must not overtake an entry that is about to be
            // applied (databendlabs/openraft#2116).
            let applied = self.wait_for_entry(local.index, INSTALL_WAIT).await;
            applied.map_err(EdgeError::Invalid)?;
            if blocking::in_place(|| self.has_more_than(&snapshot.snapshot))? {
                return Err(EdgeError::Diverged);
            }
        }
        let vote = self.vote_for(last).await?;
        let installed = self.raft().install_full_snapshot(vote, snapshot).await;
        installed
            .map(drop)
            .map_err(|error| EdgeError::Stopped(error.to_string()))
    }

    /// Replaces the log and state with the cluster's current state, whatever this edge has, and starts the next
    /// [generation](troop_store::Store::generation). Nothing changes unless the whole state arrives.
    pub async fn replace_state(
        &self,
        parts: impl Stream<Item = Result<wire::SnapshotPart, Status>> + Unpin,
    ) -> Result<(), EdgeError> {
        let mut turn = self.incoming_snapshot.take_turn().await;
        let (_, Snapshot { meta, snapshot }) = turn.receive((self.state(), self.progress()), parts).await?;
        let local = self.last_entry()?.unwrap_or_default();
        let is_of_cluster = |last: LogId| !is_after_recovery(local.term, last.leader_id.term);
        if !self.is_edge() || !meta.last_log_id.is_some_and(is_of_cluster) {
            return Err(EdgeError::DoesNotFollow { last: local.index });
        }
        self.apply_local_log().await.map_err(EdgeError::Stopped)?;
        let received = blocking::in_place(|| open_checked(self.state(), &meta, &snapshot));
        let received = received.map_err(|error| EdgeError::Invalid(error.to_string()))?;
        self.restart_with(received).await.map_err(EdgeError::Stopped)
    }

    /// Whether this node has changes that the `received` snapshot lacks, which means that the cluster has lost them.
    fn has_more_than(&self, received: &SnapshotDir) -> Result<bool, DiskError> {
        lacks_latest_event(&OpenState::open_read_only(received)?, &self.state().current())
    }

    /// Streams the latest snapshot to an edge. This node retains the log after the snapshot until the edge has caught
    /// up.
    pub async fn snapshot_parts(
        &self,
        edge: u64,
        request: &wire::FetchRequest,
    ) -> Result<impl Stream<Item = wire::SnapshotPart> + Send + use<>, Status> {
        let latest = self.latest_snapshot().await.map_err(Status::unavailable)?;
        Ok(self
            .offer(latest, edge, request)
            .await?
            .into_parts(edge, self.holds()))
    }

    /// Streams a fresh copy of the current state to an edge. The latest Raft snapshot is not used, because it may be
    /// hours old and the edge serves what it receives at once. An edge whose transfer was interrupted gets the rest of
    /// its earlier copy.
    pub async fn current_parts(
        &self,
        edge: u64,
        request: &wire::FetchRequest,
    ) -> Result<impl Stream<Item = wire::SnapshotPart> + Send + use<>, Status> {
        let earlier = self
            .copies
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get(&edge)
            .cloned();
        let only_the_rest = wire::FetchRequest {
            only_continues: true,
            ..request.clone()
        };
        if let Some(earlier) = earlier
            && let Ok(rest) = self.offer(earlier, edge, &only_the_rest).await
        {
            return Ok(rest.into_parts(edge, self.holds()));
        }
        let copy = self.snapshot_by(|state_machine| state_machine.copy()).await;
        let copy = copy.map_err(Status::unavailable)?;
        let outgoing = self.offer(copy.clone(), edge, request).await?;
        self.keep_copy(edge, copy);
        Ok(outgoing.into_parts(edge, self.holds()))
    }

    /// Keeps the state copy that was made for an edge, for as long as the edge's transfer makes progress.
    fn keep_copy(&self, edge: u64, copy: Snapshot) {
        let (copies, holds) = (Arc::clone(&self.copies), Arc::clone(self.holds()));
        let earlier = copies
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(edge, copy);
        if earlier.is_none() {
            tokio::spawn(async move {
                holds.snapshot_ended(edge).await;
                let copy = copies
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .remove(&edge);
                blocking::in_place(|| drop(copy));
            });
        }
    }

    async fn offer(
        &self,
        snapshot: Snapshot,
        edge: u64,
        request: &wire::FetchRequest,
    ) -> Result<OutgoingSnapshot, Status> {
        let last = snapshot.meta.last_log_id;
        let last = last.ok_or_else(|| Status::unavailable("this node has no entries yet"))?;
        let progress = request.progress.clone().unwrap_or_default();
        let outgoing = OutgoingSnapshot::open(vote_of(last), snapshot, progress).await?;
        if request.only_continues && !outgoing.is_continued() {
            return Err(Status::unavailable(
                "it does not have the snapshot of which this edge has a part",
            ));
        }
        self.holds().sends_snapshot(edge, last.index);
        Ok(outgoing)
    }

    async fn latest_snapshot(&self) -> Result<Snapshot, String> {
        let found = self.raft().get_snapshot().await.map_err(|e| e.to_string())?;
        if let Some(found) = found {
            return Ok(found);
        }
        // Raft has not built a snapshot since this node started, so take one now.
        self.snapshot_by(StateMachine::take_snapshot).await
    }

    async fn snapshot_by(
        &self,
        take: fn(&mut StateMachine) -> Result<Snapshot, DiskError>,
    ) -> Result<Snapshot, String> {
        let raft = self.raft();
        let taken = raft.with_state_machine(move |state_machine| {
            let taken = take(state_machine).map_err(|e| e.to_string());
            Box::pin(async move { taken })
        });
        taken.await.map_err(|e| e.to_string())?
    }
}

fn vote_of(last: LogId) -> Vote {
    Vote::new_committed(last.leader_id.term, last.leader_id.node_id)
}
