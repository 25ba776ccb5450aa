//! The trait through which the Admin API reads snapshots and makes backups. Errors are messages for the client.

use bytes::Bytes;
use futures_util::{future::BoxFuture, stream::BoxStream};
use serde::{Deserialize, Serialize};
use std::{io, sync::Arc};

/// The state of the cluster as a file, produced as fast as the client reads. A file that is not complete ends with an
/// error.
pub struct SnapshotFile {
    pub name: String,
    pub pieces: BoxStream<'static, io::Result<Bytes>>,
}

/// A backup that was written and verified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupInfo {
    pub name: String,
    /// Where it is stored.
    pub target: String,
    /// The node that made it.
    pub node: u64,
    pub revision: u64,
    pub bytes: u64,
    /// Milliseconds since 1970.
    pub taken_at_ms: u64,
}

/// What this node knows about backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupStatus {
    /// None if the settings of this node have none.
    pub target: Option<String>,
    pub last: Option<BackupInfo>,
    /// Why the last attempt of this node failed.
    pub failure: Option<String>,
}

pub trait Backups: Send + Sync + 'static {
    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotFile, String>>;

    fn status(&self) -> Result<BackupStatus, String>;

    /// Makes a backup now, also if the client stops waiting. Returns when it was verified.
    fn make(self: Arc<Self>) -> BoxFuture<'static, Result<BackupInfo, String>>;
}
