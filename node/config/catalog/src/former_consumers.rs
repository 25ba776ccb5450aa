//! A consumer from a file gets an id that is derived from its name, and quotas and usage belong to that id. So a deleted
//! consumer with a `custom_id` leaves a row, by which a later file tells its return from a newcomer with the same name.

use serde_json::Value;
use std::collections::BTreeMap;
use troop_schema::{Entity, Record, customer_id};
use troop_store::{Key, Op, ReadView, ViewError, scan_all};
use uuid::{Uuid, Version};

/// The most former consumers that are read. They are sent to each client that compares a file, at 80 bytes each.
const FORMER_MAX: usize = 200_000;

const ROWS_PER_READ: usize = 1_024;

/// Returns the [`customer_id`] of each deleted consumer, by its id.
pub fn all(view: &dyn ReadView) -> Result<BTreeMap<Uuid, Uuid>, ViewError> {
    let (prefix, mut former) = (key(&[]), BTreeMap::new());
    for pair in scan_all(view, &prefix, ROWS_PER_READ).take(FORMER_MAX) {
        let (key, row) = pair?;
        let id = key.strip_prefix(&prefix).and_then(|id| Uuid::from_slice(id).ok());
        former.extend(id.zip(Uuid::from_slice(&row.value).ok()));
    }
    Ok(former)
}

/// Returns the operation that remembers a deleted record, if it is such a consumer.
pub(crate) fn of_deletion(entity: &Entity, id: Uuid, old: &Record) -> Option<Op> {
    let is_derived = entity.name() == "consumers" && id.get_version() == Some(Version::Sha1);
    let custom_id = old
        .get("custom_id")
        .and_then(Value::as_str)
        .filter(|_| is_derived)?;
    Some(Op::Put {
        key: key(id.as_bytes()),
        value: customer_id(id, custom_id).as_bytes().to_vec().into(),
    })
}

fn key(id: &[u8]) -> Key {
    Key::index("former_consumers", "customer", id)
}
