//! Unique values. Each has an index row with the id of its owner, guarded to be absent when the value is
//! taken. Of two concurrent writes the second is refused, is prepared again, and finds the row of the first.
//! The owner may have expired and not been removed yet. The write then removes it, guarded by its revision.

use crate::{
    catalog::{Catalog, load_any},
    error::{CatalogError, one},
    expiry,
    layout::{self, IndexRow},
    prepared_write::PreparedWrite,
};
use serde_json::Value;
use troop_schema::{Entity, Record};
use troop_store::{Guard, ReadView};
use uuid::Uuid;

impl Catalog {
    pub(crate) fn reserve_unique_keys(
        &self,
        view: &dyn ReadView,
        entity: &Entity,
        old: Option<&Record>,
        new: &Record,
        now_ms: u64,
        prepared: &mut PreparedWrite,
    ) -> Result<(), CatalogError> {
        let had = old.map(|old| layout::index_rows(entity, old)).unwrap_or_default();
        let (_, written) = layout::difference(had, layout::index_rows(entity, new));
        for (key, index_row) in written {
            let IndexRow::UniqueKey(values) = index_row else {
                continue;
            };
            match view.get(&key)? {
                None => prepared.guards.push(Guard::Absent(key)),
                Some(row) => {
                    let owner = Uuid::from_slice(&row.value).unwrap_or_default();
                    self.remove_expired(view, entity, owner, now_ms, prepared, || {
                        CatalogError::Unique(values)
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

    /// Removes the owner if it has expired. Otherwise returns the error.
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

/// Kong: its tables refuse a null here, and it takes that for a violated primary key.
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
