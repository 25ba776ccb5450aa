//! The name of an entity in differences and errors.

use troop_schema::{Entity, Record, Registry};

/// Returns the name by which people know an entity, or `None` if it has no name or the name is a secret.
pub fn record_name(registry: &Registry, entity: &Entity, record: &Record) -> Option<String> {
    let redacted = registry.redacted(entity, record.clone());
    entity
        .endpoint_key()
        .into_iter()
        .chain(["name"])
        .filter(|field| record.get(*field) == redacted.get(*field))
        .find_map(|field| record.get(field)?.as_str())
        .map(str::to_owned)
}
