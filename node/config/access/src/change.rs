//! The records that a proposed change writes or deletes.

use bytes::Bytes;
use troop_api_types::impact::EVALUATED_ENTITIES;
use troop_catalog::PLUGIN_CODE;
use troop_model::Model;
use troop_schema::Record;
use troop_store::{Key, Op};
use uuid::Uuid;

/// One record that is written or deleted.
#[derive(Clone)]
pub struct Change {
    pub entity: String,
    pub id: Uuid,
    /// The new entity as JSON, or `None` if it is deleted. The JSON is empty for the code of a plugin.
    pub after: Option<Bytes>,
}

impl Change {
    /// The records that a transaction changes.
    pub fn of_ops(ops: &[Op]) -> impl Iterator<Item = Change> {
        ops.iter().filter_map(|op| {
            let (key, value) = match op {
                Op::Put { key, value } => (key, Some(value)),
                Op::Delete { key } => (key, None),
                _ => return None,
            };
            let (entity, id) = key.as_record()?;
            Some(Change {
                entity: entity.to_owned(),
                id: Uuid::from_slice(id).ok()?,
                after: value.map(|value| {
                    if entity == PLUGIN_CODE {
                        Bytes::new()
                    } else {
                        value.clone()
                    }
                }),
            })
        })
    }

    /// Returns the model as it would be after the changes.
    pub fn applied_to(changes: &[Change], model: &Model) -> Model {
        model.with(
            changes
                .iter()
                .map(|one| (one.entity.as_str(), one.id, one.after.as_deref())),
        )
    }

    /// Returns the new entity, or `None` if it is deleted.
    pub fn record(&self) -> Option<Record> {
        Some(troop_catalog::decode(&self.entity, self.after.as_ref()?).unwrap_or_default())
    }

    pub fn key(&self) -> Key {
        Key::record(&self.entity, self.id.as_bytes())
    }

    pub fn is_evaluated(&self) -> bool {
        EVALUATED_ENTITIES.contains(&self.entity.as_str())
    }
}
