//! Earlier versions of records, written again in their stored form: ids, times of creation and hashed values
//! stay as they were, and fields that were added since get their defaults. A version must still fit the schemas of
//! today. One that has expired is not restored.

use crate::{catalog::Catalog, error::CatalogError, expiry};
use troop_schema::{Auto, Record, WriteContext};
use troop_store::ReadView;
use uuid::Uuid;

impl Catalog {
    /// The stored form of a record; `None` if there is none, or if it has expired.
    pub fn stored(
        &self,
        view: &dyn ReadView,
        entity: &str,
        id: Uuid,
        now_ms: u64,
    ) -> Result<Option<Record>, CatalogError> {
        let stored = self.load(view, self.entity(entity)?, id, now_ms)?;
        Ok(stored.map(|stored| stored.record))
    }

    /// An earlier version as it is to be stored again, with a new time of update. `None` if it has expired.
    pub fn restored(
        &self,
        entity: &str,
        earlier: &Record,
        now_ms: u64,
    ) -> Result<Option<Record>, CatalogError> {
        if expiry::is_expired(earlier, now_ms) {
            return Ok(None);
        }
        let complete = self.completed(entity, &expiry::strip(earlier), now_ms)?;
        let mut restored = self.registry().validated(self.entity(entity)?, complete, false)?;
        expiry::keep(earlier, &mut restored);
        Ok(Some(restored))
    }

    /// A stored record with the defaults of fields that its schema has got since, and with a new time of update.
    pub fn completed(&self, entity: &str, stored: &Record, now_ms: u64) -> Result<Record, CatalogError> {
        // Only new records get random values.
        let mut random = || [0; 16];
        let mut context = WriteContext::new(now_ms, &mut random);
        let entity = self.entity(entity)?;
        Ok(self
            .registry()
            .merged(entity, Record::new(), stored, &mut context)?)
    }

    /// A record without the fields that change with every write.
    pub fn without_clocks(&self, entity: &str, mut record: Record) -> Result<Record, CatalogError> {
        let fields = self.entity(entity)?.self_filled_fields();
        for (name, _) in fields.filter(|(_, auto)| *auto == Auto::UpdatedAt) {
            record.remove(name);
        }
        Ok(record)
    }
}
