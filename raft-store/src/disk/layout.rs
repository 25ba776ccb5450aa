//! File names in the data directory, the pointer file that names the current state, and cleanup after a crash. The
//! state is replaced by one atomic rename of the pointer file, so there is always exactly one current state.
//!
//! The directory is locked from before leftovers are removed until the last database in it is closed. RocksDB's own
//! locks are per database, and would be taken too late.

use crate::failpoints::{Failpoint, Timing, hit};
use rocksdb::{ColumnFamilyDescriptor, DEFAULT_COLUMN_FAMILY_NAME};
use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io,
    path::{Path, PathBuf},
    sync::Arc,
};
use thiserror::Error;
use troop_runtime::disk_reserve;
use troop_store::feature_level::UnknownLevel;

const POINTER: &str = "STATE";
const LOCK: &str = "LOCK";

#[derive(Debug, Error)]
pub enum DiskError {
    #[error("cannot {action} {path}: {source}")]
    File {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("cannot {action} in {path}: {source}")]
    Database {
        action: &'static str,
        path: PathBuf,
        source: rocksdb::Error,
    },
    #[error(
        "{path} is in use: one data directory belongs to one running node. Stop the other process, or start this one with a \
         --data-dir of its own"
    )]
    InUse { path: PathBuf },
    #[error(
        "{path} is damaged: {what}. troop has neither repaired nor discarded it. If other nodes run, remove this one there \
         (`troop node remove ID`) and start it with an empty data directory and a new token. If it is the only one, move the data \
         directory away and restore a backup (`troop snapshot restore FILE`). Without a backup, \
         `troop snapshot salvage FILE --data-dir DIRECTORY` saves what can still be read"
    )]
    Damaged { path: PathBuf, what: String },
    #[error(
        "the RocksDB library that this troop is linked with is too old: version 10.4 or later is needed. No data was read \
         or changed. Install a later library, or build troop with its own"
    )]
    LibraryTooOld,
    #[error("{path} cannot be used: {source}. Nothing was changed")]
    FeatureLevel { path: PathBuf, source: UnknownLevel },
}

impl From<DiskError> for io::Error {
    fn from(error: DiskError) -> Self {
        io::Error::other(error)
    }
}

/// The paths in a data directory. The directory stays locked until the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Layout {
    root: PathBuf,
    _lock: Arc<File>,
}

impl Layout {
    /// Creates the data directory if it is missing, and locks it.
    pub fn open(root: &Path) -> Result<Self, DiskError> {
        fs::create_dir_all(root).map_err(file("create", root))?;
        let lock = lock(root)?;
        disk_reserve::release_for_start(root);
        Ok(Layout {
            root: root.to_owned(),
            _lock: Arc::new(lock),
        })
    }

    /// Whether a store was ever opened in this directory.
    pub fn is_used(root: &Path) -> bool {
        root.join(POINTER).exists() || !numbered_dirs(root, "state").is_empty()
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    pub fn raft(&self) -> PathBuf {
        self.root.join("raft")
    }

    /// Returns the path of the file that records how far the log was synced.
    pub fn synced_file(&self) -> PathBuf {
        self.root.join("SYNCED")
    }

    /// Returns the directory of the current state. On a new node, it creates `state-1`.
    pub fn current_state(&self) -> Result<PathBuf, DiskError> {
        let pointer = self.root.join(POINTER);
        match fs::read_to_string(&pointer) {
            Ok(name) => {
                let path = self.root.join(name.trim());
                let names_a_state = name.trim().starts_with("state-") && !name.contains(['/', '\\']);
                if names_a_state && path.is_dir() {
                    return Ok(path);
                }
                Err(DiskError::Damaged {
                    path: pointer,
                    what: format!("it points to {:?}, which does not exist", name.trim()),
                })
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                let path = match &numbered_dirs(&self.root, "state")[..] {
                    [] => self.root.join("state-1"),
                    // The first start was interrupted, or the pointer was lost when the directory was copied.
                    [(_, only)] => only.clone(),
                    _ => {
                        return Err(DiskError::Damaged {
                            path: pointer,
                            what: "it is missing, and there are several states: write the name of the latest into it"
                                .into(),
                        });
                    }
                };
                fs::create_dir_all(&path).map_err(file("create", &path))?;
                self.point_to(&path)?;
                Ok(path)
            }
            Err(e) => Err(file("read", &pointer)(e)),
        }
    }

    /// Makes the directory `state` the current state. The change is durable when this returns. After an error, the old
    /// state is still current.
    pub fn point_to(&self, state: &Path) -> Result<(), DiskError> {
        let name = state.file_name().and_then(|n| n.to_str()).unwrap_or_default();
        let pointer = self.root.join(POINTER);
        let temporary = self.root.join("STATE.new");
        // Sync the directory entry of the new state first, so that after a power failure the pointer file cannot name a
        // missing directory.
        sync(&self.root)?;
        fs::write(&temporary, name).map_err(file("write", &temporary))?;
        sync(&temporary)?;
        hit(Failpoint::Rename, Timing::Before, &self.root).map_err(file("rename", &temporary))?;
        fs::rename(&temporary, &pointer).map_err(file("rename", &temporary))?;
        hit(Failpoint::Rename, Timing::After, &self.root).map_err(file("rename", &temporary))?;
        sync(&self.root)
    }

    /// Returns an unused directory path of the form `<kind>-<n>`.
    pub fn fresh(&self, kind: &str) -> PathBuf {
        let highest = numbered_dirs(&self.root, kind)
            .into_iter()
            .map(|(n, _)| n)
            .max()
            .unwrap_or(0);
        self.root.join(format!("{kind}-{}", highest + 1))
    }

    /// Removes what an earlier process left behind: all states except `current`, checkpoints, and partly received
    /// snapshots.
    pub fn remove_leftovers(&self, current: &Path) -> Result<(), DiskError> {
        for kind in ["state", "checkpoint", "copy", "incoming"] {
            for (_, path) in numbered_dirs(&self.root, kind) {
                if path != current {
                    fs::remove_dir_all(&path).map_err(file("remove", &path))?;
                }
            }
        }
        Ok(())
    }
}

fn numbered_dirs(root: &Path, kind: &str) -> Vec<(u64, PathBuf)> {
    let entries = fs::read_dir(root).into_iter().flatten().flatten();
    entries
        .filter_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            let number = name.strip_prefix(kind)?.strip_prefix('-')?;
            // RocksDB adds `.tmp` to the name of a checkpoint until it is complete.
            let number = number.strip_suffix(".tmp").unwrap_or(number).parse().ok()?;
            Some((number, entry.path()))
        })
        .collect()
}

/// Locks the data directory. The kernel releases the lock when the process ends, even after a crash.
fn lock(root: &Path) -> Result<File, DiskError> {
    let path = root.join(LOCK);
    let opened = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path);
    let opened = opened.map_err(file("open", &path))?;
    match opened.try_lock() {
        Ok(()) => Ok(opened),
        Err(TryLockError::WouldBlock) => Err(DiskError::InUse {
            path: root.to_owned(),
        }),
        Err(TryLockError::Error(error)) => Err(file("lock", &path)(error)),
    }
}

/// Syncs a file or a directory.
pub fn sync(path: &Path) -> Result<(), DiskError> {
    fs::File::open(path)
        .and_then(|f| f.sync_all())
        .map_err(file("sync", path))
}

pub(crate) fn file(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DiskError {
    let path = path.to_owned();
    move |source| DiskError::File { action, path, source }
}

/// Returns the options with which a database on the disk of `path` is opened or created.
pub(super) fn database_options(path: &Path) -> rocksdb::Options {
    // RocksDB allocates tens of megabytes ahead of its writes. That lets it write on after the disk has filled up, but on a
    // disk that is full already, the first file would take the space that the others need.
    let preallocates = !disk_reserve::is_low(path);
    let mut options = rocksdb::Options::default()
        .get_options_from_string(format!("allow_fallocate={preallocates}"))
        .expect("invariant: RocksDB has this option");
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    // The info log would otherwise grow for as long as the process runs.
    options.set_max_log_file_size(1 << 20);
    options.set_keep_log_file_num(4);
    options
}

/// Adds RocksDB's default column family, which stays empty here, with a small write buffer. RocksDB preallocates a
/// write-ahead log as large as the largest write buffer, and the default would be 64 MiB.
pub(super) fn with_default_family(mut families: Vec<ColumnFamilyDescriptor>) -> Vec<ColumnFamilyDescriptor> {
    let mut options = rocksdb::Options::default();
    options.set_write_buffer_size(1 << 20);
    families.push(ColumnFamilyDescriptor::new(DEFAULT_COLUMN_FAMILY_NAME, options));
    families
}

/// Converts an error of RocksDB. Corruption becomes [`DiskError::Damaged`], whose message says what to do.
pub(super) fn database(action: &'static str, path: &Path) -> impl FnOnce(rocksdb::Error) -> DiskError {
    let path = path.to_owned();
    move |source| match source.kind() {
        rocksdb::ErrorKind::Corruption => DiskError::Damaged {
            path,
            what: source.to_string(),
        },
        _ => DiskError::Database { action, path, source },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_directory_gets_a_first_state_and_keeps_it() {
        let dir = tempfile::tempdir().unwrap();
        let first = Layout::open(dir.path()).unwrap();
        let state = first.current_state().unwrap();
        assert!(state.ends_with("state-1"));
        drop(first);
        let second = Layout::open(dir.path()).unwrap();
        assert_eq!(second.current_state().unwrap(), state);
    }

    #[test]
    fn a_directory_in_use_is_refused_with_advice() {
        let dir = tempfile::tempdir().unwrap();
        let _first = Layout::open(dir.path()).unwrap();
        let error = Layout::open(dir.path()).unwrap_err();
        assert!(matches!(error, DiskError::InUse { .. }), "{error}");
        assert!(error.to_string().contains("--data-dir"), "{error}");
    }

    #[test]
    fn after_a_swap_only_the_new_state_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::open(dir.path()).unwrap();
        let old = layout.current_state().unwrap();
        let new = layout.fresh("state");
        fs::create_dir(&new).unwrap();
        fs::create_dir(layout.fresh("incoming")).unwrap();
        layout.point_to(&new).unwrap();
        assert_eq!(layout.current_state().unwrap(), new);
        layout.remove_leftovers(&new).unwrap();
        assert!(new.is_dir() && !old.exists() && !dir.path().join("incoming-1").exists());
    }

    #[test]
    fn without_the_pointer_no_state_is_lost() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::open(dir.path()).unwrap();
        assert!(!Layout::is_used(dir.path()));
        let states = [2, 3].map(|number| dir.path().join(format!("state-{number}")));
        fs::create_dir(&states[0]).unwrap();
        assert!(Layout::is_used(dir.path()));
        assert_eq!(layout.current_state().unwrap(), states[0]);
        fs::remove_file(dir.path().join(POINTER)).unwrap();
        fs::create_dir(&states[1]).unwrap();
        let error = layout.current_state().unwrap_err();
        assert!(error.to_string().contains("several states"), "{error}");
        assert!(states.iter().all(|state| state.is_dir()));
        assert!(!dir.path().join(POINTER).exists());
    }

    #[test]
    fn a_pointer_to_a_missing_state_is_an_error_and_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(POINTER), "state-7").unwrap();
        let error = Layout::open(dir.path()).unwrap().current_state().unwrap_err();
        assert!(error.to_string().contains("state-7"), "{error}");
        assert_eq!(fs::read_to_string(dir.path().join(POINTER)).unwrap(), "state-7");
    }
}
