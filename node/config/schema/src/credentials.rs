//! Gives the fingerprint of a built-in credential to code that has no registry.

use crate::{entities, entity::Entity, record::Record};
use std::{collections::BTreeMap, sync::LazyLock};
use troop_expression::Flavor;

static CREDENTIALS: LazyLock<Vec<Entity>> = LazyLock::new(|| {
    let mut tables = entities::all(&BTreeMap::new(), Flavor::Traditional);
    tables.retain(|table| table.admission().is_some());
    tables
});

/// Returns the fingerprint of a stored record of the built-in type `entity`. It must not be shown, because it allows guessing
/// a weak secret.
pub fn fingerprint(entity: &str, record: &Record) -> u64 {
    let table = CREDENTIALS.iter().find(|table| table.name() == entity);
    table.map_or(0, |table| table.fingerprint(record))
}
