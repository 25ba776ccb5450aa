//! The report of an import, as `troop import --output json` prints it and the console shows it, and the cluster's record
//! of what imports have brought.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The maximum number of origins in one request to `POST /troop/imports`.
pub const ORIGINS_PER_REQUEST_MAX: usize = 1_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportReport {
    /// The address of the Kong from which the entities were imported.
    pub from: String,
    pub version: String,
    pub dry_run: bool,
    /// The counts for each entity type of which the source has or had at least one entity.
    pub entities: Vec<EntityCounts>,
    pub refused: Vec<RefusedRecord>,
    pub not_taken: Vec<SkippedCollection>,
    /// Configured plugins that the cluster cannot run as Kong does.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub plugins: Vec<LackingPlugin>,
    /// In a dry run, the reasons why the import needs its user's consent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs_consent: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LackingPlugin {
    pub name: String,
    pub instances: usize,
    /// Whether the plugin is installed in the cluster.
    pub is_installed: bool,
    /// The modules and functions that the plugin's code uses but the node lacks.
    pub missing: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntityCounts {
    pub entity: String,
    pub found: usize,
    pub created: usize,
    pub changed: usize,
    pub unchanged: usize,
    /// The entities that an earlier import brought and that the source no longer has.
    #[serde(default)]
    pub deleted: usize,
    pub refused: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedRecord {
    pub entity: String,
    pub id: Option<String>,
    /// A human-readable name of the entity. It is never an API key or another secret.
    pub name: Option<String>,
    pub reason: String,
}

/// A collection of the source whose entities were not imported, because troop does not support them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkippedCollection {
    pub path: String,
    pub records: usize,
}

/// One item of `data` in the response to `GET /troop/imports`, and in the body of `POST /troop/imports`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedEntity {
    pub entity: String,
    pub id: Uuid,
    /// In a request, `None` makes the cluster forget that the entity was imported.
    pub origin: Option<Origin>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// A hash of the address from which the entity was last imported.
    pub source: Uuid,
    /// Whether the entity is known to have arrived. An import notes each entity before it writes it, because it may be
    /// interrupted.
    pub is_copied: bool,
}
