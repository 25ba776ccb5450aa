//! Performs all writes to the log's database, in the order in which Raft made them. Appended entries are queued, so
//! that Raft's core does not wait for the disk. The sync thread writes them together before it syncs.
//!
//! Every other write flushes the queue first, and entries are written before they are applied. So a crash leaves a log
//! that Raft had at some moment, and the queue never makes it shorter than the state.

use super::{
    layout::{DiskError, database},
    log_tail::{Frame, weight},
};
use bytes::Bytes;
use rocksdb::{ColumnFamily, DB, WriteBatch};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use troop_runtime::disk_reserve;

pub(super) const LOG: &str = "log";
pub(super) const META: &str = "meta";
pub(super) const COMMITTED: &[u8] = b"committed";

/// When the queue is larger than this, an append waits for its write, so that a stalled disk does not fill the memory.
const QUEUE_MAX_BYTES: usize = 1 << 20;

pub(crate) struct LogWriter {
    db: Arc<DB>,
    /// The data that waits to be written. This lock is never held during a database write.
    queue: Mutex<Queue>,
    writing: Mutex<()>,
}

#[derive(Default)]
struct Queue {
    /// The queued entries, in index order. They stay here until their write has succeeded.
    frames: Vec<Frame>,
    bytes: usize,
    committed: Option<Bytes>,
    /// The index of the latest committed log id. Unlike `committed`, it is kept after that id has been written.
    committed_index: u64,
}

impl LogWriter {
    pub(super) fn new(db: Arc<DB>) -> Self {
        LogWriter {
            db,
            queue: Mutex::default(),
            writing: Mutex::default(),
        }
    }

    /// Queues entries for the next write, and returns whether the queue is now full.
    pub(super) fn enqueue(&self, frames: Vec<Frame>) -> bool {
        let mut queue = self.queue();
        queue.bytes += weight_of(&frames);
        queue.frames.extend(frames);
        queue.bytes > QUEUE_MAX_BYTES
    }

    /// Sets the encoded committed log id that the next write stores.
    pub(super) fn set_committed(&self, mark: Bytes, index: u64) {
        let mut queue = self.queue();
        (queue.committed, queue.committed_index) = (Some(mark), index);
    }

    /// The commit index that the database has after the next write, or zero if this process has set none.
    pub(super) fn committed_index(&self) -> u64 {
        self.queue().committed_index
    }

    /// Whether any entry before index `end` is still waiting to be written.
    pub(super) fn has_queued_before(&self, end: u64) -> bool {
        self.queue().frames.first().is_some_and(|first| first.index < end)
    }

    /// Atomically writes the queued entries and whatever `more` adds to the batch. It does not sync.
    pub(super) fn write(&self, more: impl FnOnce(&mut WriteBatch)) -> Result<(), DiskError> {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let (frames, committed) = {
            let mut queue = self.queue();
            (queue.frames.clone(), queue.committed.take())
        };
        let mut batch = WriteBatch::default();
        self.put_entries(&mut batch, &frames);
        if let Some(mark) = committed {
            batch.put_cf(family(&self.db, META), COMMITTED, mark);
        }
        more(&mut batch);
        if !batch.is_empty() {
            disk_reserve::release_for_write(self.db.path(), batch.size_in_bytes());
            self.db.write(batch).map_err(database("write", self.db.path()))?;
        }
        let mut queue = self.queue();
        queue.frames.drain(..frames.len());
        queue.bytes -= weight_of(&frames);
        Ok(())
    }

    pub(super) fn put_entries(&self, batch: &mut WriteBatch, frames: &[Frame]) {
        let log = family(&self.db, LOG);
        for frame in frames {
            batch.put_cf(log, key_of(frame.index), &frame.bytes);
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn family<'a>(db: &'a DB, name: &str) -> &'a ColumnFamily {
    db.cf_handle(name)
        .expect("invariant: opened with this column family")
}

/// Returns the database key of a log index. It is big-endian, so that keys sort by index.
pub(super) fn key_of(index: u64) -> [u8; 8] {
    index.to_be_bytes()
}

fn weight_of(frames: &[Frame]) -> usize {
    frames.iter().map(|frame| weight(&frame.bytes)).sum()
}
