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
    /// Configured plugins that the cluster cannot run as Kong does.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub plugins: Vec<LackingPlugin>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LackingPlugin {
    pub name: String,
    pub instances: usize,
    /// Whether the cluster has the plugin.
    pub is_installed: bool,
    /// What its code names and the node lacks.
    pub missing: Vec<String>,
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
