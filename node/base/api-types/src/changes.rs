//! The JSON bodies for reading and writing many entities at once: `/troop/records`, `/troop/changes` and
//! `/troop/batch`.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The option of a change set or a batch with which the node refuses the commit if the change needs consent at that moment.
pub const WITHOUT_CONSENT: &str = "without_consent";

/// Returns whether a file or another source with `entities` entities has probably been cut off, because applying it deletes
/// more than three times as many.
pub fn deletes_nearly_all(deleted: usize, entities: usize) -> bool {
    deleted > entities.saturating_mul(3)
}

/// The first line of the response to `/troop/records`. Each following line is one entity, as `[ENTITY, RECORD]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordsHead {
    pub revision: u64,
    /// The node's `router_flavor`, which determines the schema of routes.
    pub router_flavor: String,
    /// The source files of uploaded plugins, keyed by plugin name and file path. The client loads the plugins' schemas
    /// from them.
    #[serde(default)]
    pub plugins: BTreeMap<String, BTreeMap<String, String>>,
    /// Whether the cluster has a Kubernetes controller, whose entities are left out of the response.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub omits_kubernetes: bool,
    /// Whether the consumers and credentials that nothing else refers to are left out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub omits_consumers: bool,
    /// Whether only the entities of a [`RecordsQuery`] follow, or none because of `?head_only=1`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_selection: bool,
    /// The number of entities in the cluster, up to the query's `count_up_to`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub counted: Option<usize>,
    /// Whether the caller's role may read only some of the entities.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub limited_by_role: bool,
    /// The ids of pending roll-outs. Their changes are not included in the returned entities.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rollouts: Vec<u64>,
    /// A hash of the `custom_id` or the name of each deleted consumer that a file may add again, by its id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub former_consumers: BTreeMap<uuid::Uuid, uuid::Uuid>,
    /// If there are more deleted consumers, the value of `?former_consumers_after` that continues the list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_consumers_next: Option<uuid::Uuid>,
}

/// The body of `POST /troop/records`. It describes a declarative file, so that the node can send only the entities that
/// matter for comparing that file with the cluster.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RecordsQuery {
    /// The file manages the entities that have all of these tags.
    pub select_tags: Vec<String>,
    /// The ids and unique values that the file uses or refers to, by entity type. Some are secrets, such as API keys.
    pub names: BTreeMap<String, BTreeSet<String>>,
    /// The conditions of the file's routes. The routes that may match the same requests are sent.
    pub routes: Vec<Value>,
    /// Whether all routes are sent, with their services and plugins.
    pub all_routes: bool,
    pub count_up_to: Option<usize>,
}

/// Describes which entities a client compared with its declarative file. It is the field `selection` of `POST
/// /troop/changes`. Concurrent writes to other entities do not conflict with the change set. The default is all
/// entities that the client's role covers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Selection {
    /// Only entities that have all of these tags were compared.
    pub select_tags: Vec<String>,
    /// Entities with any of these tags were not compared. A trailing `*` in a tag is a wildcard.
    pub ignore_tags: Vec<String>,
    /// Whether consumers and their child entities were left out of the comparison.
    pub skip_consumers: bool,
    /// Whether entities that are not in the file are kept. If so, only concurrent writes to the changed entities are
    /// conflicts.
    pub keep_others: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenedChangeSet {
    pub id: String,
    /// Whether `POST /troop/changes/{id}/impact` can preview the change set. The command of 0.6.0 relies on this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_preview: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddedChanges {
    /// The total number of changes that the change set now contains.
    pub changes: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedChangeSet {
    pub revision: u64,
    #[serde(default)]
    pub changes: usize,
    /// Warnings about entities that the changes have made unusable on the node, such as a plugin whose secret is
    /// missing.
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
    /// The change set is not open on this node, and was not applied in the last hour.
    #[serde(rename = "none")]
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchResponse {
    pub revision: u64,
    /// The result of each operation, in the order of the request.
    pub results: Vec<OperationResult>,
}

/// The status and body that one operation of a batch would have received as a separate request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationResult {
    pub status: u16,
    pub body: Value,
}

impl BatchResponse {
    /// Returns the response body of the operation at this index, which is the written entity. Returns null if there is
    /// no such result.
    pub fn body(&self, operation: usize) -> &Value {
        self.results
            .get(operation)
            .map_or(&Value::Null, |result| &result.body)
    }
}
