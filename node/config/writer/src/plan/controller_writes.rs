//! Which writes of the Kubernetes controller leave a change set valid. Nobody else may change its entities or refer to
//! them ([`crate::managed`]), so the two can only meet in a unique key. Without this, a file could not be applied while
//! resources change without pause.

use crate::managed::state_key;
use std::{collections::HashSet, hash::BuildHasher};
use troop_catalog::UniqueKey;
use troop_schema::{Entity, Record, managed};
use troop_store::{Op, ReadView, Revision, ViewError};

#[derive(Default)]
pub(super) struct ControllerWrites {
    /// Hashes of the index keys that the change set writes. A collision costs one needless comparison.
    claimed: HashSet<u64>,
}

impl ControllerWrites {
    pub fn note(&mut self, op: &Op) {
        if let Op::Put { key, .. } = op
            && key.as_index().is_some()
        {
            let hash = self.claimed.hasher().hash_one(key);
            self.claimed.insert(hash);
        }
    }

    /// Whether the written record is an entity of the controller, and leaves the change set valid.
    pub fn is_harmless(&self, entity: &Entity, record: &Record) -> bool {
        let mut parents = entity
            .foreigns()
            .filter_map(|foreign| record.get(foreign.field)?["id"].as_str());
        let is_claimed = |unique: &UniqueKey| {
            self.claimed
                .contains(&self.claimed.hasher().hash_one(&unique.key))
        };
        managed::is_managed(entity.name(), record)
            && parents.all(|id| id.parse().is_ok_and(managed::is_id))
            && !UniqueKey::all_of(entity, record).iter().any(is_claimed)
    }
}

/// Whether a change set that was prepared at this revision or later was kept apart from the controller's entities.
pub(super) fn is_apart_since(view: &dyn ReadView, since: Revision) -> Result<bool, ViewError> {
    Ok(view.get(&state_key())?.is_some_and(|row| row.created <= since))
}
