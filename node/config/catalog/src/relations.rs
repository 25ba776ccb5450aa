//! Exposes a record's unique keys and the records that refer to it. Callers use this to find out which record would
//! conflict with a change set before they prepare it.

use crate::{
    catalog::Catalog,
    error::CatalogError,
    layout::{self, IndexRow},
};
use troop_schema::{Entity, OnDelete, Record};
use troop_store::{Key, ReadView, scan_all};
use uuid::Uuid;

const ROWS_PER_READ: usize = 256;

/// The index key of a unique value, or of a combination of values, that only one record may have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UniqueKey {
    pub key: Key,
    pub fields: Vec<String>,
}

impl UniqueKey {
    pub fn all_of(entity: &Entity, record: &Record) -> Vec<Self> {
        let unique = |(key, row)| match row {
            IndexRow::UniqueKey(values) => Some(UniqueKey {
                key,
                fields: values.keys().cloned().collect(),
            }),
            IndexRow::Listing => None,
        };
        layout::index_rows(entity, record)
            .into_iter()
            .filter_map(unique)
            .collect()
    }

    /// Returns the key of one value of a field that is unique by itself.
    pub fn of_field(entity: &str, field: &str, value: &str) -> Self {
        UniqueKey {
            key: layout::unique(entity, field, value),
            fields: vec![field.to_owned()],
        }
    }

    /// Returns the id of the stored record that has this unique key, if any.
    pub fn holder(&self, view: &dyn ReadView) -> Result<Option<Uuid>, CatalogError> {
        Ok(view
            .get(&self.key)?
            .and_then(|row| Uuid::from_slice(&row.value).ok()))
    }
}

/// A stored record that refers to another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Referrer {
    pub entity: &'static str,
    pub id: Uuid,
    /// What happens to the referring record when its target is deleted, or `None` if it only has the target's id in a
    /// list field.
    pub on_delete: Option<OnDelete>,
}

impl Catalog {
    pub fn referrers(
        &self,
        view: &dyn ReadView,
        entity: &str,
        id: Uuid,
    ) -> Result<Vec<Referrer>, CatalogError> {
        let children = self.registry().children(entity).iter();
        let children = children.map(|child| (child.entity, child.field, Some(child.on_delete)));
        let lists = self.registry().soft_children(entity);
        let lists = lists.map(|(table, field)| (table.name(), field, None));
        let mut found = Vec::new();
        for (entity, field, on_delete) in children.chain(lists) {
            let prefix = layout::children(entity, field, id);
            for row in scan_all(view, &prefix, ROWS_PER_READ) {
                found.extend(layout::tail_id(&row?.0).map(|id| Referrer {
                    entity,
                    id,
                    on_delete,
                }));
            }
        }
        Ok(found)
    }
}
