//! The storage for backups that `backup_target` names: a directory or an S3 bucket. Only files that are named like
//! backups are listed, and only this cluster's backups are removed.

use crate::{
    bucket::Bucket,
    directory::Directory,
    format::Contents,
    name::{self, BackupName},
    pipe::Piece,
    reader::{SnapshotError, verify},
};
use std::{
    fmt,
    io::{self, Read},
    path::{Path, absolute},
};
use thiserror::Error;
use tokio::{
    sync::{mpsc, oneshot},
    task::spawn_blocking,
};
use troop_settings::{BackupTarget, Settings};

pub use crate::directory::write_private;

#[derive(Debug, Error)]
pub enum TargetError {
    #[error("cannot {action} {target}: {source}")]
    Access {
        action: &'static str,
        target: String,
        source: io::Error,
    },
    #[error("there is no backup {name} in {target}; `troop snapshot list` shows those that are there")]
    Missing { name: String, target: String },
    #[error("{name} in {target} cannot be used: {source}")]
    Snapshot {
        name: String,
        target: String,
        source: SnapshotError,
    },
}

#[derive(Clone, Debug)]
pub struct Target {
    place: Place,
    written: BackupTarget,
}

#[derive(Clone, Debug)]
enum Place {
    Directory(Directory),
    Bucket(Bucket),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredBackup {
    pub name: BackupName,
    pub bytes: u64,
}

/// Says which of a cluster's backups stay.
#[derive(Clone, Copy, Debug)]
pub struct BackupRetention {
    /// How many backups remain. With 0, all do.
    pub keep: usize,
    /// A backup with a later date may come from a wrong clock. It does not count towards `keep`, so it displaces no other.
    pub counted_until_ms: u64,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.written.fmt(f)
    }
}

impl Target {
    /// Returns the target that `backup_target` names, or `None` if it is not set.
    ///
    /// # Errors
    /// The S3 settings cannot be used, or the directory is inside `data_dir`.
    pub fn of(settings: &Settings) -> Result<Option<Self>, TargetError> {
        let Some(written) = settings.backup_target.clone() else {
            return Ok(None);
        };
        let place = match &written {
            BackupTarget::Directory(path) => {
                if is_below(path, &settings.data_dir) {
                    let reason = "it is in data_dir, and would be lost with it: name another directory";
                    return Err(TargetError::Access {
                        action: "use",
                        target: written.to_string(),
                        source: io::Error::other(reason),
                    });
                }
                Place::Directory(Directory(path.clone()))
            }
            BackupTarget::Bucket { name, prefix } => {
                let bucket = Bucket::new(name, prefix, settings);
                Place::Bucket(bucket.map_err(|source| TargetError::Access {
                    action: "use",
                    target: written.to_string(),
                    source,
                })?)
            }
        };
        Ok(Some(Target { place, written }))
    }

    /// Stores a backup file. If writing fails, or if the pieces end with an error, no file of this name is left.
    pub async fn write(
        &self,
        name: &BackupName,
        mut pieces: mpsc::Receiver<Piece>,
    ) -> Result<(), TargetError> {
        let name = name.to_string();
        let written = match &self.place {
            Place::Directory(directory) => {
                let directory = directory.clone();
                // `_other_end` is dropped when this future is cancelled, which stops the writing thread. Otherwise the
                // thread could still be writing during the next backup.
                let (waiting, _other_end) = oneshot::channel::<()>();
                blocking(move || directory.write(&name, &mut pieces, || waiting.is_closed())).await
            }
            Place::Bucket(bucket) => bucket.write(&name, &mut pieces).await,
        };
        written.map_err(|source| self.failed("write to", source))
    }

    /// Opens a backup file. The returned reader blocks, so it must be read on a blocking thread.
    pub async fn open(&self, name: &str) -> Result<Box<dyn Read + Send>, TargetError> {
        let opened: io::Result<Box<dyn Read + Send>> = match &self.place {
            Place::Directory(directory) => {
                let (directory, name) = (directory.clone(), name.to_owned());
                blocking(move || directory.open(&name))
                    .await
                    .map(|file| Box::new(file) as _)
            }
            Place::Bucket(bucket) => bucket.open(name).await.map(|reader| Box::new(reader) as _),
        };
        opened.map_err(|source| match source.kind() {
            io::ErrorKind::NotFound => TargetError::Missing {
                name: name.to_owned(),
                target: self.to_string(),
            },
            _ => self.failed("read from", source),
        })
    }

    /// Reads a whole backup to verify it, and returns its description.
    pub async fn verify(&self, name: &BackupName) -> Result<Contents, TargetError> {
        let input = self.open(&name.to_string()).await?;
        let verified = spawn_blocking(move || verify(input)).await;
        let verified = verified.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()));
        verified.map_err(|source| TargetError::Snapshot {
            name: name.to_string(),
            target: self.to_string(),
            source,
        })
    }

    /// Lists all backups, including those of other clusters. Each cluster's backups are sorted oldest first.
    pub async fn list(&self) -> Result<Vec<StoredBackup>, TargetError> {
        let files = match &self.place {
            Place::Directory(directory) => {
                let directory = directory.clone();
                blocking(move || directory.list()).await
            }
            Place::Bucket(bucket) => bucket.list().await,
        };
        let files = files.map_err(|source| self.failed("list", source))?;
        let backup = |(name, bytes): (String, u64)| {
            let name = BackupName::parse(&name)?;
            Some(StoredBackup { name, bytes })
        };
        let mut backups: Vec<_> = files.into_iter().filter_map(backup).collect();
        backups.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(backups)
    }

    /// Removes a backup. It also succeeds if another node has already removed it.
    pub async fn remove(&self, name: &BackupName) -> Result<(), TargetError> {
        let name = name.to_string();
        let removed = match &self.place {
            Place::Directory(directory) => {
                let directory = directory.clone();
                blocking(move || directory.remove(&name)).await
            }
            Place::Bucket(bucket) => bucket.remove(&name).await,
        };
        match removed {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                Err(self.failed("remove a backup from", source))
            }
            _ => Ok(()),
        }
    }

    /// Removes a cluster's oldest backups, and returns how many were removed.
    pub async fn remove_old(
        &self,
        cluster: &str,
        line: Option<u32>,
        retention: BackupRetention,
    ) -> Result<usize, TargetError> {
        let Some(newer_ones) = retention.keep.checked_sub(1) else {
            return Ok(0);
        };
        let mut backups = self.list().await?;
        backups.retain(|backup| backup.name.is_of(cluster, line));
        // Sort by revision rather than by time. If a clock was ahead for an earlier backup, the newest backup would
        // otherwise be removed first.
        backups.sort_by_key(|backup| backup.name.revision);
        let counted_until = name::time_text(retention.counted_until_ms);
        let mut counted = (0..backups.len()).filter(|at| backups[*at].name.time <= counted_until);
        let old = counted.nth_back(newer_ones).unwrap_or(0);
        for backup in &backups[..old] {
            self.remove(&backup.name).await?;
        }
        Ok(old)
    }

    fn failed(&self, action: &'static str, source: io::Error) -> TargetError {
        TargetError::Access {
            action,
            target: self.to_string(),
            source,
        }
    }
}

/// Whether `path` is inside `directory`. Both may be relative to the working directory.
fn is_below(path: &Path, directory: &Path) -> bool {
    let [path, directory] = [path, directory].map(|path| absolute(path).unwrap_or_default());
    path.starts_with(directory)
}

/// Runs file system work on a blocking thread, because the directory may be on a slow network mount.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    let done = spawn_blocking(work).await;
    done.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))
}
