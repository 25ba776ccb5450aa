//! What the stored entities tell about resources whose current version cannot be served.

use super::host::Parts;
use crate::api::Source;
use tokio::task::block_in_place;
use troop_schema::managed;
use troop_stdx::clock::now_ms;
use troop_store::read;

/// Whether an object of the source owns an entity of the collection. True if the store cannot be read.
pub fn has_entities(parts: &Parts, source: &Source, collection: &str) -> bool {
    let prefix = match &source.namespace {
        Some(namespace) => format!("{} {namespace}/", source.kind.name),
        None => format!("{} ", source.kind.name),
    };
    let (catalog, mut is_found) = (parts.catalog.load(), false);
    let scanned = block_in_place(|| {
        read(&*parts.store, |view| {
            catalog.each(view, collection, now_ms(), &mut |id, record| {
                is_found |= managed::is_id(id)
                    && managed::owner(&record).is_some_and(|owner| owner.starts_with(&prefix));
                Ok(())
            })
        })
    });
    is_found || scanned.is_err()
}
