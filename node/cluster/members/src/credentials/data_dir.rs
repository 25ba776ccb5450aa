//! The node's data directory: `node.lock`, `identity/node.json`, `clock.json`, and `removed.json` once the node has been permanently
//! removed. Everything else in it (the Raft log, the state machine) belongs to the store.
//!
//! The lock is a kernel file lock that ends with the process; the process id in the file only serves the error message.
//! Every error names the path and says what to do. Nothing is written until all checks have passed.

use crate::credentials::{
    durable::{create_private_dir, write_private},
    fingerprint::Fingerprint,
    identity::{IdentityError, NodeIdentity},
    peer::PeerIdentity,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, ErrorKind, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
    process,
    sync::OnceLock,
};
use thiserror::Error;
use uuid::Uuid;

const LOCK_FILE: &str = "node.lock";
const IDENTITY_DIR: &str = "identity";
const IDENTITY_FILE: &str = "node.json";
const CLOCK_FILE: &str = "clock.json";
const REMOVAL_FILE: &str = "removed.json";
/// A temporary file that is created and removed to find out which mode a new file gets.
const MODE_TEST_FILE: &str = "mode.test";
/// A temporary hard link that is created and removed to find out whether the file system has hard links.
const LINK_TEST_FILE: &str = "link.test";
/// The permission bits of users other than the owner and the group. Group access is allowed because container platforms
/// assign a volume to a group.
const OTHERS: u32 = 0o007;

#[derive(Debug, Error)]
pub enum DataDirError {
    #[error("cannot {action} {}: {source}; check that it exists and that this user may", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error(
        "data directory {} is in use by {holder}: stop it first (`troop stop`), or give this node its own --data-dir",
        path.display()
    )]
    InUse {
        path: PathBuf,
        /// The process that holds the lock, if known.
        holder: String,
    },
    #[error("{} was written by a newer version of troop (format {found}): start that version or a newer one", path.display())]
    NewerFormat { path: PathBuf, found: u64 },
    #[error(
        "{} is damaged: restore it from a backup, or move the data directory away and join the node again",
        path.display()
    )]
    Damaged {
        path: PathBuf,
        #[source]
        source: IdentityError,
    },
    #[error(
        "the file system of {} has no hard links, which troop needs for snapshots and large changes: choose a --data-dir on a \
         file system such as ext4 or XFS",
        path.display()
    )]
    NoHardLinks {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// Every user on the machine could read the private key.
    #[error("{} is open to every user (mode {mode:o}): run `chmod 600` on it", path.display())]
    OpenToOthers { path: PathBuf, mode: u32 },
    #[error("{} belongs to {found}, not to {wanted}: give this node its own --data-dir, or leave out the token", path.display())]
    OtherOwner {
        path: PathBuf,
        found: PeerIdentity,
        wanted: String,
    },
    #[error(
        "{} belongs to {node}, which was removed from its cluster: to join again as a new node, give it an empty --data-dir. If the cluster was recovered without this node, first save the changes that it may have lost with `troop snapshot salvage FILE`",
        path.display()
    )]
    Removed { path: PathBuf, node: PeerIdentity },
}

/// The marker that is written to the data directory when the node is removed from its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removal {
    pub cluster_id: Uuid,
    pub node_id: u64,
    /// When the node learned that it was removed.
    pub removed_at_ms: u64,
}

/// A locked data directory. Other processes cannot open it while this value exists.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    _lock: File,
    /// Whether the file system supports permission bits. This is tested the first time that a file is found accessible
    /// to all users.
    has_modes: OnceLock<bool>,
}

impl DataDir {
    /// Opens and locks the directory. Creates it if it is missing.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, DataDirError> {
        let path = path.into();
        create_private_dir(&path).map_err(io_error("create", &path))?;
        let lock = lock(&path)?;
        Ok(DataDir {
            path,
            _lock: lock,
            has_modes: OnceLock::new(),
        })
    }

    /// Fails if the file system has no hard links. The store would otherwise stop at its first checkpoint.
    pub fn check_hard_links(&self) -> Result<(), DataDirError> {
        let link = self.path.join(LINK_TEST_FILE);
        match fs::hard_link(self.path.join(LOCK_FILE), &link) {
            Ok(()) => {}
            // An earlier process has made the link, and ended before it could remove it.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
                return Err(io_error("create", &link)(error));
            }
            Err(source) => {
                let path = self.path.clone();
                return Err(DataDirError::NoHardLinks { path, source });
            }
        }
        fs::remove_file(&link).map_err(io_error("delete", &link))
    }

    /// The directory in which an edge keeps the states that it has replaced, as snapshot files.
    pub fn saved_states_dir(&self) -> PathBuf {
        self.path.join("diverged")
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the stored state of the trusted clock. A file that cannot be read is written anew soon.
    pub(crate) fn stored_clock<T: DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_slice(&fs::read(self.clock_path()).ok()?).ok()
    }

    pub(crate) fn clock_path(&self) -> PathBuf {
        self.path.join(CLOCK_FILE)
    }

    /// Loads the stored identity, or returns `None` in a new directory. Fails if the node was removed from its cluster.
    pub fn load_identity(&self) -> Result<Option<NodeIdentity>, DataDirError> {
        if let Some(removal) = self.removal()? {
            return Err(DataDirError::Removed {
                path: self.path.clone(),
                node: PeerIdentity {
                    cluster_id: removal.cluster_id,
                    node_id: removal.node_id,
                    is_edge: false,
                },
            });
        }
        self.stored_identity()
    }

    /// Like [`DataDir::load_identity`], but fails if the identity does not belong to the cluster with the CA
    /// fingerprint `ca`, which comes from a join token.
    pub fn load_identity_of(&self, ca: Fingerprint) -> Result<Option<NodeIdentity>, DataDirError> {
        let Some(found) = self.load_identity()? else {
            return Ok(None);
        };
        if found.joined_with(ca) {
            Ok(Some(found))
        } else {
            Err(self.other_owner(&found, "the cluster of the join token".into()))
        }
    }

    /// Stores the identity. It may replace a stored identity of the same node (with another certificate or name). Fails
    /// if the directory belongs to another node.
    pub fn save_identity(&self, identity: &NodeIdentity) -> Result<(), DataDirError> {
        if let Some(found) = self.load_identity()?
            && found.peer_identity() != identity.peer_identity()
        {
            return Err(self.other_owner(&found, identity.peer_identity().to_string()));
        }
        self.replace_identity(identity)
    }

    /// Stores the identity, even if the directory belongs to another node. The caller must first delete that node's
    /// Raft log and state.
    pub(crate) fn replace_identity(&self, identity: &NodeIdentity) -> Result<(), DataDirError> {
        let dir = self.path.join(IDENTITY_DIR);
        create_private_dir(&dir).map_err(io_error("create", &dir))?;
        let file = dir.join(IDENTITY_FILE);
        write_private(&file, identity.to_json().expose()).map_err(io_error("write", &file))?;
        self.check_mode(&file)
    }

    /// Deletes the identity and the removal marker, so that the directory belongs to no node. The caller must first
    /// delete the Raft log and state.
    pub(crate) fn forget_identity(&self) -> Result<(), DataDirError> {
        for file in [
            self.path.join(IDENTITY_DIR).join(IDENTITY_FILE),
            self.path.join(REMOVAL_FILE),
        ] {
            if file.exists() {
                fs::remove_file(&file).map_err(io_error("delete", &file))?;
            }
        }
        Ok(())
    }

    pub fn removal(&self) -> Result<Option<Removal>, DataDirError> {
        let file = self.path.join(REMOVAL_FILE);
        read(&file)?.map(|text| parse(&file, &text)).transpose()
    }

    /// Records that the node was removed: it never starts from this directory again.
    pub fn mark_removed(&self, removal: Removal) -> Result<(), DataDirError> {
        let file = self.path.join(REMOVAL_FILE);
        let text = serde_json::to_vec_pretty(&removal).expect("invariant: numbers and ids are JSON");
        write_private(&file, &text).map_err(io_error("write", &file))
    }

    fn stored_identity(&self) -> Result<Option<NodeIdentity>, DataDirError> {
        let file = self.path.join(IDENTITY_DIR).join(IDENTITY_FILE);
        let Some(text) = read(&file)? else { return Ok(None) };
        self.check_mode(&file)?;
        NodeIdentity::from_json(&text)
            .map(Some)
            .map_err(|source| not_readable(&file, source))
    }

    /// Fails if the file is accessible to all users. The check is skipped on file systems without permission bits, such
    /// as SMB and Docker Desktop mounts, because the operator could not fix the mode there.
    fn check_mode(&self, file: &Path) -> Result<(), DataDirError> {
        let metadata = fs::metadata(file).map_err(io_error("look at", file))?;
        let mode = metadata.permissions().mode() & 0o777;
        if mode & OTHERS == 0 || !self.has_modes()? {
            return Ok(());
        }
        Err(DataDirError::OpenToOthers {
            path: file.to_owned(),
            mode,
        })
    }

    fn has_modes(&self) -> Result<bool, DataDirError> {
        if let Some(known) = self.has_modes.get() {
            return Ok(*known);
        }
        let test = self.path.join(MODE_TEST_FILE);
        let mode = mode_of_new_file(&test).map_err(io_error("write", &test))?;
        let has_modes = mode & OTHERS == 0;
        if !has_modes {
            tracing::warn!(
                data_dir = %self.path.display(),
                "the file system of the data directory has no file modes; the keys in it are readable for everyone who can \
                 read the directory"
            );
        }
        Ok(*self.has_modes.get_or_init(|| has_modes))
    }

    fn other_owner(&self, found: &NodeIdentity, wanted: String) -> DataDirError {
        DataDirError::OtherOwner {
            path: self.path.clone(),
            found: found.peer_identity(),
            wanted,
        }
    }
}

fn lock(dir: &Path) -> Result<File, DataDirError> {
    let path = dir.join(LOCK_FILE);
    // Do not truncate yet: until this process has the lock, the file contains the process id of the current holder.
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(&path)
        .map_err(io_error("open", &path))?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            return Err(DataDirError::InUse {
                path: dir.to_owned(),
                holder: holder(&path),
            });
        }
        Err(TryLockError::Error(source)) => return Err(io_error("lock", &path)(source)),
    }
    file.set_len(0)
        .and_then(|()| writeln!(file, "{}", process::id()))
        .map_err(io_error("write", &path))?;
    Ok(file)
}

/// Creates a file with owner-only permissions, and returns the mode that the file actually got.
fn mode_of_new_file(path: &Path) -> io::Result<u32> {
    write_private(path, b"")?;
    let mode = fs::metadata(path)?.permissions().mode();
    fs::remove_file(path)?;
    Ok(mode)
}

fn holder(lock_file: &Path) -> String {
    let pid = fs::read_to_string(lock_file).unwrap_or_default();
    match pid.trim().parse::<u32>() {
        Ok(pid) => format!("process {pid}"),
        Err(_) => "another process".into(),
    }
}

fn read(file: &Path) -> Result<Option<Vec<u8>>, DataDirError> {
    match fs::read(file) {
        Ok(text) => Ok(Some(text)),
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
        Err(e) => Err(io_error("read", file)(e)),
    }
}

fn parse<T: DeserializeOwned>(file: &Path, text: &[u8]) -> Result<T, DataDirError> {
    serde_json::from_slice(text).map_err(|e| not_readable(file, e.into()))
}

fn not_readable(file: &Path, source: IdentityError) -> DataDirError {
    let path = file.to_owned();
    match source {
        IdentityError::NewerFormat { found } => DataDirError::NewerFormat { path, found },
        source => DataDirError::Damaged { path, source },
    }
}

fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DataDirError {
    let path = path.to_owned();
    move |source| DataDirError::Io { action, path, source }
}

#[cfg(test)]
mod tests;
