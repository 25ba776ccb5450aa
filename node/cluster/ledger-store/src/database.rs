//! The RocksDB of the ledger. It is created at the first write, so a node that counts nothing has none.

use rocksdb::{
    BlockBasedOptions, Cache, DB, DBCompressionType, IteratorMode, Options, ReadOptions, WriteBatch,
    WriteBufferManager,
};
use std::{
    fs::{self, File},
    io::{self, Write as _},
    iter,
    ops::Range,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};
use troop_ledger::{
    key::Key,
    storage::{Batch, Pairs, Storage},
};
use troop_runtime::disk_reserve;
use troop_stdx::memory::{self, Part};

/// The name of the ledger's folder in the data directory.
pub const FOLDER: &str = "ledger";

/// The name of the file in the data directory that holds the marker.
const MARKER_FILE: &str = "ledger-marker";

/// Small files keep a compaction, and the space that it needs meanwhile, small.
const FILE_BYTES: u64 = 8 << 20;

/// Files are written out in steps of this size, so that a sync of the Raft log never queues behind a whole file.
const SYNC_STEP_BYTES: u64 = 256 << 10;

/// The ledger takes its descriptors from the node's small reserve for the store.
const OPEN_FILES_MAX: i32 = 32;

pub struct Database {
    path: PathBuf,
    db: OnceLock<DB>,
    creating: Mutex<()>,
    has_room: Box<dyn Fn() -> bool + Send + Sync>,
    uses_reserve: AtomicBool,
    memory: Memory,
}

/// The database's parts of the node's memory budget.
struct Memory {
    /// The cache also holds indexes and filters, so that memory does not grow with the number of files.
    cache: Arc<Cache>,
    /// The manager only measures the write buffers. Its own limit is out of reach.
    buffers: Arc<WriteBufferManager>,
}

impl Database {
    /// Opens the ledger of a data directory. It refuses writes while `has_room` returns false.
    pub fn open(data_dir: &Path, has_room: impl Fn() -> bool + Send + Sync + 'static) -> io::Result<Self> {
        let mut database = Database::unopened(data_dir);
        database.has_room = Box::new(has_room);
        if database.path.try_exists()? {
            let open = || DB::open(&options(&database.memory), &database.path);
            let opened = disk_reserve::open_database(&database.path, open);
            database.db = opened.map_err(io::Error::other)?.into();
        }
        Ok(database)
    }

    /// Gives access to the marker of a data directory without opening its ledger, which may be damaged. It refuses writes
    /// of rows.
    pub fn unopened(data_dir: &Path) -> Self {
        Database {
            path: data_dir.join(FOLDER),
            db: OnceLock::new(),
            creating: Mutex::default(),
            has_room: Box::new(|| false),
            uses_reserve: AtomicBool::new(false),
            memory: Memory::new(),
        }
    }

    pub(crate) fn exists(&self) -> bool {
        self.db.get().is_some()
    }

    /// The folder gets its name only when it is complete, so that a folder that cannot be opened is known to be damaged.
    fn created(&self) -> io::Result<&DB> {
        let _creating = self.creating.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(db) = self.db.get() {
            return Ok(db);
        }
        if !self.path.try_exists()? {
            let (new, mut options) = (self.path.with_extension("new"), options(&self.memory));
            if new.try_exists()? {
                fs::remove_dir_all(&new)?;
            }
            options.create_if_missing(true);
            drop(DB::open(&options, &new).map_err(io::Error::other)?);
            fs::rename(new, &self.path)?;
        }
        File::open(self.path.join(".."))?.sync_all()?;
        let db = DB::open(&options(&self.memory), &self.path).map_err(io::Error::other)?;
        Ok(self.db.get_or_init(|| db))
    }

    /// The last counts of a process may take from the space that the node holds for a full disk.
    fn release_space(&self, bytes: usize) {
        if self.uses_reserve.load(SeqCst) {
            disk_reserve::release_for_write(&self.path, bytes);
        }
    }

    /// Returns all pairs as they are stored, from one consistent state.
    pub fn all(&self) -> Pairs<'_> {
        self.scan(vec![0]..vec![u8::MAX])
    }

    /// Rewrites the files of a range, so that they no longer hold overwritten or deleted values.
    pub(crate) fn compact(&self, range: Range<Key>) {
        if let Some(db) = self.db.get().filter(|_| (self.has_room)()) {
            db.compact_range(Some(range.start), Some(range.end));
        }
    }

    /// Stops compactions, which must not run while the process exits. This blocks.
    pub fn end_background_work(&self) {
        if let Some(db) = self.db.get() {
            db.cancel_all_background_work(true);
        }
    }
}

impl Storage for Database {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.db
            .get()
            .map_or(Ok(None), |db| db.get(key).map_err(io::Error::other))
    }

    fn scan(&self, range: Range<Key>) -> Pairs<'_> {
        let Some(db) = self.db.get() else {
            return Box::new(iter::empty());
        };
        let mut options = ReadOptions::default();
        options.set_iterate_range(range);
        let pairs = db.iterator_opt(IteratorMode::Start, options);
        Box::new(pairs.map(|pair| {
            pair.map(|(key, value)| (key.into(), value.into()))
                .map_err(io::Error::other)
        }))
    }

    fn write(&self, batch: &Batch) -> io::Result<()> {
        if !(self.has_room)() && !self.uses_reserve.load(SeqCst) {
            let reason = "the disk is nearly full, and the rest of it is left to the configuration";
            return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
        }
        let mut changes = WriteBatch::default();
        for (key, value) in batch {
            match value {
                Some(value) => changes.put(key, value),
                None => changes.delete(key),
            }
        }
        self.release_space(changes.size_in_bytes());
        self.created()?.write(changes).map_err(io::Error::other)
    }

    fn sync(&self) -> io::Result<()> {
        self.db
            .get()
            .map_or(Ok(()), |db| db.flush_wal(true).map_err(io::Error::other))
    }

    fn delete(&self, range: Range<Key>) -> io::Result<()> {
        let Some(db) = self.db.get() else { return Ok(()) };
        let mut changes = WriteBatch::default();
        changes.delete_range(&range.start, &range.end);
        db.write(changes).map_err(io::Error::other)?;
        self.compact(range);
        Ok(())
    }

    fn bytes(&self, range: Range<Key>) -> u64 {
        let range = [rocksdb::Range::new(&range.start, &range.end)];
        self.db
            .get()
            .map_or(0, |db| db.get_approximate_sizes(&range).into_iter().sum())
    }

    fn marker(&self) -> io::Result<Option<Vec<u8>>> {
        match fs::read(self.path.with_file_name(MARKER_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some),
        }
    }

    fn set_marker(&self, bytes: Option<&[u8]>) -> io::Result<()> {
        let path = self.path.with_file_name(MARKER_FILE);
        match bytes {
            Some(bytes) => {
                self.release_space(bytes.len());
                let new = path.with_extension("new");
                let mut file = File::create(&new)?;
                file.write_all(bytes)?;
                file.sync_all()?;
                fs::rename(new, &path)?;
            }
            None if path.try_exists()? => fs::remove_file(&path)?,
            None => return Ok(()),
        }
        File::open(path.with_file_name("."))?.sync_all()
    }

    fn use_reserve(&self) {
        self.uses_reserve.store(true, SeqCst);
    }
}

impl Memory {
    fn new() -> Self {
        let mut options = rocksdb::LruCacheOptions::default();
        options.set_capacity(memory::max_bytes(Part::LedgerCache));
        // The filter of one file would not fit into a small shard.
        options.set_num_shard_bits(0);
        let cache = Arc::new(Cache::new_lru_cache_opts(&options));
        let resize = |cache: &Cache, max_bytes| cache.clone().set_capacity(max_bytes);
        memory::track_resizable(Part::LedgerCache, &cache, Cache::get_usage, resize);
        let buffers = Arc::new(WriteBufferManager::new_write_buffer_manager(
            usize::MAX / 8,
            false,
        ));
        memory::track(Part::LedgerBuffers, &buffers, WriteBufferManager::get_usage);
        Memory { cache, buffers }
    }
}

fn options(Memory { cache, buffers }: &Memory) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_index_type(rocksdb::BlockBasedIndexType::TwoLevelIndexSearch);
    blocks.set_partition_filters(true);
    blocks.set_bloom_filter(10.0, false);
    // On a full disk, space that is allocated ahead of the writes would be missing for the configuration.
    let mut options = Options::default()
        .get_options_from_string("allow_fallocate=false")
        .expect("invariant: RocksDB has this option");
    options.set_block_based_table_factory(&blocks);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_write_buffer_size(memory::max_bytes(Part::LedgerBuffers) / 2);
    options.set_write_buffer_manager(buffers);
    options.set_target_file_size_base(FILE_BYTES);
    options.set_max_bytes_for_level_base(4 * FILE_BYTES);
    options.set_bytes_per_sync(SYNC_STEP_BYTES);
    options.set_max_open_files(OPEN_FILES_MAX);
    options.set_table_cache_num_shard_bits(0);
    options.set_stats_dump_period_sec(0);
    options.set_max_log_file_size(1 << 20);
    options.set_keep_log_file_num(2);
    options.set_max_manifest_file_size(4 << 20);
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folder_appears_with_the_first_write_for_which_there_is_room() {
        let directory = tempfile::tempdir().unwrap();
        let batch: Batch = (1..=9)
            .map(|number| (vec![number], Some(vec![number; 3])))
            .collect();
        let full = Database::open(directory.path(), || false).unwrap();
        assert!(full.write(&batch).is_err() && full.sync().is_ok());
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);

        Database::open(directory.path(), || true)
            .unwrap()
            .write(&batch)
            .unwrap();
        let database = Database::open(directory.path(), || true).unwrap();
        database.delete(vec![3]..vec![7]).unwrap();
        let keys = Vec::from_iter(database.scan(vec![2]..vec![9]).map(|pair| pair.unwrap().0));
        assert_eq!(keys, [[2], [7], [8]]);
        assert!(database.bytes(vec![0]..vec![255]) > 0);
        drop(database);

        fs::remove_file(directory.path().join("ledger/CURRENT")).unwrap();
        assert!(
            Database::open(directory.path(), || true).is_err(),
            "a damaged ledger is not taken for an empty one"
        );
    }
}
