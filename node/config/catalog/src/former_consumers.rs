//! Quotas and usage belong to a consumer's id, which a file derives from the name. So a deleted consumer leaves a row, by which
//! a later file gives a returning customer the same id, and a newcomer with the same name another one.

use crate::layout;
use serde_json::Value;
use std::collections::BTreeMap;
use troop_schema::{Entity, Record, customer_of};
use troop_store::{Key, Op, ReadView, ViewError, scan_all};
use uuid::{Uuid, Version};

/// The most former consumers that are read. They are sent to each client that compares a file, at 80 bytes each.
const FORMER_MAX: usize = 200_000;

const ROWS_PER_READ: usize = 1_024;

/// Returns the [`customer_of`] each deleted consumer, by its id.
pub fn all(view: &dyn ReadView) -> Result<BTreeMap<Uuid, Uuid>, ViewError> {
    let (prefix, mut former) = (key(&[]), BTreeMap::new());
    for pair in scan_all(view, &prefix, ROWS_PER_READ).take(FORMER_MAX) {
        let (key, row) = pair?;
        let id = key.strip_prefix(&prefix).and_then(|id| Uuid::from_slice(id).ok());
        // A rollback may have brought the consumer back.
        if let Some(id) = id
            && view.get(&layout::record("consumers", id))?.is_none()
        {
            former.extend(Uuid::from_slice(&row.value).ok().map(|customer| (id, customer)));
        }
    }
    Ok(former)
}

/// Returns the operation that remembers a deleted record, if it is a consumer that a file may add again. `is_by_file` says
/// that a file deletes it. An application that creates and deletes consumers through the Admin API leaves no rows.
pub(crate) fn of_deletion(entity: &Entity, id: Uuid, old: &Record, is_by_file: bool) -> Option<Op> {
    let has_custom_id = old.get("custom_id").is_some_and(Value::is_string);
    // A version 5 id was derived from the username, so a file gives the same name the same id again. Such a consumer needs
    // a row only if a `custom_id` can tell it from a newcomer.
    let is_needed = match id.get_version() {
        Some(Version::Sha1) => has_custom_id,
        _ => is_by_file,
    };
    let customer = (is_needed && entity.name() == "consumers").then(|| customer_of(old))??;
    Some(Op::Put {
        key: key(id.as_bytes()),
        value: customer.as_bytes().to_vec().into(),
    })
}

fn key(id: &[u8]) -> Key {
    Key::index("former_consumers", "customer", id)
}
