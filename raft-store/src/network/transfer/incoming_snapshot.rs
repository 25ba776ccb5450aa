//! Receives a snapshot into a new directory, on a member or an edge. Received data is kept when the connection breaks,
//! so that the next sender of the same snapshot can resume.
//!
//! A node receives one snapshot at a time, because a second would only fill its disk. A new sender aborts the transfer
//! in progress, which the earlier sender has given up, perhaps without the receiver noticing.

use super::pieces::Pieces;
use crate::{
    disk::{
        Snapshot, StateDb,
        stream::{BlockWriter, FORMAT},
    },
    network::convert,
    options::{LOG_HOLD_TIME, SNAPSHOT_PART_TIMEOUT},
    state_machine::Progress,
};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use std::{
    fmt::Display,
    future::pending,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    sync::{Mutex, MutexGuard, watch},
    time::{Instant, sleep, timeout},
};
use tonic::Status;
use troop_proto::peer::{self as wire, snapshot_part::Part};
use troop_runtime::blocking;

/// If no part arrives for this long, a warning is logged that the transfer has stalled. A whole block takes 8 s at 256
/// kbit/s.
const STALL_LOGGED_AFTER: Duration = Duration::from_secs(10);
/// A partly received snapshot is deleted after it has made no progress for one to two times this duration. It is not
/// kept longer because it can be as large as the state.
const UNFINISHED_TTL: Duration = Duration::from_secs(30 * 60);

/// The progress of the snapshot that a node is receiving.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotProgress {
    pub received_bytes: u64,
    /// The expected total size, or zero if the sender did not provide it.
    pub estimated_bytes: u64,
}

#[derive(Default)]
pub(crate) struct IncomingSnapshot {
    slot: Arc<Mutex<Slot>>,
    /// Notified whenever a new transfer asks for its turn, which aborts the current transfer.
    callers: watch::Sender<()>,
    progress: watch::Sender<Option<SnapshotProgress>>,
}

#[derive(Default)]
struct Slot {
    unfinished: Option<Unfinished>,
    /// The id of the node that this edge last asked for a snapshot.
    asked: u64,
}

struct Unfinished {
    /// The hash that identifies the snapshot, from its header. It is empty if the sender cannot resume transfers.
    content: Bytes,
    blocks: BlockWriter,
    next_block: Pieces,
    /// The id of the node that last sent this edge a part. `arrived_at` is the time of that part.
    source: u64,
    arrived_at: Instant,
    /// The total time that all transfers of this snapshot have taken so far.
    spent: Duration,
    /// When this edge first asked a different source after the last part arrived.
    others_asked_at: Option<Instant>,
}

/// A guard that grants the exclusive right to receive and install a snapshot.
pub(crate) struct Turn<'a> {
    slot: MutexGuard<'a, Slot>,
    next_caller: watch::Receiver<()>,
    incoming: &'a IncomingSnapshot,
}

impl IncomingSnapshot {
    /// Aborts the transfer in progress and takes over. If that snapshot has arrived completely, this waits until it is
    /// installed.
    pub(crate) async fn take_turn(&self) -> Turn<'_> {
        self.callers.send_replace(());
        Turn {
            next_caller: self.callers.subscribe(),
            slot: self.slot.lock().await,
            incoming: self,
        }
    }

    /// Returns the progress of the snapshot that is being received or installed, if there is one.
    pub(crate) fn progress(&self) -> Option<SnapshotProgress> {
        *self.progress.borrow()
    }

    /// Closes the database of a partly received snapshot. Call it only after the runtime has shut down.
    pub(crate) fn discard(&self) {
        if let Ok(mut slot) = self.slot.try_lock() {
            slot.unfinished = None;
        }
    }
}

impl Turn<'_> {
    pub(crate) fn received(&self) -> wire::SnapshotProgress {
        let unfinished = self.slot.unfinished.as_ref();
        unfinished.map_or_else(wire::SnapshotProgress::default, |partial| {
            wire::SnapshotProgress {
                content: partial.content.clone(),
                position: Some(partial.blocks.position()),
                next_block: Some(partial.next_block.received()),
            }
        })
    }

    /// Builds an edge's snapshot request to `source`. A different source probably has a different snapshot, so on an
    /// unreliable link the edge could restart from zero again and again. To avoid that, it accepts only a continuation
    /// for as long as a restart would cost.
    pub(crate) fn request(&mut self, source: u64) -> wire::FetchRequest {
        self.slot.asked = source;
        let of_other = self
            .slot
            .unfinished
            .as_mut()
            .filter(|partial| partial.source != source);
        let only_continues = of_other.is_some_and(|partial| {
            partial.others_asked_at.get_or_insert_with(Instant::now).elapsed()
                < partial.spent.min(LOG_HOLD_TIME)
        });
        wire::FetchRequest {
            progress: Some(self.received()),
            only_continues,
        }
    }

    /// Receives a snapshot, and returns it once it is complete. `applied` is used to delete a partly received snapshot
    /// once the log has made it unnecessary.
    pub(crate) async fn receive(
        &mut self,
        (state, applied): (&StateDb, &Progress),
        mut parts: impl Stream<Item = Result<wire::SnapshotPart, Status>> + Unpin,
    ) -> Result<(wire::SnapshotHeader, Snapshot), Status> {
        let Part::Header(header) = self.next_part(&mut parts).await? else {
            return Err(convert::missing("a header first"));
        };
        if header.format != FORMAT {
            let reason = format!("unknown snapshot format {}, expected {FORMAT}", header.format);
            return Err(Status::failed_precondition(reason));
        }
        let meta = convert::snapshot_meta_in(&header)?;
        if !self.is_continued_by(&header)? {
            self.begin(state, &header)?;
            let index = meta.last_log_id.map_or(0, |last| last.index);
            tokio::spawn(delete_when_useless(
                Arc::downgrade(&self.incoming.slot),
                applied.clone(),
                index,
            ));
        }
        let (received_bytes, estimated_bytes) = (self.received_bytes(), header.estimated_bytes);
        tracing::info!(received_bytes, estimated_bytes, "receiving a snapshot");
        let mut waited_from = Instant::now();
        let end = loop {
            self.incoming.progress.send_replace(Some(SnapshotProgress {
                received_bytes: self.received_bytes(),
                estimated_bytes,
            }));
            match self.next_part(&mut parts).await {
                Ok(Part::End(end)) => break end,
                Ok(part) => self.add(part, std::mem::replace(&mut waited_from, Instant::now()))?,
                Err(status) => {
                    let (received_bytes, reason) = (self.received_bytes(), status.message());
                    tracing::warn!(
                        received_bytes,
                        reason,
                        "the transfer of a snapshot was interrupted"
                    );
                    return Err(status);
                }
            }
        };
        let whole = self
            .slot
            .unfinished
            .take()
            .ok_or_else(|| convert::missing("a block"))?;
        let snapshot = blocking::in_place(|| whole.blocks.finish(end.blocks, end.rows)).map_err(failed)?;
        Ok((header, Snapshot { meta, snapshot }))
    }

    /// Whether the transfer with this header resumes the partly received snapshot. Fails if the sender skips blocks
    /// that this node does not have.
    fn is_continued_by(&self, header: &wire::SnapshotHeader) -> Result<bool, Status> {
        let is_continued = self.slot.unfinished.as_ref().is_some_and(|partial| {
            !partial.content.is_empty()
                && partial.content == header.content
                && partial.blocks.position().blocks == header.first_block
        });
        if !is_continued && header.first_block > 0 {
            return Err(Status::aborted("the snapshot does not continue what has arrived"));
        }
        Ok(is_continued)
    }

    fn begin(&mut self, state: &StateDb, header: &wire::SnapshotHeader) -> Result<(), Status> {
        let blocks = blocking::in_place(|| {
            self.slot.unfinished = None;
            BlockWriter::open(state.incoming()?)
        });
        self.slot.unfinished = Some(Unfinished {
            content: Bytes::copy_from_slice(&header.content),
            blocks: blocks.map_err(failed)?,
            next_block: Pieces::default(),
            source: self.slot.asked,
            arrived_at: Instant::now(),
            spent: Duration::ZERO,
            others_asked_at: None,
        });
        Ok(())
    }

    /// Adds a received part to the snapshot. An error discards the whole snapshot, so that the next attempt does not
    /// run into the same damage.
    fn add(&mut self, part: Part, waited_from: Instant) -> Result<(), Status> {
        let mut partial = self
            .slot
            .unfinished
            .take()
            .ok_or_else(|| convert::missing("a header first"))?;
        let Part::Piece(piece) = part else {
            return Err(Status::invalid_argument("a second header"));
        };
        if let Some(frame) = partial.next_block.add(piece)? {
            let ordinal = partial.blocks.position().blocks;
            // Disk writes may block; the other tasks of this thread must not wait for them.
            blocking::in_place(|| partial.blocks.take(ordinal, &frame)).map_err(failed)?;
        }
        (partial.source, partial.arrived_at, partial.others_asked_at) =
            (self.slot.asked, Instant::now(), None);
        partial.spent += waited_from.elapsed();
        self.slot.unfinished = Some(partial);
        Ok(())
    }

    async fn next_part(
        &mut self,
        parts: &mut (impl Stream<Item = Result<wire::SnapshotPart, Status>> + Unpin),
    ) -> Result<Part, Status> {
        let received_bytes = self.received_bytes();
        let stalling = async {
            sleep(STALL_LOGGED_AFTER).await;
            tracing::warn!(received_bytes, "the transfer of a snapshot stalls");
            pending().await
        };
        let part = tokio::select! {
            biased;
            _ = self.next_caller.changed() => return Err(Status::aborted("another transfer has taken its place")),
            part = timeout(SNAPSHOT_PART_TIMEOUT, parts.next()) => part,
            never = stalling => never,
        };
        let part = part
            .map_err(|_| Status::deadline_exceeded("timed out waiting for the next part of the snapshot"))?
            .ok_or_else(|| Status::data_loss("the snapshot stream ended early"))??;
        part.part.ok_or_else(|| convert::missing("a part"))
    }

    fn received_bytes(&self) -> u64 {
        let unfinished = self.slot.unfinished.as_ref();
        unfinished.map_or(0, |partial| {
            partial.blocks.bytes() + partial.next_block.received().bytes
        })
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.incoming.progress.send_replace(None);
        let useless = self.slot.unfinished.take_if(|partial| partial.content.is_empty());
        drop(useless);
    }
}

/// Deletes the partly received snapshot that ends at entry `index`, once no sender resumes it or this node has applied
/// that entry from the log.
async fn delete_when_useless(slot: Weak<Mutex<Slot>>, applied: Progress, index: u64) {
    let Some(content) = content_in(&slot).await else {
        return;
    };
    // An edge that replaces its diverged state may already be past the snapshot's index, and still needs the snapshot.
    let is_ahead = index > applied.applied_index();
    loop {
        let is_overtaken = tokio::select! {
            _ = applied.wait_for(index), if is_ahead => true,
            () = sleep(UNFINISHED_TTL) => false,
        };
        let Some(slot) = slot.upgrade() else { return };
        let unfinished = &mut slot.lock().await.unfinished;
        match unfinished.as_ref().filter(|partial| partial.content == content) {
            Some(partial) if !is_overtaken && partial.arrived_at.elapsed() < UNFINISHED_TTL => {}
            Some(_) => return blocking::in_place(|| *unfinished = None),
            None => return,
        }
    }
}

/// Returns the hash that identifies the partly received snapshot. This waits until the current transfer has ended.
async fn content_in(slot: &Weak<Mutex<Slot>>) -> Option<Bytes> {
    let slot = slot.upgrade()?;
    let slot = slot.lock().await;
    Some(slot.unfinished.as_ref()?.content.clone())
}

fn failed(error: impl Display) -> Status {
    Status::internal(error.to_string())
}
