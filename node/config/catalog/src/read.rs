//! Looks up single records. Each lookup takes one or two point reads.

use crate::{
    catalog::{Catalog, Found, Parent, Selector, Stored, decode},
    error::CatalogError,
    layout,
};
use serde_json::Value;
use troop_schema::{Entity, Record};
use troop_store::ReadView;
use uuid::Uuid;

impl Catalog {
    pub fn find(
        &self,
        view: &dyn ReadView,
        entity: &str,
        selector: &Selector,
        now_ms: u64,
    ) -> Result<Option<Found>, CatalogError> {
        let entity = self.entity(entity)?;
        let stored = self.load_named(view, entity, selector, now_ms)?;
        stored
            .map(|stored| self.found(view, entity, stored, now_ms))
            .transpose()
    }

    /// Returns a record with its id, as it is stored and even if it has expired.
    pub fn find_stored(
        &self,
        view: &dyn ReadView,
        entity: &str,
        selector: &Selector,
    ) -> Result<Option<(Uuid, Record)>, CatalogError> {
        let stored = self.load_named(view, self.entity(entity)?, selector, 0)?;
        Ok(stored.map(|stored| (stored.id, stored.record)))
    }

    /// Decodes a record's stored bytes, such as those in a history event, into the form that API readers get.
    pub fn shown(&self, entity: &str, bytes: &[u8], now_ms: u64) -> Result<Record, CatalogError> {
        Ok(self.show(self.entity(entity)?, decode(entity, bytes)?, now_ms))
    }

    /// Returns the selected record if it belongs to `parent`. The selector may use a name that is unique only within
    /// that parent.
    pub fn find_child(
        &self,
        view: &dyn ReadView,
        entity: &str,
        selector: &Selector,
        parent: Parent,
        now_ms: u64,
    ) -> Result<Option<Found>, CatalogError> {
        let entity = self.entity(entity)?;
        let stored = match selector {
            Selector::Unique { field, value } if is_unique_below(entity, parent.field, field) => {
                self.load_below(view, entity, parent, field, value, now_ms)?
            }
            _ => self.load_named(view, entity, selector, now_ms)?,
        };
        stored
            .filter(|stored| stored.record.get(parent.field).and_then(layout::reference) == Some(parent.id))
            .map(|stored| self.found(view, entity, stored, now_ms))
            .transpose()
    }

    /// Looks up a record by its composite unique key. `values` must be in the order of the key's fields.
    pub fn find_together(
        &self,
        view: &dyn ReadView,
        entity: &str,
        values: &[&Value],
        now_ms: u64,
    ) -> Result<Option<Found>, CatalogError> {
        let index_row = view.get(&layout::together(entity, values))?;
        match index_row.and_then(|index_row| Uuid::from_slice(&index_row.value).ok()) {
            Some(id) => self.find(view, entity, &Selector::Id(id), now_ms),
            None => Ok(None),
        }
    }

    /// Returns whether any record has `first` as the first value of its composite unique key, for example whether a
    /// plugin with this name has an instance. This takes one read, however many records there are.
    pub fn has_any_with_first(
        &self,
        view: &dyn ReadView,
        entity: &str,
        first: &str,
    ) -> Result<bool, CatalogError> {
        let prefix = layout::together(entity, &[&Value::from(first)]);
        Ok(!view.scan(&prefix, None, 1)?.is_empty())
    }

    fn load_below(
        &self,
        view: &dyn ReadView,
        entity: &Entity,
        parent: Parent,
        field: &str,
        value: &str,
        now_ms: u64,
    ) -> Result<Option<Stored>, CatalogError> {
        let (reference, value) = (crate::error::id_key(&parent.id).into(), Value::from(value));
        let fields = entity.unique_together().unwrap_or_default();
        let values: Vec<_> = fields
            .iter()
            .map(|name| if *name == field { &value } else { &reference })
            .collect();
        let index_row = view.get(&layout::together(entity.name(), &values))?;
        match index_row.and_then(|index_row| Uuid::from_slice(&index_row.value).ok()) {
            Some(id) => self.load(view, entity, id, now_ms),
            None => Ok(None),
        }
    }

    fn found(
        &self,
        view: &dyn ReadView,
        entity: &Entity,
        stored: Stored,
        now_ms: u64,
    ) -> Result<Found, CatalogError> {
        Ok(Found {
            id: stored.id,
            revision: stored.revision,
            record: self.show_named(view, entity, stored, now_ms)?,
        })
    }
}

pub(crate) fn is_unique_below(entity: &Entity, parent: &str, field: &str) -> bool {
    entity
        .unique_together()
        .is_some_and(|fields| fields.len() == 2 && fields.contains(&parent) && fields.contains(&field))
}
