//! The Raft log on disk: entries, the vote, and the committed and purged log ids (the "marks"). An append can be read
//! and replicated from memory at once, and the [`Flusher`] acknowledges it after its fsync. A vote is synced before it
//! is sent.
//!
//! The state is not synced when entries are applied, so it is synced before entries are purged. Otherwise a power
//! failure could lose entries that the log no longer has.

use super::{
    database_memory::DatabaseMemory,
    flusher::{Flusher, LogSync},
    layout::{self, DiskError, Layout, database},
    log_sizes::LogSizes,
    log_tail::{Frame, LogTail, weight},
    log_writer::{COMMITTED, LOG, LogWriter, META, family, key_of},
    state::StateDb,
    stored::{StoredEntry, StoredLogId, StoredVote},
    synced::Syncer,
};
use crate::{
    failpoints::{Failpoint, Timing, hit},
    options::APPEND_MAX_BYTES,
    simulated_disk::SimulatedDisk,
    types::{Entry, LogId, Payload, Types, Vote},
};
use bytes::Bytes;
use futures_util::{Stream, stream};
use openraft::{
    OptionalSend, RaftLogReader,
    storage::{IOFlushed, LogState, RaftLogStorage},
};
use rocksdb::{BlockBasedOptions, Cache, ColumnFamilyDescriptor, DB, Direction, IteratorMode, WriteBatch};
use serde::{Serialize, de::DeserializeOwned};
use std::{
    fmt::Debug,
    io, iter,
    ops::{Bound, Range, RangeBounds},
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use troop_stdx::memory::{self, Part};
use troop_store::{codec, frame::Kind};

const VOTE: &[u8] = b"vote";
const PURGED: &[u8] = b"purged";

/// The size of RocksDB's write buffer for the vote and the committed and purged log ids. It can be small: `committed`
/// is written with each append, but only its last value matters.
const META_BUFFER_BYTES: usize = 1 << 20;

#[derive(Clone)]
pub struct LogStore {
    db: Arc<DB>,
    root: PathBuf,
    path: PathBuf,
    tail: Arc<Mutex<LogTail>>,
    sizes: Arc<Mutex<LogSizes>>,
    writer: Arc<LogWriter>,
    flusher: Flusher,
    syncer: Arc<Syncer>,
    state: StateDb,
    _memory: DatabaseMemory,
}

impl LogStore {
    /// Opens or creates the log of a data directory and checks every entry.
    pub fn open(layout: &Layout, state: StateDb) -> Result<Self, DiskError> {
        LogStore::open_on(None, layout, state)
    }

    /// Like [`LogStore::open`], but optionally on a simulated disk. In that case it must be called within a Tokio
    /// runtime.
    pub(crate) fn open_on(
        disk: Option<Arc<dyn SimulatedDisk>>,
        layout: &Layout,
        state: StateDb,
    ) -> Result<Self, DiskError> {
        let path = layout.raft();
        let mut options = layout::database_options(layout.root());
        // Limit the write-ahead log to two write buffers of entries. Otherwise the metadata column family, which rarely
        // fills its buffer, would keep old log files alive.
        options.set_max_total_wal_size(2 * buffer_bytes() as u64);
        let mut memory = DatabaseMemory::with_cache(Part::RaftLogCache);
        memory.track_buffers(Part::RaftLogBuffers, &mut options);
        let syncer = Arc::new(Syncer::open(layout, options, || families(&memory.cache))?);
        let db = Arc::clone(syncer.db());
        // RocksDB syncs the entries of its own directory, but not the parent directory that names it.
        layout::sync(layout.root())?;
        let writer = Arc::new(LogWriter::new(Arc::clone(&db)));
        let log_sync = LogSync {
            writer: Arc::clone(&writer),
            syncer: Arc::clone(&syncer),
            watchdog: Arc::clone(state.watchdog()),
            root: layout.root().to_owned(),
        };
        let flusher =
            Flusher::start(log_sync, disk).map_err(layout::file("start the sync thread of", &path))?;
        let store = LogStore {
            db,
            root: layout.root().to_owned(),
            path,
            tail: Arc::default(),
            sizes: Arc::default(),
            writer,
            flusher,
            syncer,
            state,
            _memory: memory,
        };
        store.check()?;
        Ok(store)
    }

    /// Checks that the log reaches back to the state's last applied entry, and that there is a vote if the state is not
    /// empty.
    ///
    /// A crash cannot violate this, because the state is synced before entries are purged, and a vote before anything
    /// is appended. But an operator can, by deleting the log's or the state's directory.
    pub fn check_continuity(&self, applied: Option<LogId>) -> Result<(), DiskError> {
        if applied.is_some() && self.vote()?.is_none() {
            return Err(self.damaged("it is empty, but the state beside it is not".into()));
        }
        match (self.purged()?, applied) {
            (Some(purged), None) => Err(self.damaged(format!(
                "it starts after entry {}, but the state is empty",
                purged.index
            ))),
            (Some(purged), Some(applied)) if applied.index < purged.index => Err(self.damaged(format!(
                "it starts after entry {}, but the state ends with entry {}",
                purged.index, applied.index
            ))),
            _ => Ok(()),
        }
    }

    pub fn reader(&self) -> LogReader {
        LogReader { log: self.clone() }
    }

    /// Returns the log id of the last entry, or of the last purged entry if the log is empty.
    pub fn last_log_id(&self) -> Result<Option<LogId>, DiskError> {
        let last = self.tail().last().cloned();
        if let Some(last) = last {
            return Ok(Some(self.decode(&key_of(last.index), &last.bytes)?.log_id));
        }
        self.write_before(u64::MAX)?;
        let mut newest = self.db.iterator_cf(self.family(LOG), IteratorMode::End);
        match newest.next() {
            None => self.purged(),
            Some(pair) => {
                let (key, bytes) = pair.map_err(database("read", &self.path))?;
                Ok(Some(self.decode(&key, &bytes)?.log_id))
            }
        }
    }

    fn purged(&self) -> Result<Option<LogId>, DiskError> {
        Ok(self.mark::<StoredLogId>(PURGED)?.map(Into::into))
    }

    pub(crate) fn committed(&self) -> Result<Option<LogId>, DiskError> {
        self.write(|_| {})?;
        Ok(self.mark::<StoredLogId>(COMMITTED)?.map(Into::into))
    }

    /// Records the committed log id. It reaches the disk with the next sync, which [`LogReader::sync_committed`] can
    /// request.
    pub(crate) fn set_committed(&self, id: LogId) -> Result<(), DiskError> {
        let mark = self.encode_mark(COMMITTED, &StoredLogId::from(id))?;
        self.writer.set_committed(mark, id.index);
        Ok(())
    }

    /// Atomically writes and syncs entries and a vote. Raft must not be running.
    pub fn write_offline(
        &self,
        entries: impl IntoIterator<Item = Entry>,
        vote: &Vote,
    ) -> Result<(), DiskError> {
        let frames = self.frames_of(entries)?;
        let vote = self.encode_mark(VOTE, &StoredVote::from(vote))?;
        self.tail().keep(0..0);
        self.write(|batch| {
            self.writer.put_entries(batch, &frames);
            batch.put_cf(self.family(META), VOTE, vote);
        })?;
        self.syncer.sync().map_err(layout::file("sync", &self.path))
    }

    fn frames_of(&self, entries: impl IntoIterator<Item = Entry>) -> Result<Vec<Frame>, DiskError> {
        let mut frames = Vec::new();
        for entry in entries {
            let index = entry.log_id.index;
            let bytes = codec::encode(Kind::LogEntry, &key_of(index), &StoredEntry::from(&entry))
                .map_err(|e| self.damaged(format!("entry {index}: {e}")))?;
            frames.push(Frame {
                index,
                bytes: bytes.into(),
            });
        }
        Ok(frames)
    }

    /// Makes entries readable from memory, and queues them for the sync thread to write. If the queue is full, it
    /// writes them itself.
    fn enqueue(&self, frames: Vec<Frame>) -> Result<(), DiskError> {
        let mut sizes = self.sizes();
        frames
            .iter()
            .for_each(|frame| sizes.push(frame.index, frame.bytes.len()));
        drop(sizes);
        // Add to the write queue before the in-memory tail, because a reader that misses an entry in the tail looks in
        // the queue next.
        let is_full = self.writer.enqueue(frames.clone());
        let mut tail = self.tail();
        frames.into_iter().for_each(|frame| tail.push(frame));
        drop(tail);
        if is_full { self.write(|_| {}) } else { Ok(()) }
    }

    /// Removes the entries up to and including `log_id`, which the state must have applied. The log may end before that
    /// entry.
    pub(crate) fn remove_upto(&self, log_id: LogId) -> Result<(), DiskError> {
        self.state.sync()?;
        let purged = self.encode_mark(PURGED, &StoredLogId::from(log_id))?;
        self.tail().keep(log_id.index + 1..u64::MAX);
        self.write(|batch| {
            batch.put_cf(self.family(META), PURGED, purged);
            batch.delete_range_cf(self.family(LOG), key_of(0), key_of(log_id.index + 1));
        })?;
        self.sizes().remove_upto(log_id.index);
        Ok(())
    }

    /// If the log does not contain the state's last applied entry, empties the log so that it continues after that
    /// entry. Raft must not be running.
    ///
    /// A node applies committed entries and snapshots before its own log is synced. So after a power failure, the log
    /// may end before the state, or may still hold entries that a new leader had replaced.
    pub(crate) fn align_with(&self, applied: Option<LogId>) -> Result<(), DiskError> {
        let Some(applied) = applied else { return Ok(()) };
        let logged = self.entry(applied.index)?.map(|entry| entry.log_id);
        if logged.or(self.purged()?) == Some(applied) {
            return Ok(());
        }
        self.state.sync()?;
        let purged = self.encode_mark(PURGED, &StoredLogId::from(applied))?;
        self.tail().keep(0..0);
        self.sizes().remove_upto(u64::MAX);
        self.write(|batch| {
            batch.put_cf(self.family(META), PURGED, purged);
            batch.delete_range_cf(self.family(LOG), key_of(0), key_of(u64::MAX));
        })
    }

    /// Frees the disk space of purged entries, which RocksDB would otherwise keep until more is written. This blocks on
    /// disk I/O.
    pub(crate) fn compact(&self) -> Result<(), DiskError> {
        let Some(purged) = self.purged()? else {
            return Ok(());
        };
        // Flush both column families, because RocksDB deletes a write-ahead log file only when all writes in it have
        // been flushed.
        for name in [META, LOG] {
            let flushed = self.db.flush_cf(self.family(name));
            flushed.map_err(database("flush", &self.path))?;
        }
        self.db
            .compact_range_cf(self.family(LOG), Some(key_of(0)), Some(key_of(purged.index)));
        Ok(())
    }

    pub(crate) fn sizes(&self) -> MutexGuard<'_, LogSizes> {
        self.sizes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes an empty log continue after `position`, which the state must have applied, and syncs the log.
    pub fn begin_after(&self, position: LogId) -> Result<(), DiskError> {
        let leader = position.leader_id;
        self.begin_with(position, Vote::new(leader.term, leader.node_id))
    }

    fn begin_with(&self, position: LogId, vote: Vote) -> Result<(), DiskError> {
        let purged = self.encode_mark(PURGED, &StoredLogId::from(position))?;
        let vote = self.encode_mark(VOTE, &StoredVote::from(&vote))?;
        self.write(|batch| {
            batch.put_cf(self.family(META), PURGED, purged);
            batch.put_cf(self.family(META), VOTE, vote);
        })?;
        self.syncer.sync().map_err(layout::file("sync", &self.path))
    }

    /// Empties the log of an edge. The state must have applied all entries, and Raft must not be running.
    pub(crate) fn clear(&self) -> Result<(), DiskError> {
        self.state.sync()?;
        self.tail().keep(0..0);
        self.sizes().remove_upto(u64::MAX);
        self.write(|batch| {
            batch.delete_range_cf(self.family(LOG), key_of(0), key_of(u64::MAX));
            batch.delete_cf(self.family(META), PURGED);
            batch.delete_cf(self.family(META), COMMITTED);
        })?;
        self.syncer.sync().map_err(layout::file("sync", &self.path))
    }

    /// After [`LogStore::clear`], makes an edge's log continue at the state's last applied entry. This may move the
    /// vote backwards, which is safe because an edge's vote is never counted.
    pub(crate) fn resume_if_empty(&self, applied: Option<LogId>) -> Result<(), DiskError> {
        let (Some(applied), None) = (applied, self.last_log_id()?) else {
            return Ok(());
        };
        let leader = applied.leader_id;
        self.begin_with(applied, Vote::new_committed(leader.term, leader.node_id))
    }

    /// Reads one entry with a point lookup. An iterator would have to look into every SST file of the log.
    fn entry(&self, index: u64) -> Result<Option<Entry>, DiskError> {
        let key = key_of(index);
        let found = self.db.get_pinned_cf(self.family(LOG), key);
        let found = found.map_err(|e| self.failed(e))?;
        found.map(|bytes| self.decode(&key, &bytes)).transpose()
    }

    pub(crate) fn vote(&self) -> Result<Option<Vote>, DiskError> {
        Ok(self.mark::<StoredVote>(VOTE)?.map(Into::into))
    }

    /// Checks that every entry decodes and follows the one before it, and counts their bytes.
    fn check(&self) -> Result<(), DiskError> {
        let mut expected = self.purged()?.map(|id| id.index + 1);
        for pair in self.db.iterator_cf(self.family(LOG), IteratorMode::Start) {
            let (key, bytes) = pair.map_err(database("read", &self.path))?;
            let entry = self.decode(&key, &bytes)?;
            if let Some(index) = expected.filter(|index| *index != entry.log_id.index) {
                return Err(self.missing(index));
            }
            expected = Some(entry.log_id.index + 1);
            self.sizes().push(entry.log_id.index, bytes.len());
        }
        Ok(())
    }

    fn decode(&self, key: &[u8], bytes: &[u8]) -> Result<Entry, DiskError> {
        let stored: StoredEntry = codec::decode(Kind::LogEntry, key, bytes)
            .map_err(|e| self.damaged(format!("entry {}: {e}", index_of(key))))?;
        stored
            .into_entry()
            .map_err(|e| self.damaged(format!("entry {}: {e}", index_of(key))))
    }

    fn failed(&self, source: rocksdb::Error) -> DiskError {
        database("read the log", &self.path)(source)
    }

    fn missing(&self, index: u64) -> DiskError {
        self.damaged(format!("entry {index} is missing"))
    }

    fn damaged(&self, what: String) -> DiskError {
        DiskError::Damaged {
            path: self.path.clone(),
            what,
        }
    }

    fn family(&self, name: &str) -> &rocksdb::ColumnFamily {
        family(&self.db, name)
    }

    fn tail(&self) -> MutexGuard<'_, LogTail> {
        self.tail.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn mark<T: DeserializeOwned>(&self, key: &[u8]) -> Result<Option<T>, DiskError> {
        let bytes = self
            .db
            .get_cf(self.family(META), key)
            .map_err(database("read", &self.path))?;
        bytes
            .map(|bytes| codec::decode(Kind::RaftMeta, key, &bytes))
            .transpose()
            .map_err(|e| self.damaged(format!("{}: {e}", String::from_utf8_lossy(key))))
    }

    fn encode_mark<T: Serialize>(&self, key: &[u8], value: &T) -> Result<Bytes, DiskError> {
        let bytes = codec::encode(Kind::RaftMeta, key, value).map_err(|e| self.damaged(e.to_string()))?;
        Ok(bytes.into())
    }

    /// Writes the queued entries, followed by whatever `more` adds to the batch.
    fn write(&self, more: impl FnOnce(&mut WriteBatch)) -> Result<(), DiskError> {
        self.state.watchdog().run(|| self.writer.write(more))
    }

    /// Ensures that all entries before index `end` are in the database. Usually the sync thread has already written
    /// them.
    fn write_before(&self, end: u64) -> Result<(), DiskError> {
        if self.writer.has_queued_before(end) {
            self.write(|_| {})?;
        }
        Ok(())
    }
}

/// Returns the size of one write buffer for log entries. Reads for a follower that keeps up are served from it.
fn buffer_bytes() -> usize {
    memory::max_bytes(Part::RaftLogBuffers) / 2
}

fn families(cache: &Cache) -> Vec<ColumnFamilyDescriptor> {
    let describe = |(name, buffer)| {
        let mut blocks = BlockBasedOptions::default();
        blocks.set_block_cache(cache);
        let mut options = rocksdb::Options::default();
        options.set_block_based_table_factory(&blocks);
        options.set_write_buffer_size(buffer);
        // Set the compression explicitly. The default depends on how RocksDB was built, and other builds of troop must
        // be able to read these files.
        options.set_compression_type(rocksdb::DBCompressionType::Lz4);
        ColumnFamilyDescriptor::new(name, options)
    };
    let used = [(LOG, buffer_bytes()), (META, META_BUFFER_BYTES)];
    layout::with_default_family(used.map(describe).into())
}

fn index_of(key: &[u8]) -> u64 {
    key.try_into().map(u64::from_be_bytes).unwrap_or_default()
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        Ok(LogState {
            last_purged_log_id: self.purged()?,
            last_log_id: self.last_log_id()?,
        })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.reader()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        hit(Failpoint::Vote, Timing::Before, &self.root)?;
        let vote = self.encode_mark(VOTE, &StoredVote::from(vote))?;
        self.write(|batch| batch.put_cf(self.family(META), VOTE, vote))?;
        self.state.watchdog().sync(|| self.syncer.sync())?;
        hit(Failpoint::Vote, Timing::After, &self.root)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let Some(id) = committed else {
            return Ok(self.write(|batch| batch.delete_cf(self.family(META), COMMITTED))?);
        };
        Ok(self.set_committed(id)?)
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.committed()?)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        hit(Failpoint::Append, Timing::Before, &self.root)?;
        self.enqueue(self.frames_of(entries)?)?;
        hit(Failpoint::Append, Timing::After, &self.root)?;
        self.flusher.call_back(callback)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let from = last_log_id.map_or(0, |id| id.index + 1);
        self.tail().keep(0..from);
        self.sizes().remove_from(from);
        let (log, end) = (self.family(LOG), key_of(u64::MAX));
        Ok(self.write(|batch| batch.delete_range_cf(log, key_of(from), end))?)
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        hit(Failpoint::Purge, Timing::Before, &self.root)?;
        self.remove_upto(log_id)?;
        hit(Failpoint::Purge, Timing::After, &self.root)
    }
}

/// The largest transaction that is loaded during read-ahead. openraft reads 1,024 entries ahead of those being applied,
/// which is 16 MiB at this size. Most changes to a single entity are smaller.
const READ_AHEAD_ENTRY_MAX_BYTES: usize = 16 << 10;

/// Reads the log for replication and for applying. It reads in pages, because a node that was offline for long may have
/// more to apply than fits in memory.
///
/// openraft does not check that it received the whole range it asked for, so this reader reports every gap as an error.
pub struct LogReader {
    log: LogStore,
}

impl LogReader {
    pub(crate) fn end_background_work(&self) {
        self.log.db.cancel_all_background_work(true);
    }

    pub(crate) fn store(&self) -> LogStore {
        self.log.clone()
    }

    pub(crate) fn last_log_id(&self) -> Result<Option<LogId>, io::Error> {
        Ok(self.log.last_log_id()?)
    }

    /// Writes what is still queued when Raft stops, which is the last committed log id.
    pub(crate) fn write_queued(&self) -> Result<(), DiskError> {
        self.log.write(|_| {})
    }

    /// Starts a sync of the committed log id, if the one on disk is below `index` and a later one is queued. The future
    /// completes when the sync is done, and never completes if the disk fails.
    pub(crate) fn sync_committed(&self, index: u64) -> impl Future<Output = ()> + use<> {
        // The state can be ahead of the recorded commit index only after a start or a snapshot, and in both cases it is
        // already on disk.
        let index = index.min(self.log.writer.committed_index());
        let mut synced = self.log.flusher.sync_commit(index);
        async move { drop(synced.wait_for(|synced| *synced >= index).await) }
    }

    pub(crate) fn committed_index(&self) -> u64 {
        self.log.writer.committed_index()
    }

    /// Returns this node's current vote. A vote is written before the node grants it.
    pub(crate) fn vote(&self) -> Result<Option<Vote>, DiskError> {
        self.log.vote()
    }

    /// Loads the transaction of an entry if `entries_stream` left it out because of its size.
    pub(crate) fn fill_in(&self, entry: &mut Entry) -> Result<(), io::Error> {
        if matches!(&entry.payload, Payload::Normal(packed) if packed.0.is_empty()) {
            let index = entry.log_id.index;
            let found = self.entries(index..index + 1, usize::MAX)?.pop();
            *entry = found.ok_or_else(|| self.log.missing(index))?;
        }
        Ok(())
    }

    /// Returns the log id of the entry at `index`. This also works for the last purged entry.
    pub(crate) fn id_at(&self, index: u64) -> Result<Option<LogId>, io::Error> {
        let purged = self.log.purged()?.filter(|purged| purged.index == index);
        if purged.is_some() {
            return Ok(purged);
        }
        let found = self.entries(index..index + 1, usize::MAX)?;
        Ok(found.first().map(|entry| entry.log_id))
    }

    /// Returns the entries in `range`, up to about `bytes_max` bytes, but at least one entry if any exists. Fails if
    /// there is a gap between them.
    pub(crate) fn entries(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, io::Error> {
        let in_memory = self.log.tail().read(&range, bytes_max);
        if let Some(frames) = in_memory {
            let decode = |frame: &Frame| self.log.decode(&key_of(frame.index), &frame.bytes);
            return Ok(frames.iter().map(decode).collect::<Result<_, _>>()?);
        }
        self.log.write_before(range.end)?;
        if range.start.checked_add(1) == Some(range.end) {
            return Ok(self.log.entry(range.start)?.into_iter().collect());
        }
        let (from, end) = (key_of(range.start), key_of(range.end));
        let mode = IteratorMode::From(&from, Direction::Forward);
        let (mut out, mut bytes_read) = (Vec::<Entry>::new(), 0);
        for pair in self.log.db.iterator_cf(self.log.family(LOG), mode) {
            let (key, bytes) = pair.map_err(|e| self.log.failed(e))?;
            if key[..] >= end[..] || (bytes_read >= bytes_max && !out.is_empty()) {
                break;
            }
            bytes_read += weight(&bytes);
            let entry = self.log.decode(&key, &bytes)?;
            let expected = out.last().map(|before| before.log_id.index + 1);
            if expected.is_some_and(|expected| expected != entry.log_id.index) {
                return Err(self.log.missing(entry.log_id.index - 1).into());
            }
            out.push(entry);
        }
        Ok(out)
    }

    /// The entries of the range, read in pages, up to the end of the log if that comes first. A missing entry
    /// ends the iterator with an error.
    fn read_all(&self, range: Range<u64>) -> impl Iterator<Item = Result<Entry, io::Error>> + Send {
        let mut rest = Some(range);
        let pages = iter::from_fn(move || {
            let range = rest.take().filter(|range| !range.is_empty())?;
            let end = range.end;
            let page = self.page(range);
            let last = page.as_ref().ok().and_then(|page| page.last());
            rest = last.map(|last| last.log_id.index + 1..end);
            Some(page)
        });
        pages.flat_map(|page| match page {
            Ok(entries) => entries.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        })
    }

    fn page(&self, range: Range<u64>) -> Result<Vec<Entry>, io::Error> {
        let expected = range.start;
        // These entries are about to be applied, so write them first. If the process is killed afterwards, its log must
        // not be shorter than its state.
        self.log.write_before(range.end)?;
        let entries = self.entries(range, APPEND_MAX_BYTES)?;
        match entries.first() {
            Some(first) if first.log_id.index != expected => Err(self.log.missing(expected).into()),
            _ => Ok(entries),
        }
    }
}

fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let from = match range.start_bound() {
        Bound::Included(n) => *n,
        Bound::Excluded(n) => n.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(n) => n.saturating_add(1),
        Bound::Excluded(n) => *n,
        Bound::Unbounded => u64::MAX,
    };
    from..end
}

impl RaftLogReader<Types> for LogReader {
    async fn entries_stream<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend {
        // openraft collects the whole stream before it applies any of it, so large transactions stay in the log until
        // `LogReader::fill_in`.
        stream::iter(self.read_all(half_open(&range)).map(|entry| {
            let mut entry = entry?;
            if let Payload::Normal(packed) = &mut entry.payload
                && packed.0.len() > READ_AHEAD_ENTRY_MAX_BYTES
            {
                packed.0 = Bytes::new();
            }
            Ok(entry)
        }))
    }

    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        self.entries(half_open(&range), usize::MAX)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        let entries = self.entries(start..end, APPEND_MAX_BYTES)?;
        // If the first entry has been purged in the meantime, return nothing. Sending the rest would leave a gap in the
        // follower's log, which openraft does not detect.
        let whole = entries.first().is_some_and(|entry| entry.log_id.index == start);
        Ok(if whole { entries } else { Vec::new() })
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.log.vote()?)
    }
}

#[cfg(test)]
mod tests;
