//! All records of an entity as they are stored, for comparing or exporting them. Field aliases are not added.
//! A record that expires has a `ttl` in seconds; the others have no `ttl`.

use crate::{catalog::Catalog, catalog::decode, error::CatalogError, expiry, layout};
use troop_schema::{Entity, Record};
use troop_store::{ReadView, Revision, scan_all};
use uuid::Uuid;

const ROWS_PER_READ: usize = 512;

impl Catalog {
    /// The revision of any record that people configure; tokens and sessions do not count. `None` if there is
    /// no such record.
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
        self.each_shown(view, entity, now_ms, expiry::show_plain, take)
    }

    /// As [`Catalog::each`], for records that may be written back later: one that expires has `expires_at_ms` too.
    pub fn each_with_expiry(
        &self,
        view: &dyn ReadView,
        entity: &str,
        now_ms: u64,
        take: &mut dyn FnMut(Uuid, Record) -> Result<(), CatalogError>,
    ) -> Result<(), CatalogError> {
        self.each_shown(view, entity, now_ms, expiry::show_exactly, take)
    }

    fn each_shown(
        &self,
        view: &dyn ReadView,
        entity: &str,
        now_ms: u64,
        show: fn(&Entity, &mut Record, u64),
        take: &mut dyn FnMut(Uuid, Record) -> Result<(), CatalogError>,
    ) -> Result<(), CatalogError> {
        let entity = self.entity(entity)?;
        for row in scan_all(view, &layout::records(entity.name()), ROWS_PER_READ) {
            let (key, row) = row?;
            let mut record = decode(&row.value)?;
            if let Some(id) = layout::tail_id(&key).filter(|_| !expiry::is_expired(&record, now_ms)) {
                show(entity, &mut record, now_ms);
                take(id, record)?;
            }
        }
        Ok(())
    }
}
