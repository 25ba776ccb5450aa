//! Enforces unique values. Each value has an index row that holds the id of its record, and a write that takes the
//! value has a precondition that this row is absent. Of two concurrent writes, the second fails, is prepared again, and
//! then finds the first one's row. If the record that holds the value has expired but is still stored, the write
//! deletes it, with a precondition on its revision.

use crate::{
    catalog::{Catalog, load_any},
    error::{CatalogError, one},
    expiry,
    layout::{self, IndexRow},
    prepared_write::PreparedWrite,
};
use serde_json::Value;
use troop_schema::{Entity, Record};
use troop_store::{Guard, Key, ReadView};
use uuid::Uuid;

impl Catalog {
    pub(crate) fn reserve_unique_keys(
        &self,
        view: &dyn ReadView,
        entity: &Entity,
        written: &[(Key, IndexRow)],
        now_ms: u64,
        prepared: &mut PreparedWrite,
    ) -> Result<(), CatalogError> {
        for (key, index_row) in written {
            let IndexRow::UniqueKey(values) = index_row else {
                continue;
            };
            match view.get(key)? {
                None => prepared.guards.push(Guard::Absent(key.clone())),
                Some(row) => {
                    let owner = Uuid::from_slice(&row.value).unwrap_or_default();
                    self.remove_expired(view, entity, owner, now_ms, prepared, || {
                        CatalogError::Unique(values.clone())
                    })?;
                }
            }
        }
        Ok(())
    }

    pub(crate) fn reserve_id(
        &self,
        view: &dyn ReadView,
        entity: &Entity,
        id: Uuid,
        now_ms: u64,
        prepared: &mut PreparedWrite,
    ) -> Result<(), CatalogError> {
        let key = layout::record(entity.name(), id);
        if view.get(&key)?.is_none() {
            prepared.guards.push(Guard::Absent(key));
            return Ok(());
        }
        let taken = || CatalogError::PrimaryKey(one("id", id.to_string()));
        self.remove_expired(view, entity, id, now_ms, prepared, taken)
    }

    /// Adds the deletion of the record `owner` to the write if that record has expired. Otherwise fails with `error`.
    fn remove_expired(
        &self,
        view: &dyn ReadView,
        entity: &Entity,
        owner: Uuid,
        now_ms: u64,
        prepared: &mut PreparedWrite,
        error: impl FnOnce() -> CatalogError,
    ) -> Result<(), CatalogError> {
        match load_any(view, entity, owner)? {
            Some(stored) if expiry::is_expired(&stored.record, now_ms) => {
                prepared.guard_revision(layout::record(entity.name(), owner), stored.revision);
                prepared.remove(entity, owner, &stored.record);
                Ok(())
            }
            _ => Err(error()),
        }
    }
}

/// Rejects null in a field that must never be null. Kong: its database rejects the null, and Kong reports that as a
/// primary key violation.
pub(crate) fn refuse_nulls(entity: &Entity, record: &Record) -> Result<(), CatalogError> {
    let null = entity
        .never_null_fields()
        .any(|field| record.get(field).is_none_or(Value::is_null));
    if null {
        let id = record.get("id").cloned().unwrap_or_default();
        return Err(CatalogError::PrimaryKey(one("id", id)));
    }
    Ok(())
}
