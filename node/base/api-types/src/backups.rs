//! `/troop/backups`.

use serde::{Deserialize, Serialize};

/// A backup that was written and verified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    pub name: String,
    /// Where it is stored.
    pub target: String,
    /// The node that made it.
    pub node: u64,
    pub revision: u64,
    pub bytes: u64,
    pub taken_at: u64,
}

/// What one node knows about backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupState {
    /// `None` if the settings of the node have none.
    pub target: Option<String>,
    pub last: Option<Backup>,
    /// Why the last attempt of the node failed.
    pub failure: Option<String>,
}
