//! Records in a small file how many operations of the log were synced. A power failure can tear the records that follow,
//! so RocksDB replays its write-ahead log only up to the first damaged record. If that record had been synced, an
//! acknowledged entry or a vote is lost. With this file, the next start detects the loss and refuses to run.
//!
//! The file itself is not synced: a stale file claims less than was synced, never more.

use super::layout::{self, DiskError, Layout, database, file};
use rocksdb::{ColumnFamilyDescriptor, DB, DBRecoveryMode, Options};
use std::{
    fs::{File, OpenOptions},
    io::{self, Read},
    os::unix::fs::FileExt,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
};
use troop_store::{codec, frame::Kind};

const KEY: &[u8] = b"synced";

pub struct Syncer {
    db: Arc<DB>,
    record_file: File,
    recorded: Mutex<u64>,
}

impl Syncer {
    /// Opens the log's database. Fails without changing it if it has fewer operations than were synced.
    pub(super) fn open(
        layout: &Layout,
        mut options: Options,
        families: impl Fn() -> Vec<ColumnFamilyDescriptor>,
    ) -> Result<Self, DiskError> {
        let path = layout.raft();
        let record_path = layout.synced_file();
        let (record_file, recorded) = open_record(&record_path)?;
        options.set_wal_recovery_mode(match recorded {
            Some(_) => DBRecoveryMode::PointInTime,
            // Nothing tells a torn record from a lost one then. This mode forgives only a file that ends too early.
            None => DBRecoveryMode::TolerateCorruptedTailRecords,
        });
        let recorded = recorded.unwrap_or_default();
        if recorded > 0 {
            check_operations(&path, &options, families(), recorded)?;
        }
        let db = troop_runtime::disk_reserve::open_database(&path, || {
            DB::open_cf_descriptors(&options, &path, families())
        });
        let db = Arc::new(db.map_err(database("open the log", &path))?);
        let found = db.latest_sequence_number();
        let syncer = Syncer {
            db,
            record_file,
            recorded: Mutex::new(recorded),
        };
        syncer.record(found).map_err(file("write", &record_path))?;
        layout::sync(&record_path)?;
        Ok(syncer)
    }

    pub(super) fn db(&self) -> &Arc<DB> {
        &self.db
    }

    /// Syncs everything written so far. After an error it is not known what is on disk.
    pub fn sync(&self) -> io::Result<()> {
        // Read the sequence number before the sync, because the sync may not cover later writes.
        let upto = self.db.latest_sequence_number();
        self.db
            .flush_wal(true)
            .map_err(|e| io::Error::other(format!("syncing the log: {e}")))?;
        self.record(upto)
    }

    fn record(&self, upto: u64) -> io::Result<()> {
        let mut recorded = self.recorded.lock().unwrap_or_else(PoisonError::into_inner);
        if upto > *recorded || upto == 0 {
            let bytes = codec::encode(Kind::RaftMeta, KEY, &upto).map_err(io::Error::other)?;
            self.record_file.write_all_at(&bytes, 0)?;
            *recorded = upto;
        }
        Ok(())
    }
}

/// Fails unless the database has `synced` operations. It is opened read-only, because an ordinary open would delete the
/// write-ahead log, with all that follows the damage.
fn check_operations(
    path: &Path,
    options: &Options,
    families: Vec<ColumnFamilyDescriptor>,
    synced: u64,
) -> Result<(), DiskError> {
    let mut found = 0;
    if path.join("CURRENT").try_exists().map_err(file("read", path))? {
        let db = DB::open_cf_descriptors_read_only(options, path, families, false);
        found = db
            .map_err(database("open the log", path))?
            .latest_sequence_number();
    }
    if found < synced {
        return Err(DiskError::Damaged {
            path: path.to_owned(),
            what: format!(
                "{synced} operations of the log were synced and {found} can be read; the disk lost its end"
            ),
        });
    }
    Ok(())
}

/// Opens the file. The number is `None` if the file is new or damaged.
fn open_record(path: &Path) -> Result<(File, Option<u64>), DiskError> {
    let opened = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(path);
    let mut record_file = opened.map_err(file("open", path))?;
    let mut bytes = Vec::new();
    record_file.read_to_end(&mut bytes).map_err(file("read", path))?;
    Ok((record_file, codec::decode(Kind::RaftMeta, KEY, &bytes).ok()))
}
