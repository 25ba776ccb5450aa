//! The entities that a write would create or change, as the history will show them. Secrets are always masked.

use super::document::{RecordVersions, record_document};
use troop_api_types::history::RecordChange;
use troop_catalog::{Catalog, CatalogError, decode};
use troop_store::{Op, ReadView};
use uuid::Uuid;

/// Lists the entities that `ops` would create or update. Deletions are omitted, because they can cascade to any number
/// of entities.
pub(crate) fn planned_changes(
    catalog: &Catalog,
    view: &dyn ReadView,
    ops: &[Op],
) -> Result<Vec<RecordChange>, CatalogError> {
    let mut changes = Vec::new();
    for op in ops {
        let Op::Put { key, value } = op else { continue };
        let Some((entity, Ok(id))) = key.as_record().map(|(entity, id)| (entity, Uuid::from_slice(id)))
        else {
            continue;
        };
        let versions = RecordVersions {
            entity,
            id,
            before: view.get(key)?.map(|row| decode(entity, &row.value)).transpose()?,
            after: Some(decode(entity, value)?),
        };
        if versions.is_change(catalog)? {
            changes.push(record_document(catalog.registry(), &versions, false));
        }
    }
    Ok(changes)
}
