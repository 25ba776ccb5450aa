//! Writes of several entities: `/troop/records`, `/troop/changes` and `/troop/batch`.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// The first line of `/troop/records`. Each other one is `[ENTITY, RECORD]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordsHead {
    pub revision: u64,
    /// The syntax of routes. Older versions do not send it.
    pub router_flavor: Option<String>,
    /// The text of the files of plugins by name and path, for their schemas.
    #[serde(default)]
    pub plugins: BTreeMap<String, BTreeMap<String, String>>,
    /// The cluster has a Kubernetes controller, whose records are left out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub omits_kubernetes: bool,
    /// The role of the client sees only a part of the records.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub limited_by_role: bool,
    /// The roll-outs whose changes are pending, and so not among the records.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rollouts: Vec<u64>,
}

/// The entities that a client has compared with its file, as the member `selection` of `POST /troop/changes`. Writes to
/// other entities do not refuse the change set. The default is all entities that the client's role includes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Selection {
    /// Only entities that have all of these tags were compared.
    pub select_tags: Vec<String>,
    /// Entities that have one of these tags were not compared. A `*` at the end of a tag stands for any text.
    pub ignore_tags: Vec<String>,
    /// Consumers and what belongs to them were not compared.
    pub skip_consumers: bool,
    /// Entities that the file lacks stay as they are, so only the changed ones matter.
    pub keep_others: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenedChangeSet {
    pub id: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddedChanges {
    /// How many the change set has now.
    pub changes: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedChangeSet {
    pub revision: u64,
    #[serde(default)]
    pub changes: usize,
    /// What the changes have left unusable on the node, such as a plugin without its secret.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "lowercase")]
pub enum ChangeSetState {
    Open,
    Committing,
    Made {
        revision: u64,
    },
    /// It is not open at this node, and was not applied in the last hour.
    #[serde(rename = "none")]
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchResponse {
    pub revision: u64,
    /// In the order of the operations.
    pub results: Vec<OperationResult>,
}

/// What the operation would have got as a request of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationResult {
    pub status: u16,
    pub body: Value,
}

impl BatchResponse {
    /// The entity that an operation has written, or null.
    pub fn body(&self, operation: usize) -> &Value {
        self.results
            .get(operation)
            .map_or(&Value::Null, |result| &result.body)
    }
}
