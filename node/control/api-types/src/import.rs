//! The report of an import, as `troop import --output json` prints it and the console shows it.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportReport {
    /// The address of the Kong.
    pub from: String,
    pub version: String,
    pub dry_run: bool,
    /// Those of which it has records.
    pub entities: Vec<EntityCounts>,
    pub refused: Vec<RefusedRecord>,
    pub not_taken: Vec<SkippedCollection>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntityCounts {
    pub entity: String,
    pub found: usize,
    pub created: usize,
    pub changed: usize,
    pub unchanged: usize,
    pub refused: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedRecord {
    pub entity: String,
    pub id: Option<String>,
    /// Never a key or a secret.
    pub name: Option<String>,
    pub reason: String,
}

/// Entities that troop does not support.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkippedCollection {
    pub path: String,
    pub records: usize,
}
