//! Protects the [entities of the Kubernetes controller](troop_schema::managed) from other writers while the cluster has
//! a controller. Declarative configurations, exports and rollbacks skip these entities. A write that would change such
//! an entity, or make another entity refer to it, is rejected. The controller's own writes are not checked here.

use crate::error::ChangeError;
use troop_catalog::{decode, label};
use troop_schema::{Entity, Record, Registry, managed};
use troop_store::{Key, Op, ReadView, ViewError};

const KIND: &str = "kubernetes";

/// Returns the key of the row in which the Kubernetes controller keeps its state. The row exists once the controller
/// has completed its first synchronization.
pub fn state_key() -> Key {
    Key::system(KIND, b"state")
}

pub fn has_controller(view: &dyn ReadView) -> Result<bool, ViewError> {
    Ok(view.get(&state_key())?.is_some())
}

/// Returns the operation that stores the Kubernetes controller's state.
pub fn put_state(state: Vec<u8>) -> Op {
    Op::Put {
        key: state_key(),
        value: state.into(),
    }
}

/// Returns the operation that deletes the Kubernetes controller's state, which turns its entities into ordinary
/// entities.
pub fn release() -> Op {
    Op::Delete { key: state_key() }
}

pub(crate) fn refuse_changes(
    registry: &Registry,
    view: &dyn ReadView,
    ops: &[Op],
    is_absent: impl Fn(&Key) -> bool,
) -> Result<(), ChangeError> {
    // A new entity without a managed id in it neither belongs to the controller nor refers to its entities.
    let is_unrelated = |op: &Op| match op {
        Op::Put { key, value } if key.as_record().is_some() => is_absent(key) && !may_have_managed_id(value),
        Op::Delete { key } => key.as_record().is_none(),
        _ => true,
    };
    if ops.iter().all(is_unrelated) || !has_controller(view)? {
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
            Op::Put { value, .. } => Some(decode(entity.name(), value)?),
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

/// Returns whether the JSON of an entity has [`managed::ID_PREFIX`] in hexadecimal anywhere.
fn may_have_managed_id(json: &[u8]) -> bool {
    const _: () = assert!(matches!(managed::ID_PREFIX, [0x6b, 0x38]));
    std::str::from_utf8(json).map_or(true, |text| text.contains("6b38") || text.contains("6B38"))
}

/// Rejects a new reference to an entity that the Kubernetes controller manages. The controller may delete or replace
/// that entity at any time, and the dependent entity would be lost with it.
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
    let entity = key.as_record().map_or("", |(entity, _)| entity);
    Ok(view.get(key)?.map(|row| decode(entity, &row.value)).transpose()?)
}
