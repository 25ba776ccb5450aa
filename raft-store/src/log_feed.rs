//! Supplies committed log entries to edges. Edges that keep up share the latest entries in memory, so each entry is
//! read and encoded once. An edge that is further behind reads the log from disk, without delaying the others.
//!
//! Nothing is queued for an edge: a [`Follower`] is only a log position, and the next entries are fetched when the edge
//! has read the previous ones.

use crate::{
    disk::log::LogReader,
    log_holds::LogHolds,
    network::{convert, transfer::entries},
    options::{FEED_BATCH_BYTES, FEED_DISK_READS, FEED_PAUSE_MAX, FEED_PAUSE_PER_EDGE},
    types::LogId,
};
use bytes::{Bytes, BytesMut};
use prost::Message;
use std::{
    collections::VecDeque,
    io,
    ops::Range,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};
use thiserror::Error;
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, sleep_until},
};
use troop_proto::peer as wire;
use troop_runtime::blocking;
use troop_stdx::memory::{self, Part, Usage};

#[derive(Debug, Error)]
pub enum FeedError {
    /// The edge needs a snapshot.
    #[error("the log no longer has entry {0}")]
    Purged(u64),
    #[error("this node has not applied entry {0} yet")]
    Behind(u64),
    /// The cluster lost entries that the edge has.
    #[error("the cluster has lost changes that the edge has, up to entry {0}")]
    Diverged(u64),
    #[error("the store has stopped")]
    Stopped,
    #[error(transparent)]
    Log(#[from] io::Error),
}

pub struct LogFeed {
    log: LogReader,
    applied: watch::Receiver<Option<LogId>>,
    holds: Arc<LogHolds>,
    recent: Mutex<Recent>,
    disk_reads: Semaphore,
    followers: AtomicU32,
}

/// The latest entries in contiguous batches, up to the size of [`Part::EdgeFeed`]. Old batches are dropped when a new
/// one is added.
struct Recent {
    batches: VecDeque<Batch>,
    bytes: usize,
    usage: Usage,
}

#[derive(Clone)]
struct Batch {
    indexes: Range<u64>,
    /// An encoded `EntryList`. Concatenating two encoded lists gives a valid encoded list.
    encoded: Bytes,
}

impl LogFeed {
    /// `applied` tracks the last entry that is applied, or committed and held up by a large change set. Later entries
    /// are never sent to edges.
    pub(crate) fn new(
        log: LogReader,
        applied: watch::Receiver<Option<LogId>>,
        holds: Arc<LogHolds>,
    ) -> Arc<Self> {
        Arc::new(LogFeed {
            log,
            applied,
            holds,
            recent: Mutex::default(),
            disk_reads: Semaphore::new(FEED_DISK_READS),
            followers: AtomicU32::new(0),
        })
    }

    /// Starts a feed for an edge whose last entry is `last`.
    pub fn follow(self: &Arc<Self>, edge: u64, last: Option<wire::LogId>) -> Result<Follower, FeedError> {
        let last = last.map(convert::log_id_in);
        if let Some(last) = last {
            self.check_has(last)?;
        }
        self.followers.fetch_add(1, Ordering::Relaxed);
        Ok(Follower {
            feed: Arc::clone(self),
            edge,
            next: last.map_or(0, |last| last.index + 1),
            sent_at: None,
        })
    }

    pub(crate) fn last_log_id(&self) -> Result<Option<LogId>, io::Error> {
        self.log.last_log_id()
    }

    /// Clears the in-memory entries. Call it after the log has been emptied.
    pub(crate) fn forget_entries(&self) {
        self.recent().clear();
    }

    fn check_has(&self, last: LogId) -> Result<(), FeedError> {
        let applied = self.applied_from(last.index)?;
        let local = if applied.index == last.index {
            Some(applied)
        } else if self.has_in_log(applied)? {
            self.log.id_at(last.index)?
        } else {
            None
        };
        match local {
            Some(local) if local == last => Ok(()),
            // The logs conflict at this index, and the entry with the later term is the cluster's.
            Some(local) if local > last => Err(FeedError::Diverged(last.index)),
            Some(_) => Err(FeedError::Behind(last.index)),
            None => Err(FeedError::Purged(last.index + 1)),
        }
    }

    /// Returns the last applied entry, or fails with `Behind` if this node has not applied entry `index` yet.
    fn applied_from(&self, index: u64) -> Result<LogId, FeedError> {
        let applied = self.applied.borrow().filter(|applied| applied.index >= index);
        applied.ok_or(FeedError::Behind(index))
    }

    /// Whether the log contains the last applied entry. If it does, all earlier entries in the log are committed too.
    /// If it does not, a snapshot was installed, and until the next purge the log may hold entries that were never
    /// committed.
    fn has_in_log(&self, applied: LogId) -> Result<bool, io::Error> {
        Ok(self.log.id_at(applied.index)? == Some(applied))
    }

    /// Returns the entries from `next` on from the in-memory cache, extending the cache from the log if necessary.
    /// Returns `None` if `next` is before the cache's end and no cached batch starts there.
    fn in_memory(&self, next: u64) -> Result<Option<Batch>, FeedError> {
        let applied = self.applied_from(next)?;
        let mut recent = self.recent();
        let end = recent.end();
        if end.is_some_and(|end| next < end) {
            return Ok(recent.batches_from(next));
        }
        // Read while holding the lock, because the other edges that wait for it need the same entries.
        let batch = self.read(next..applied.index + 1, applied)?;
        if end != Some(next) {
            recent.clear();
        }
        if end == Some(next) || batch.indexes.end > applied.index {
            recent.push(batch.clone());
        }
        Ok(Some(batch))
    }

    /// Reads the entries from `next` on from disk. The batch does not go past the end of the in-memory entries, so that
    /// the edge can continue from memory.
    fn on_disk(&self, next: u64) -> Result<Batch, FeedError> {
        let applied = self.applied_from(next)?;
        let end = self.recent().end().filter(|end| *end > next);
        blocking::in_place(|| self.read(next..end.unwrap_or(applied.index + 1), applied))
    }

    fn read(&self, indexes: Range<u64>, applied: LogId) -> Result<Batch, FeedError> {
        let start = indexes.start;
        if !self.has_in_log(applied)? {
            return Err(FeedError::Purged(start));
        }
        // Check first whether the start was purged, because reading the rest of the log would take long and be useless.
        if self.log.entries(start..start + 1, 1)?.is_empty() {
            return Err(FeedError::Purged(start));
        }
        let entries = self.log.entries(indexes, FEED_BATCH_BYTES)?;
        let starts_there = entries.first().is_some_and(|entry| entry.log_id.index == start);
        let last = entries.last().filter(|_| starts_there);
        let end = last.ok_or(FeedError::Purged(start))?.log_id.index + 1;
        let list = wire::EntryList {
            entries: entries.iter().map(convert::entry_out).collect(),
        };
        Ok(Batch {
            indexes: start..end,
            encoded: list.encode_to_vec().into(),
        })
    }

    /// Returns the pause between two messages to one edge. It grows with the number of edges, so that a burst of small
    /// changes costs each edge only one message.
    fn pause(&self) -> Duration {
        let followers = self.followers.load(Ordering::Relaxed);
        (FEED_PAUSE_PER_EDGE * followers).min(FEED_PAUSE_MAX)
    }

    fn recent(&self) -> MutexGuard<'_, Recent> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Default for Recent {
    fn default() -> Self {
        Recent {
            batches: VecDeque::new(),
            bytes: 0,
            usage: Usage::new(Part::EdgeFeed),
        }
    }
}

impl Recent {
    fn end(&self) -> Option<u64> {
        self.batches.back().map(|batch| batch.indexes.end)
    }

    fn push(&mut self, batch: Batch) {
        self.bytes += batch.encoded.len();
        self.batches.push_back(batch);
        // The newest batch always stays, because the other edges are about to ask for it.
        while self.bytes > memory::max_bytes(Part::EdgeFeed)
            && self.batches.len() > 1
            && let Some(oldest) = self.batches.pop_front()
        {
            self.bytes -= oldest.encoded.len();
        }
        self.usage.set(self.bytes);
    }

    fn clear(&mut self) {
        *self = Recent::default();
    }

    /// Merges the cached batches from index `next` on into one, up to the size limit of a message. Returns `None` if no
    /// batch starts at `next`.
    fn batches_from(&self, next: u64) -> Option<Batch> {
        let at = self
            .batches
            .binary_search_by_key(&next, |batch| batch.indexes.start);
        let at = at.ok()?;
        let mut found = self.batches.range(at..);
        let first = found.next()?.clone();
        let mut rest = found.peekable();
        if rest.peek().is_none() {
            return Some(first);
        }
        let (mut encoded, mut end) = (BytesMut::from(&first.encoded[..]), first.indexes.end);
        for batch in rest {
            if encoded.len() + batch.encoded.len() > FEED_BATCH_BYTES {
                break;
            }
            encoded.extend_from_slice(&batch.encoded);
            end = batch.indexes.end;
        }
        Some(Batch {
            indexes: next..end,
            encoded: encoded.freeze(),
        })
    }
}

/// The position of one edge in the log.
pub struct Follower {
    feed: Arc<LogFeed>,
    /// The id of the edge.
    edge: u64,
    next: u64,
    sent_at: Option<Instant>,
}

impl Follower {
    /// Waits for the next entries and returns them as an encoded `EntryList`. This is cancel-safe.
    pub async fn next(&mut self) -> Result<Bytes, FeedError> {
        if let Some(sent_at) = self.sent_at {
            sleep_until(sent_at + self.feed.pause()).await;
        }
        let next = self.next;
        let mut applied = self.feed.applied.clone();
        let is_reached = |applied: &Option<LogId>| applied.is_some_and(|applied| applied.index >= next);
        let reached = applied.wait_for(is_reached).await;
        drop(reached.map_err(|_| FeedError::Stopped)?);
        let batch = match self.feed.in_memory(next)? {
            Some(batch) => batch,
            None => {
                let permit = self.feed.disk_reads.acquire().await;
                let _permit = permit.map_err(|_| FeedError::Stopped)?;
                self.feed.on_disk(next)?
            }
        };
        self.next = batch.indexes.end;
        let last = self.feed.applied_from(next)?;
        self.feed.holds.followed(self.edge, self.next - 1, last.index);
        self.sent_at = Some(Instant::now());
        Ok(batch.encoded)
    }

    /// Like [`Follower::next`], but splits the entries into wire messages. `received` says which pieces of a large
    /// entry the edge already has.
    pub async fn next_messages(
        &mut self,
        received: &wire::ReceivedPieces,
    ) -> Result<Vec<wire::follow_reply::Part>, FeedError> {
        Ok(entries::for_edge(self.next().await?, received))
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.feed.holds.disconnected(self.edge);
        if self.feed.followers.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.feed.recent().clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(indexes: Range<u64>, bytes: usize) -> Batch {
        Batch {
            encoded: vec![0; bytes].into(),
            indexes,
        }
    }

    #[test]
    fn an_edge_continues_only_where_a_batch_begins() {
        let mut recent = Recent::default();
        [batch(3..5, 1), batch(5..6, 1), batch(6..9, 1)]
            .into_iter()
            .for_each(|batch| recent.push(batch));
        let from = |next| {
            recent
                .batches_from(next)
                .map(|batch| (batch.indexes, batch.encoded.len()))
        };
        assert_eq!(from(3), Some((3..9, 3)));
        assert_eq!(from(6), Some((6..9, 1)));
        for next in [2, 4, 7, 9] {
            assert_eq!(from(next), None, "{next}");
        }
    }

    #[test]
    fn only_the_latest_entries_stay_in_memory() {
        let mut recent = Recent::default();
        for index in 0..100 {
            recent.push(batch(index..index + 1, FEED_BATCH_BYTES / 2));
        }
        assert!(recent.bytes <= Part::EdgeFeed.full_bytes() && recent.batches.len() == 16);
        assert_eq!(recent.end(), Some(100));
        // The entries do not all fit into one message.
        assert_eq!(recent.batches_from(90).unwrap().indexes, 90..92);
    }
}
