//! Reads a snapshot for sending to a member or an edge, and skips what that node has already received.

use super::pieces;
use crate::{
    disk::{
        Snapshot,
        stream::{BlockReader, FORMAT},
    },
    failpoints::{self, Failpoint, Timing},
    log_holds::LogHolds,
    network::convert,
    options::SNAPSHOT_PARTS_AHEAD,
    types::Vote,
};
use futures_util::{Stream, StreamExt as _};
use std::{io, path::PathBuf, sync::Arc};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use troop_proto::peer::{self as wire, snapshot_part::Part};
use troop_runtime::blocking;

pub(crate) struct OutgoingSnapshot {
    header: wire::SnapshotHeader,
    blocks: BlockReader,
    /// How much of the first block the receiver already has.
    received: wire::ReceivedPieces,
    is_continued: bool,
    data_dir: PathBuf,
}

impl OutgoingSnapshot {
    /// Opens a snapshot for sending. `progress` describes the partial snapshot that the receiver has, which may be a
    /// different one.
    pub(crate) async fn open(
        vote: Vote,
        Snapshot { meta, snapshot }: Snapshot,
        progress: wire::SnapshotProgress,
    ) -> Result<Self, Status> {
        let mut header = convert::snapshot_header_out(&vote, &meta, FORMAT);
        let opening = blocking::spawn(move || {
            let data_dir = snapshot.path().parent().unwrap_or(snapshot.path()).to_owned();
            failpoints::hit(Failpoint::Send, Timing::Before, &data_dir)?;
            let mut blocks = BlockReader::open(&snapshot)?;
            header.content = pieces::hash_of(&blocks.description()?);
            header.estimated_bytes = blocks.estimated_bytes();
            let is_continued = progress.content == header.content;
            if is_continued && let Some(position) = &progress.position {
                blocks.continue_at(position)?;
                header.first_block = position.blocks;
            }
            Ok::<_, io::Error>(OutgoingSnapshot {
                header,
                blocks,
                is_continued,
                received: progress.next_block.unwrap_or_default(),
                data_dir,
            })
        });
        let opened = opening.await.map_err(io::Error::from).flatten();
        opened.map_err(|error| {
            tracing::error!(%error, "reading a snapshot failed");
            Status::unavailable(format!("the snapshot cannot be read: {error}"))
        })
    }

    /// Whether this transfer resumes the snapshot that the receiver has partly received.
    pub(crate) fn is_continued(&self) -> bool {
        self.is_continued
    }

    /// Returns the stream of parts, which is read slightly ahead of the network. While it makes progress, the snapshot
    /// and the log after it are retained for the receiver.
    pub(crate) fn into_parts(
        self,
        receiver_id: u64,
        holds: &Arc<LogHolds>,
    ) -> impl Stream<Item = wire::SnapshotPart> + Send + use<> {
        let (holds, last) = (
            Arc::clone(holds),
            self.header.last_log_id.map_or(0, |last| last.index),
        );
        let (parts, receiver) = mpsc::channel(SNAPSHOT_PARTS_AHEAD);
        tokio::spawn(async move {
            // After a failed read, the end part is not sent. The receiver then refuses the snapshot instead of
            // mistaking it for a complete, smaller state.
            if let Err(error) = self.send(&parts).await {
                tracing::error!(%error, "reading a snapshot failed");
            }
        });
        // Renew the hold only when the network takes a part, so that a node that is down does not hold the log.
        ReceiverStream::new(receiver).inspect(move |_| holds.sends_snapshot(receiver_id, last))
    }

    /// Reads the snapshot and sends its parts to the channel. Returns `Ok` early if the channel's receiver is dropped.
    async fn send(self, parts: &mpsc::Sender<wire::SnapshotPart>) -> io::Result<()> {
        let send = async |part| parts.send(wire::SnapshotPart { part: Some(part) }).await.is_ok();
        let mut blocks = self.blocks;
        send(Part::Header(self.header)).await;
        while !parts.is_closed() {
            let block;
            (block, blocks) = blocking::spawn(move || (blocks.next_block(), blocks)).await?;
            let Some((_, frame)) = block? else {
                blocking::in_place(|| failpoints::hit(Failpoint::Send, Timing::After, &self.data_dir))?;
                let (blocks, rows) = blocks.totals();
                send(Part::End(wire::SnapshotEnd { blocks, rows })).await;
                break;
            };
            for piece in pieces::cut(frame.into(), &self.received) {
                send(Part::Piece(piece)).await;
            }
        }
        // Closing the snapshot may delete its files.
        blocking::in_place(|| drop(blocks));
        Ok(())
    }
}
