//! Keeps what people write apart from the [entities of the Kubernetes controller](troop_schema::managed), for as long
//! as the cluster has one. Documents, exports and rollbacks leave these out; a write that would change one, or make
//! another entity depend on one, is refused. The controller's own writes are not checked here.

use crate::error::ChangeError;
use troop_catalog::{decode, label, level_marks};
use troop_schema::{Entity, Record, Registry, managed};
use troop_store::{Key, Op, ReadView, ViewError, feature_level::CLAIMS_LEVEL};
use uuid::Uuid;

const KIND: &str = "kubernetes";

/// The row in which the controller keeps its state. It exists from its first complete synchronization on.
pub fn state_key() -> Key {
    Key::system(KIND, b"state")
}

pub fn has_controller(view: &dyn ReadView) -> Result<bool, ViewError> {
    Ok(view.get(&state_key())?.is_some())
}

/// Stores the controller's state. Older nodes would not protect its entities, so this needs feature level 4.
pub fn put_state(state: Vec<u8>) -> [Op; 2] {
    let (key, value) = (state_key(), state.into());
    [
        Op::Put { key, value },
        level_marks::put(CLAIMS_LEVEL, KIND, Uuid::nil()),
    ]
}

/// Makes the entities of the controller ordinary ones.
pub fn release() -> [Op; 2] {
    [
        Op::Delete { key: state_key() },
        level_marks::delete(CLAIMS_LEVEL, KIND, Uuid::nil()),
    ]
}

pub(crate) fn refuse_changes(
    registry: &Registry,
    view: &dyn ReadView,
    ops: &[Op],
) -> Result<(), ChangeError> {
    if !has_controller(view)? {
        return Ok(());
    }
    for op in ops {
        let (Op::Put { key, .. } | Op::Delete { key }) = op else {
            continue;
        };
        let entity = key.as_record().and_then(|(name, _)| registry.entity(name));
        let Some(entity) = entity.filter(|entity| entity.is_configuration()) else {
            continue;
        };
        let after = match op {
            Op::Put { value, .. } => Some(decode(value)?),
            _ => None,
        };
        let before = stored(view, key)?;
        let name = entity.name();
        if let Some(record) = before
            .iter()
            .chain(&after)
            .find(|one| managed::is_managed(name, one))
        {
            let owner = managed::owner(record).unwrap_or_else(|| "a resource".to_owned());
            return Err(ChangeError::Conflict(format!(
                "{} belongs to {owner} in Kubernetes; change it there. With decK, select your own entities by a tag",
                label(name, record)
            )));
        }
        if let Some(after) = &after {
            refuse_references(entity, before.as_ref(), after)?;
        }
    }
    Ok(())
}

/// The controller deletes and replaces its entities without asking, and what belongs to them would be lost.
fn refuse_references(entity: &Entity, before: Option<&Record>, after: &Record) -> Result<(), ChangeError> {
    for foreign in entity.foreigns() {
        let Some(reference) = after.get(foreign.field) else {
            continue;
        };
        let id = reference["id"].as_str().and_then(|id| id.parse().ok());
        if id.is_some_and(managed::is_id) && before.and_then(|old| old.get(foreign.field)) != Some(reference)
        {
            return Err(ChangeError::Conflict(format!(
                "{}: its {} belongs to a resource in Kubernetes, and only resources there may refer to it",
                label(entity.name(), after),
                foreign.field
            )));
        }
    }
    Ok(())
}

fn stored(view: &dyn ReadView, key: &Key) -> Result<Option<Record>, ChangeError> {
    Ok(view.get(key)?.map(|row| decode(&row.value)).transpose()?)
}
