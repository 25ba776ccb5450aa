//! Finds the ids of records in the indexes alone. The records may have expired.

use crate::{error::CatalogError, layout};
use troop_schema::Entity;
use troop_store::{Key, ReadView, scan_all};
use uuid::Uuid;

const ROWS_PER_READ: usize = 512;

/// Returns the records whose id, unique value, or first part of a compound key is `name`. The name of a plugin does not
/// count, because all its instances share it.
pub fn named(view: &dyn ReadView, entity: &Entity, name: &str) -> Result<Vec<Uuid>, CatalogError> {
    let mut rows = Vec::new();
    for field in entity.unique_fields() {
        rows.extend(view.get(&layout::unique(entity.name(), field, name))?);
    }
    if entity.unique_together().is_some() && entity.name() != "plugins" {
        for row in scan_all(
            view,
            &layout::together(entity.name(), &[&name.into()]),
            ROWS_PER_READ,
        ) {
            rows.push(row?.1);
        }
    }
    Ok(rows
        .iter()
        .filter_map(|row| Uuid::from_slice(&row.value).ok())
        .chain(name.parse().ok())
        .collect())
}

/// Returns up to `limit` records whose compound key begins with `first`, such as the instances of a plugin.
pub fn with_first(
    view: &dyn ReadView,
    entity: &str,
    first: &str,
    limit: usize,
) -> Result<Vec<Uuid>, CatalogError> {
    let prefix = layout::together(entity, &[&first.into()]);
    let rows = scan_all(view, &prefix, ROWS_PER_READ.min(limit)).take(limit);
    rows.map(|row| Ok(Uuid::from_slice(&row?.1.value).unwrap_or_default()))
        .collect()
}

/// Returns up to `limit` records whose `field` refers to `parent`.
pub fn children(
    view: &dyn ReadView,
    (entity, field): (&str, &str),
    parent: Uuid,
    limit: usize,
) -> Result<Vec<Uuid>, CatalogError> {
    ids_below(view, &layout::children(entity, field, parent), limit)
}

/// Returns the records that have all of these tags.
pub fn tagged(view: &dyn ReadView, entity: &str, tags: &[String]) -> Result<Vec<Uuid>, CatalogError> {
    match tags {
        [tag] => ids_below(view, &layout::tagged(entity, tag), usize::MAX),
        _ => crate::tags::TagFilter::All(tags.to_vec()).ids(view, entity, None, usize::MAX),
    }
}

/// Returns the first record with a tag that begins with `prefix`, and the first with such a tag that sorts after `tag`.
/// If any record has such a tag other than `tag`, one of the two has.
pub fn tagged_besides(
    view: &dyn ReadView,
    entity: &str,
    prefix: &str,
    tag: &str,
) -> Result<Vec<Uuid>, CatalogError> {
    let prefix = Key::from_bytes([layout::all_tagged(entity).as_bytes(), prefix.as_bytes()].concat());
    let later = view.scan(
        &prefix,
        Some(&layout::tag_key(entity, tag, Uuid::max().as_bytes())),
        1,
    )?;
    Ok(view
        .scan(&prefix, None, 1)?
        .iter()
        .chain(&later)
        .filter_map(|(key, _)| layout::tail_id(key))
        .collect())
}

fn ids_below(view: &dyn ReadView, prefix: &Key, limit: usize) -> Result<Vec<Uuid>, CatalogError> {
    let rows = scan_all(view, prefix, ROWS_PER_READ.min(limit)).take(limit);
    rows.map(|row| Ok(layout::tail_id(&row?.0).unwrap_or_default()))
        .collect()
}
