//! Quotas and usage belong to a consumer's id, which a file derives from the name. So a deleted consumer leaves a row, by which
//! a later file gives a returning customer the same id, and a newcomer with the same name another one.

use crate::layout;
use serde_json::Value;
use std::collections::BTreeMap;
use troop_schema::{Entity, Record, customer_of};
use troop_store::{Key, Op, ReadView, Row, ViewError, scan_all};
use uuid::{Uuid, Version};

const ROWS_PER_READ: usize = 1_024;

/// Returns the [`customer_of`] each deleted consumer that `is_wanted`, by its id. That function gets both values.
pub fn matching(
    view: &dyn ReadView,
    is_wanted: impl Fn(Uuid, Uuid) -> bool,
) -> Result<BTreeMap<Uuid, Uuid>, ViewError> {
    let prefix = key(&[]);
    let mut former = BTreeMap::new();
    for pair in scan_all(view, &prefix, ROWS_PER_READ) {
        let (key, row) = pair?;
        if let Some((id, customer)) =
            ids_in(&prefix, &key, &row).filter(|&(id, customer)| is_wanted(id, customer))
            && is_deleted(view, id)?
        {
            former.insert(id, customer);
        }
    }
    Ok(former)
}

/// Returns the [`customer_of`] up to `size` deleted consumers whose ids follow `after`, and the id that the next page follows.
pub fn page(
    view: &dyn ReadView,
    after: Option<Uuid>,
    size: usize,
) -> Result<(BTreeMap<Uuid, Uuid>, Option<Uuid>), ViewError> {
    let prefix = key(&[]);
    let mut former = BTreeMap::new();
    let mut last = after;
    for read in (0..size).step_by(ROWS_PER_READ) {
        let wanted = ROWS_PER_READ.min(size - read);
        let rows = view.scan(&prefix, last.map(|id| key(id.as_bytes())).as_ref(), wanted)?;
        for (id, customer) in rows.iter().filter_map(|(key, row)| ids_in(&prefix, key, row)) {
            last = Some(id);
            if is_deleted(view, id)? {
                former.insert(id, customer);
            }
        }
        if rows.len() < wanted {
            return Ok((former, None));
        }
    }
    Ok((former, last))
}

fn ids_in(prefix: &Key, key: &Key, row: &Row) -> Option<(Uuid, Uuid)> {
    let id = Uuid::from_slice(key.strip_prefix(prefix)?).ok()?;
    Some((id, Uuid::from_slice(&row.value).ok()?))
}

/// A rollback may have brought a consumer back.
fn is_deleted(view: &dyn ReadView, id: Uuid) -> Result<bool, ViewError> {
    Ok(view.get(&layout::record("consumers", id))?.is_none())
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
