//! Iterates over all stored records of an entity type, for diffing or exporting. Field aliases are not added. A record
//! that expires has a `ttl` in seconds, and other records have no `ttl` field.

use crate::{catalog::Catalog, catalog::decode, error::CatalogError, expiry, layout};
use troop_schema::{Entity, Record, former_tags::migrated};
use troop_store::{ReadView, Revision, scan_all};
use uuid::Uuid;

const ROWS_PER_READ: usize = 512;

impl Catalog {
    /// Returns the revision of an arbitrary stored configuration entity, or `None` if there is none. Runtime entities
    /// such as tokens and sessions are not considered.
    pub fn configured_at(&self, view: &dyn ReadView) -> Result<Option<Revision>, CatalogError> {
        for entity in self
            .registry()
            .entities()
            .filter(|entity| entity.is_configuration())
        {
            if let Some((_, row)) = view.scan(&layout::records(entity.name()), None, 1)?.first() {
                return Ok(Some(row.modified));
            }
        }
        Ok(None)
    }

    pub fn each(
        &self,
        view: &dyn ReadView,
        entity: &str,
        now_ms: u64,
        take: &mut dyn FnMut(Uuid, Record) -> Result<(), CatalogError>,
    ) -> Result<(), CatalogError> {
        Self::try_each(view, (self.entity(entity)?, None), now_ms, false, take)
    }

    /// Works like [`Catalog::each`], but a record that expires also gets `expires_at_ms`, so that it can be written
    /// back with its exact expiry time.
    pub fn each_with_expiry(
        &self,
        view: &dyn ReadView,
        entity: &str,
        now_ms: u64,
        take: &mut dyn FnMut(Uuid, Record) -> Result<(), CatalogError>,
    ) -> Result<(), CatalogError> {
        Self::try_each(view, (self.entity(entity)?, None), now_ms, true, take)
    }

    /// Passes each record to `take` as it is stored, without parsing it. The entity type must not have a `ttl`.
    pub fn each_json<E: From<CatalogError>>(
        view: &dyn ReadView,
        entity: &Entity,
        mut take: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        scan_all(view, &layout::records(entity.name()), ROWS_PER_READ).try_for_each(|row| {
            take(&migrated(
                entity.name(),
                &row.map_err(CatalogError::from)?.1.value,
            ))
        })
    }

    /// Returns the ids of up to `limit` records whose unique `field` begins with `prefix`, in the order of that field.
    pub fn ids_by_prefix(
        view: &dyn ReadView,
        (entity, field): (&str, &str),
        prefix: &str,
        limit: usize,
    ) -> Result<Vec<Uuid>, CatalogError> {
        let rows = view.scan(&layout::unique(entity, field, prefix), None, limit)?;
        Ok(rows
            .iter()
            .filter_map(|(_, row)| Uuid::from_slice(&row.value).ok())
            .collect())
    }

    /// Works like [`Catalog::each`] or [`Catalog::each_with_expiry`], for a caller with errors of its own. With an id,
    /// it reads only that record.
    pub fn try_each<E: From<CatalogError>>(
        view: &dyn ReadView,
        (entity, only): (&Entity, Option<Uuid>),
        now_ms: u64,
        with_expiry: bool,
        take: &mut dyn FnMut(Uuid, Record) -> Result<(), E>,
    ) -> Result<(), E> {
        let show = if with_expiry {
            expiry::show_exactly
        } else {
            expiry::show_plain
        };
        let prefix = only.map_or_else(
            || layout::records(entity.name()),
            |id| layout::record(entity.name(), id),
        );
        for row in scan_all(view, &prefix, ROWS_PER_READ) {
            let (key, row) = row.map_err(CatalogError::from)?;
            let mut record = decode(entity.name(), &row.value)?;
            if let Some(id) = layout::tail_id(&key).filter(|_| !expiry::is_expired(&record, now_ms)) {
                show(entity, &mut record, now_ms);
                take(id, record)?;
            }
        }
        Ok(())
    }
}
