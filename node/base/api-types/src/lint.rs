//! The response of `GET /troop/lint?findings=1`, from which a command takes the warnings about a file that equals the cluster.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// The node's latest revision after the check. The findings are about this revision or an earlier one.
    pub revision: u64,
    /// The version of the node, whose checks may differ from those of another version.
    pub version: String,
    /// All findings, including those that repeat another. It is `None` if there are too many, or if the role may not see them all.
    pub findings: Option<Vec<Finding>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub code: String,
    pub entity: String,
    pub id: Uuid,
    pub label: String,
    /// The path of the field, such as `paths.0`. It is empty if the finding is about the whole entity.
    pub field: String,
    pub message: String,
    /// The routes that take requests away from the route that the finding is about.
    pub causes: Vec<Uuid>,
}
