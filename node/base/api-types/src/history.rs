//! `/troop/history`, and the lists of changes that it and the dry run of `/config` respond with.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Operation {
    Create,
    Update,
    Delete,
}

/// Revisions, newest first.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HistoryPage<E = Entry> {
    pub data: Vec<E>,
    /// The path of the next page.
    pub next: Option<String>,
    /// Older ones were removed.
    pub first_revision: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    #[serde(flatten)]
    pub head: RevisionHead,
    /// How many records it changed.
    pub changes: u64,
    /// The first of them.
    pub records: Vec<EntryRecord>,
}

/// Who made a revision, when and why. `None` where the history does not know it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RevisionHead {
    pub revision: u64,
    pub at: Option<f64>,
    /// The same in the format of RFC 3339.
    pub time: Option<String>,
    pub actor: Option<String>,
    pub request_id: Option<String>,
    pub comment: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryRecord {
    pub operation: Operation,
    pub entity: String,
    pub id: Option<String>,
    pub name: Option<String>,
    /// What it belonged to after the change, or before it was deleted: the service of a plugin.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parents: Vec<ParentRecord>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParentRecord {
    pub entity: String,
    pub id: String,
}

/// Changed records after the members of `Head`. The server writes it in pieces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeList<Head> {
    #[serde(flatten)]
    pub head: Head,
    pub changes: Vec<RecordChange>,
    /// Zero if there is an error.
    #[serde(flatten)]
    pub counts: Counts,
    /// Why the list is incomplete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counts {
    pub create: u64,
    pub update: u64,
    pub delete: u64,
}

impl Counts {
    pub fn add(&mut self, operation: Operation) {
        match operation {
            Operation::Create => self.create += 1,
            Operation::Update => self.update += 1,
            Operation::Delete => self.delete += 1,
        }
    }

    pub fn total(self) -> u64 {
        self.create
            .saturating_add(self.update)
            .saturating_add(self.delete)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordChange {
    pub operation: Operation,
    pub entity: String,
    pub id: String,
    /// `None` if the node has no schema of the entity, and so cannot mask its secrets.
    #[serde(flatten)]
    pub versions: Option<Versions>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versions {
    pub name: Option<String>,
    /// Only of an update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fields: Option<Vec<FieldChange>>,
    /// The entity, or null.
    pub before: Value,
    pub after: Value,
}

impl RecordChange {
    pub fn name(&self) -> Option<&str> {
        self.versions.as_ref()?.name.as_deref()
    }

    pub fn fields(&self) -> &[FieldChange] {
        let fields = self
            .versions
            .as_ref()
            .and_then(|versions| versions.fields.as_deref());
        fields.unwrap_or_default()
    }

    /// The entity after the change, or before it was deleted. Null if it is not shown.
    pub fn newest(&self) -> &Value {
        match &self.versions {
            Some(versions) if versions.after.is_null() => &versions.before,
            Some(versions) => &versions.after,
            None => &Value::Null,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum FieldChange {
    /// `secret` is always true.
    Secret { field: String, secret: bool },
    Shown {
        field: String,
        before: Value,
        after: Value,
    },
}

/// Of what differs between two revisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiffHead {
    pub from: u64,
    pub to: u64,
}

/// Of what a document would change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviewHead {
    /// The state that it was compared with.
    pub revision: u64,
    pub dry_run: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollbackHead {
    /// The revision that the rollback made; in a dry run, the one that it was prepared on.
    pub revision: u64,
    /// The revision that a time or an age stood for.
    pub point: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// Changes of tokens and sessions, which are not undone, by entity.
    #[serde(default)]
    pub left_alone: BTreeMap<String, u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolledBack {
    #[serde(flatten)]
    pub head: RollbackHead,
    #[serde(flatten)]
    pub counts: Counts,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Purged {
    pub first_revision: u64,
    pub removed_events: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_change_is_written_as_it_was_read() {
        let fields = json!([{ "field": "a", "before": null, "after": 1 }, { "field": "b", "secret": true }]);
        for change in [
            json!({ "operation": "create", "entity": "unknown", "id": "1" }),
            json!({ "operation": "delete", "entity": "routes", "id": "1", "name": null, "before": {}, "after": null }),
            json!({ "operation": "update", "entity": "routes", "id": "1", "name": "r", "before": {}, "after": {}, "fields": fields }),
        ] {
            assert_eq!(json!(RecordChange::deserialize(&change).unwrap()), change);
        }
    }
}
