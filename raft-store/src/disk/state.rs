//! The replicated state: four column families of one RocksDB instance. Applied entries are written without a sync, in
//! one batch with the log id of the last entry. So data and log id agree after any crash, and lost entries are applied
//! again from the log.
//!
//! A received snapshot replaces the whole instance. Readers of the old instance keep a reference to it, and its
//! directory is removed when the last reference is dropped.

pub(crate) mod compaction;

use super::{
    database_memory::DatabaseMemory,
    layout::{DiskError, Layout, database, database_options, file, with_default_family},
    library,
    snapshot::SnapshotDir,
    watchdog::Watchdog,
};
use crate::failpoints::{self, Failpoint, Timing};
use bytes::Bytes;
use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamilyDescriptor, DB, Direction, IteratorMode, ReadOptions, WriteBatch,
    checkpoint::Checkpoint,
};
use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, PoisonError, RwLock},
};
use troop_runtime::disk_reserve;
use troop_stdx::memory::{self, Part};
use troop_store::{
    StateError, StateView, Table,
    state::{Changes, Pair},
    state_machine::chunked,
};

/// The size limit of RocksDB's write-ahead log, which bounds what a start after a crash has to replay.
const WAL_MAX_BYTES: u64 = 64 << 20;
/// Bits per key in the Bloom filters, which rule out a missing key without reading a block. Ten bits give 1 % false
/// positives.
const BLOOM_BITS: f64 = 10.0;
/// The size of the write buffer's Bloom filter, as a fraction of the buffer: ten bits for every 60 bytes.
const BUFFER_BLOOM_RATIO: f64 = 0.02;
/// How long RocksDB waits before it rewrites a new bottommost file to drop old versions. By default it does so whenever
/// a snapshot is released, which happens after every read. The delay keeps those rewrites from slowing down a large
/// change, and files that are compacted in the meantime are not rewritten at all.
const CLEANUP_DELAY_S: u32 = 3_600;
/// How often `copy_at_a_revision` tries to copy the state. An attempt fails only if it coincides with the start of
/// another large change.
const COPY_ATTEMPTS: usize = 8;

/// The current state of a data directory. Clones share it.
#[derive(Clone)]
pub struct StateDb {
    current: Arc<RwLock<Arc<OpenState>>>,
    /// The checkpoint that readers use while a large change is only partly applied to the current state.
    pinned: Arc<RwLock<Option<Arc<OpenState>>>>,
    watchdog: Arc<Watchdog>,
    // This field is declared after `current`, so that the directory's lock is released only after the database is
    // closed.
    layout: Layout,
}

pub struct OpenState {
    db: DB,
    // This field is declared after `db`, so that the directory is removed only after the database is closed.
    dir: SnapshotDir,
    /// Whether this is a read-only checkpoint.
    is_read_only: bool,
    /// The key of the latest event that was deleted since the database was opened. Events are deleted oldest first, so
    /// scans can start after this key. Otherwise each step of a history compaction would iterate over the tombstones of
    /// the earlier steps, up to a million in one revision.
    last_removed_event: RwLock<Option<Bytes>>,
    /// The values of the table `Meta` as they were last written. It has a few keys, and each entry reads several of them.
    meta: RwLock<BTreeMap<Bytes, Bytes>>,
    _memory: DatabaseMemory,
}

impl StateDb {
    /// Opens or creates the current state and removes what a crash left beside it.
    pub fn open(layout: &Layout) -> Result<Self, DiskError> {
        let path = layout.current_state()?;
        let open = disk_reserve::open_database(&path, || OpenState::open(&path))?;
        layout.remove_leftovers(&path)?;
        Ok(StateDb {
            layout: layout.clone(),
            current: Arc::new(RwLock::new(Arc::new(open))),
            pinned: Arc::default(),
            watchdog: Arc::default(),
        })
    }

    /// Returns the watchdog that times the writes and syncs in this data directory, including those of the log.
    pub(crate) fn watchdog(&self) -> &Arc<Watchdog> {
        &self.watchdog
    }

    /// Returns the state that readers should use. It never shows a partly applied change.
    pub fn for_readers(&self) -> Arc<OpenState> {
        let pinned = self.pinned.read().unwrap_or_else(PoisonError::into_inner);
        pinned.clone().unwrap_or_else(|| self.current())
    }

    /// Freezes the readers' view at the current state, until [`StateDb::unpin_readers`] is called.
    pub fn pin_readers(&self) -> Result<(), DiskError> {
        let frozen = OpenState::open_read_only(&self.checkpoint()?)?;
        let mut pinned = self.pinned.write().unwrap_or_else(PoisonError::into_inner);
        *pinned = Some(Arc::new(frozen));
        Ok(())
    }

    /// Lets readers see the current state again.
    pub fn unpin_readers(&self) {
        let old = self.pinned.write().unwrap_or_else(PoisonError::into_inner).take();
        // Drop the checkpoint outside the readers' lock, because dropping the last reference closes it and removes its
        // directory.
        drop(old);
    }

    /// Returns the state that entries are applied to. It may hold a partly applied change, so readers use
    /// [`StateDb::for_readers`].
    pub fn current(&self) -> Arc<OpenState> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn end_background_work(&self) {
        self.current().db.cancel_all_background_work(true);
    }

    /// Syncs everything applied so far.
    pub fn sync(&self) -> Result<(), DiskError> {
        let now = self.current();
        let synced = self.watchdog.run(|| now.db.flush_wal(true));
        synced.map_err(database("sync", now.dir.path()))
    }

    /// Creates a read-only copy of the state from hard links. It is consistent as of the last written batch.
    pub fn checkpoint(&self) -> Result<SnapshotDir, DiskError> {
        self.hit(Failpoint::Checkpoint, Timing::Before)?;
        let now = self.current();
        let path = self.layout.fresh("checkpoint");
        let action = "take a checkpoint";
        // A checkpoint flushes the write buffers.
        disk_reserve::release_for_write(now.dir.path(), 0);
        let checkpoint = Checkpoint::new(&now.db).map_err(database(action, now.dir.path()))?;
        self.watchdog
            .run(|| checkpoint.create_checkpoint(&path))
            .map_err(database(action, now.dir.path()))?;
        let frozen = SnapshotDir::temporary(path);
        self.hit(Failpoint::Checkpoint, Timing::After)?;
        Ok(frozen)
    }

    /// Returns a read-only copy of the state for a snapshot file. The copy never holds a partly applied change. This
    /// may be called at any time, even while entries are being applied.
    pub fn copy_at_a_revision(&self) -> Result<Arc<OpenState>, DiskError> {
        for _ in 0..COPY_ATTEMPTS {
            let pinned = self.pinned.read().unwrap_or_else(PoisonError::into_inner).clone();
            if let Some(pinned) = pinned {
                return Ok(pinned);
            }
            let now = self.current();
            // Use a random directory name, because another thread assigns the sequential numbers of Raft's checkpoints.
            let path = self.layout.root().join(format!("copy-{}", rand::random::<u32>()));
            disk_reserve::release_for_write(now.dir.path(), 0);
            Checkpoint::new(&now.db)
                .and_then(|checkpoint| checkpoint.create_checkpoint(&path))
                .map_err(database("copy the state", now.dir.path()))?;
            let copy = OpenState::open_read_only(&SnapshotDir::temporary(path))?;
            let interrupted = chunked::interrupted(&copy).map_err(|e| copy.damaged(e.to_string()))?;
            if interrupted.is_none() {
                return Ok(Arc::new(copy));
            }
            // A large change began in the meantime. Try again: readers now have a pinned copy from before it.
        }
        let busy = io::Error::new(io::ErrorKind::ResourceBusy, "large changes are being applied");
        Err(file("copy the state in", self.layout.root())(busy))
    }

    pub(crate) fn hit(&self, failpoint: Failpoint, timing: Timing) -> Result<(), DiskError> {
        let root = self.layout.root();
        failpoints::hit(failpoint, timing, root).map_err(file("work in", root))
    }

    /// Creates an empty directory to receive a snapshot into.
    pub fn incoming(&self) -> Result<SnapshotDir, DiskError> {
        let path = self.layout.fresh("incoming");
        fs::create_dir(&path).map_err(file("create", &path))?;
        Ok(SnapshotDir::temporary(path))
    }

    /// Opens a received state next to the current one, so that it can be validated before [`StateDb::switch_to`]. On an
    /// error, the received state is removed.
    pub fn open_received(&self, received: &SnapshotDir) -> Result<OpenState, DiskError> {
        let path = self.layout.fresh("state");
        fs::rename(received.path(), &path).map_err(file("rename", received.path()))?;
        // Keep `received` from removing its old path on drop, because the next snapshot may reuse that path by then.
        received.keep();
        OpenState::open_in(SnapshotDir::temporary(path))
    }

    /// Makes `new` the current state. After an error, the old state stays in use, but the next start may use either.
    pub fn switch_to(&self, new: OpenState) -> Result<(), DiskError> {
        new.dir.keep();
        self.layout.point_to(new.dir.path())?;
        let new = Arc::new(new);
        let old = {
            let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
            std::mem::replace(&mut *current, new)
        };
        // The old state is closed and removed when its last reference is dropped. That usually happens here, outside
        // the readers' lock.
        old.dir.remove_when_dropped();
        Ok(())
    }
}

impl OpenState {
    /// Opens or creates a state directory that is not removed when dropped.
    pub fn open(path: &Path) -> Result<Self, DiskError> {
        Self::open_in(SnapshotDir::permanent(path.to_owned()))
    }

    fn open_in(dir: SnapshotDir) -> Result<Self, DiskError> {
        library::check()?;
        let mut options = database_options(dir.path());
        options.set_max_total_wal_size(WAL_MAX_BYTES);
        let mut memory = DatabaseMemory::with_cache(Part::StateCache);
        memory.track_buffers(Part::StateBuffers, &mut options);
        let db = DB::open_cf_descriptors(&options, dir.path(), families(&memory.cache))
            .map_err(database("open the state", dir.path()))?;
        Ok(OpenState {
            db,
            dir,
            is_read_only: false,
            last_removed_event: RwLock::default(),
            meta: RwLock::default(),
            _memory: memory,
        })
    }

    /// Opens a checkpoint, read-only.
    pub fn open_read_only(dir: &SnapshotDir) -> Result<Self, DiskError> {
        library::check()?;
        let options = rocksdb::Options::default();
        let memory = DatabaseMemory::with_cache(Part::StateCache);
        let db = DB::open_cf_descriptors_read_only(&options, dir.path(), families(&memory.cache), false)
            .map_err(database("open the snapshot", dir.path()))?;
        Ok(OpenState {
            db,
            dir: dir.clone(),
            is_read_only: true,
            last_removed_event: RwLock::default(),
            meta: RwLock::default(),
            _memory: memory,
        })
    }

    /// Writes all changes as one batch, unsynced.
    pub fn write(&self, changes: Changes) -> Result<(), DiskError> {
        let (mut batch, mut removed_event) = (WriteBatch::default(), None);
        let (mut meta, cached) = (Vec::new(), || {
            self.meta.write().unwrap_or_else(PoisonError::into_inner)
        });
        for ((table, key), value) in changes {
            match &value {
                Some(value) => batch.put_cf(self.family(table), &key, value),
                None => batch.delete_cf(self.family(table), &key),
            }
            if table == Table::Events && value.is_none() {
                removed_event = Some(key);
            } else if table == Table::Meta {
                // Until the write has succeeded, readers must ask the database.
                cached().remove(&key);
                meta.extend(value.map(|value| (key, value)));
            }
        }
        disk_reserve::release_for_write(self.dir.path(), batch.size_in_bytes());
        self.db.write(batch).map_err(database("write", self.dir.path()))?;
        cached().extend(meta);
        if removed_event.is_some() {
            *self
                .last_removed_event
                .write()
                .unwrap_or_else(PoisonError::into_inner) = removed_event;
        }
        Ok(())
    }

    /// Writes key-value pairs from a snapshot, bypassing the write-ahead log. Call [`OpenState::flush`] afterwards.
    pub fn load(&self, table: Table, pairs: Vec<Pair>) -> Result<(), DiskError> {
        self.meta.write().unwrap_or_else(PoisonError::into_inner).clear();
        let mut batch = WriteBatch::default();
        for (key, value) in pairs {
            batch.put_cf(self.family(table), key, value);
        }
        let mut options = rocksdb::WriteOptions::default();
        options.disable_wal(true);
        self.db
            .write_opt(batch, &options)
            .map_err(database("write", self.dir.path()))
    }

    /// Flushes all tables, so that the pairs written by `load` are on disk.
    pub fn flush(&self) -> Result<(), DiskError> {
        for table in Table::ALL {
            self.db
                .flush_cf(self.family(table))
                .map_err(database("flush", self.dir.path()))?;
        }
        Ok(())
    }

    /// Returns the size of the keys and values in the files of a table before compression.
    pub fn uncompressed_bytes(&self, table: Table) -> Option<u64> {
        let name = rocksdb::properties::AGGREGATED_TABLE_PROPERTIES;
        let text = self.db.property_value_cf(self.family(table), name).ok()??;
        let size = |name: &str| text.split_once(name)?.1.split(';').next()?.parse::<u64>().ok();
        Some(size("raw key size=")? + size("raw value size=")?)
    }

    /// Returns the key-value pairs of `table` that follow the key `after`, in order. It returns about `bytes_max`
    /// bytes, but at least one pair if any exists.
    pub fn read_page(
        &self,
        table: Table,
        after: Option<&[u8]>,
        bytes_max: usize,
    ) -> Result<Vec<Pair>, DiskError> {
        let from = after.unwrap_or_default();
        let mode = IteratorMode::From(from, Direction::Forward);
        let (mut out, mut bytes) = (Vec::new(), 0);
        for pair in self.db.iterator_cf(self.family(table), mode) {
            let (key, value) = pair.map_err(database("read", self.dir.path()))?;
            if Some(&key[..]) == after {
                continue;
            }
            bytes += key.len() + value.len();
            out.push((Bytes::from(key), Bytes::from(value)));
            if bytes >= bytes_max {
                break;
            }
        }
        Ok(out)
    }

    /// The latest event with its key.
    pub fn last_event(&self) -> Result<Option<Pair>, DiskError> {
        let mut latest = self.db.iterator_cf(self.family(Table::Events), IteratorMode::End);
        let latest = latest.next().transpose();
        let latest = latest.map_err(database("read", self.dir.path()))?;
        Ok(latest.map(|(key, value)| (Bytes::from(key), Bytes::from(value))))
    }

    /// Runs `f` on a consistent view of the state, independent of concurrent writes.
    pub fn with_snapshot<R>(&self, f: impl FnOnce(&dyn StateView) -> R) -> R {
        if self.is_read_only {
            return f(self);
        }
        let view = SnapshotView {
            state: self,
            snapshot: self.db.snapshot(),
        };
        f(&view)
    }

    pub fn path(&self) -> PathBuf {
        self.dir.path().to_owned()
    }

    pub(crate) fn damaged(&self, what: String) -> DiskError {
        DiskError::Damaged {
            path: self.path(),
            what,
        }
    }

    /// Returns a key up to which all keys of the table are known to be deleted. This is tracked only for events.
    fn removed_up_to(&self, table: Table) -> Option<Bytes> {
        let last = (table == Table::Events).then(|| self.last_removed_event.read())?;
        last.unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn family(&self, table: Table) -> &rocksdb::ColumnFamily {
        self.db
            .cf_handle(name_of(table))
            .expect("invariant: opened with this column family")
    }
}

impl StateView for OpenState {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        if table == Table::Meta
            && let Some(value) = self.meta.read().unwrap_or_else(PoisonError::into_inner).get(key)
        {
            return Ok(Some(value.clone()));
        }
        let value = self
            .db
            .get_pinned_cf(self.family(table), key)
            .map_err(unreadable)?;
        Ok(value.map(|bytes| Bytes::copy_from_slice(&bytes)))
    }

    fn scan(
        &self,
        table: Table,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Pair>, StateError> {
        let removed = self.removed_up_to(table);
        let after = after.max(removed.as_deref());
        let from = first_key(prefix, after);
        let mode = IteratorMode::From(&from, Direction::Forward);
        collect(
            self.db.iterator_cf_opt(self.family(table), bounded(prefix), mode),
            after,
            limit,
        )
    }
}

struct SnapshotView<'a> {
    state: &'a OpenState,
    snapshot: rocksdb::Snapshot<'a>,
}

impl StateView for SnapshotView<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        let value = self
            .snapshot
            .get_pinned_cf(self.state.family(table), key)
            .map_err(unreadable)?;
        Ok(value.map(|bytes| Bytes::copy_from_slice(&bytes)))
    }

    fn scan(
        &self,
        table: Table,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Pair>, StateError> {
        let from = first_key(prefix, after);
        let mode = IteratorMode::From(&from, Direction::Forward);
        collect(
            self.snapshot
                .iterator_cf_opt(self.state.family(table), bounded(prefix), mode),
            after,
            limit,
        )
    }
}

type RawPair = (Box<[u8]>, Box<[u8]>);

fn collect(
    pairs: impl Iterator<Item = Result<RawPair, rocksdb::Error>>,
    after: Option<&[u8]>,
    limit: usize,
) -> Result<Vec<Pair>, StateError> {
    pairs
        .filter(|pair| !matches!((pair, after), (Ok((key, _)), Some(after)) if key[..] == *after))
        .take(limit)
        .map(|pair| {
            pair.map(|(key, value)| (Bytes::from(key), Bytes::from(value)))
                .map_err(unreadable)
        })
        .collect()
}

fn first_key(prefix: &[u8], after: Option<&[u8]>) -> Vec<u8> {
    after.filter(|after| *after >= prefix).unwrap_or(prefix).to_vec()
}

/// Returns read options that stop an iterator at the end of `prefix`, so that it does not read on into the next block.
fn bounded(prefix: &[u8]) -> ReadOptions {
    let mut options = ReadOptions::default();
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if let Some(next) = last.checked_add(1) {
            end.push(next);
            options.set_iterate_upper_bound(end);
            break;
        }
    }
    options
}

fn unreadable(error: rocksdb::Error) -> StateError {
    StateError::Read(error.to_string())
}

fn families(cache: &Cache) -> Vec<ColumnFamilyDescriptor> {
    // A column family fills one write buffer while it flushes another.
    let buffer_bytes = memory::max_bytes(Part::StateBuffers) / (2 * Table::ALL.len());
    let describe = |table| {
        let mut blocks = BlockBasedOptions::default();
        blocks.set_block_cache(cache);
        blocks.set_bloom_filter(BLOOM_BITS, false);
        let mut named = format!("bottommost_file_compaction_delay={CLEANUP_DELAY_S}");
        // Each entry writes next to its predecessor's keys in these tables, but alternates between kinds of keys. With a
        // hint for each first byte, the write buffer need not search for the place.
        if matches!(table, Table::Sessions | Table::Meta) {
            named.push_str(";memtable_insert_with_hint_prefix_extractor=rocksdb.CappedPrefix.1");
        }
        let mut options = rocksdb::Options::default()
            .get_options_from_string(named)
            .expect("invariant: RocksDB has these options");
        options.set_block_based_table_factory(&blocks);
        options.set_write_buffer_size(buffer_bytes);
        // Creating an entity looks up keys that do not exist: its id, its unique values and its request id. A Bloom
        // filter on the write buffer speeds that up.
        if matches!(table, Table::Rows | Table::Sessions) {
            options.set_memtable_prefix_bloom_ratio(BUFFER_BLOOM_RATIO);
            options.set_memtable_whole_key_filtering(true);
        }
        // LZ4 is used instead of zstd, because rows are read one by one, and zstd rebuilds its tables for each uncached
        // block. All levels use the same compression, so that event files, which are written in key order, move to the
        // last level without being rewritten.
        options.set_compression_type(rocksdb::DBCompressionType::Lz4);
        ColumnFamilyDescriptor::new(name_of(table), options)
    };
    with_default_family(Table::ALL.map(describe).into())
}

fn name_of(table: Table) -> &'static str {
    match table {
        Table::Rows => "rows",
        Table::Events => "events",
        Table::Sessions => "sessions",
        Table::Meta => "meta",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
    use troop_store::{Revision, entry::ENTRY_MAX_BYTES, event::event_key};

    #[test]
    fn files_of_events_reach_the_last_level_without_being_rewritten() {
        let dir = tempfile::tempdir().unwrap();
        let state = OpenState::open(dir.path()).unwrap();

        // Write enough files for several compactions, because the first compaction moves its files whatever the
        // compression is.
        for revision in 1..=12 {
            let key = Bytes::copy_from_slice(&event_key(Revision::new(revision), 0));
            state
                .load(Table::Events, vec![(key, Bytes::from("event"))])
                .unwrap();
            state.flush().unwrap();
            state
                .db
                .wait_for_compact(&rocksdb::WaitForCompactOptions::default())
                .unwrap();
        }

        // If the files had been rewritten instead of moved, they would have been merged.
        let files = state.db.live_files().unwrap();
        assert_eq!(files.len(), 12, "{files:?}");
        assert!(files.iter().any(|file| file.level > 0), "{files:?}");
    }

    #[test]
    fn the_end_of_a_read_does_not_rewrite_new_files() {
        let dir = tempfile::tempdir().unwrap();
        let state = OpenState::open(dir.path()).unwrap();
        let load = |key: &'static str| state.load(Table::Rows, vec![(key.into(), "1".into())]).unwrap();
        let file_names = || Vec::from_iter(state.db.live_files().unwrap().into_iter().map(|file| file.name));
        load("a");
        state.flush().unwrap();
        let before = file_names();
        load("b");

        drop(state.db.snapshot());

        let options = rocksdb::WaitForCompactOptions::default();
        state.db.wait_for_compact(&options).unwrap();
        assert_eq!(file_names(), before);
    }

    #[test]
    fn a_missing_key_is_not_searched_among_recent_writes() {
        let dir = tempfile::tempdir().unwrap();
        let state = OpenState::open(dir.path()).unwrap();
        let row = (Bytes::from("a"), Bytes::from("1"));
        state.load(Table::Rows, vec![row]).unwrap();
        set_perf_stats(PerfStatsLevel::EnableCount);
        let mut counters = PerfContext::default();
        counters.reset();
        assert_eq!(state.get(Table::Rows, b"b").unwrap(), None);
        assert_eq!(counters.metric(PerfMetric::BloomMemtableMissCount), 1);
        assert_eq!(state.get(Table::Rows, b"a").unwrap(), Some(Bytes::from("1")));
    }

    #[test]
    fn a_scan_does_not_walk_over_removed_events() {
        let dir = tempfile::tempdir().unwrap();
        let state = OpenState::open(dir.path()).unwrap();
        let key = |ordinal| Bytes::copy_from_slice(&event_key(Revision::new(1), ordinal));
        let event = |ordinal| (key(ordinal), Bytes::from("event"));
        state.load(Table::Events, (0..102).map(event).collect()).unwrap();
        let removals = (0..100).map(|ordinal| ((Table::Events, key(ordinal)), None));
        state.write(removals.collect()).unwrap();
        set_perf_stats(PerfStatsLevel::EnableCount);
        let mut counters = PerfContext::default();
        counters.reset();
        let scan = |after: Option<&[u8]>| state.scan(Table::Events, &[], after, 10).unwrap();
        assert_eq!(scan(None), [event(100), event(101)]);
        assert_eq!(counters.metric(PerfMetric::InternalDeleteSkippedCount), 1);
        assert_eq!(scan(Some(&key(100))), [event(101)]);
    }

    #[test]
    fn scans_next_to_a_large_row_read_its_block_once() {
        let dir = tempfile::tempdir().unwrap();
        let state = OpenState::open(dir.path()).unwrap();
        let small = (Bytes::from("a"), Bytes::from("small"));
        let large = (Bytes::from("z"), Bytes::from(vec![7; ENTRY_MAX_BYTES]));
        state.load(Table::Rows, vec![small, large]).unwrap();
        state.flush().unwrap();
        set_perf_stats(PerfStatsLevel::EnableCount);
        let mut counters = PerfContext::default();
        counters.reset();
        for _ in 0..20 {
            assert_eq!(state.scan(Table::Rows, b"m", None, 1).unwrap(), []);
        }
        assert_eq!(counters.metric(PerfMetric::BlockReadCount), 1);
    }
}
