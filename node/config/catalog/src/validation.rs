//! Makes sure that an entity is validated before it is written, and only once.

use crate::{
    catalog::{Catalog, decode},
    error::CatalogError,
    plugin_code::PLUGIN_CODE,
    validated::Validated,
};
use troop_schema::{
    Entity, Record, ValidationError,
    ttl::{EXPIRES_AT, TTL},
};
use troop_store::{Op, ReadView};

impl Catalog {
    /// Validates the entities that `ops` write, except those in `known`. `view` is the state before the operations.
    ///
    /// # Errors
    /// Fails if an entity has an unknown type or violates its schema. It may keep the violations that its stored version
    /// has, so that a plugin instance which a new schema refuses can still be disabled.
    pub fn validate_ops(
        &self,
        view: &dyn ReadView,
        ops: &[Op],
        known: &Validated,
    ) -> Result<(), CatalogError> {
        for op in ops {
            let Op::Put { key, value } = op else { continue };
            let Some((entity, _)) = key.as_record() else {
                continue;
            };
            if entity == PLUGIN_CODE || known.has(key, op) {
                continue;
            }
            let entity = self.entity(entity)?;
            if let Err(violations) = self.check_stored(entity, decode(entity.name(), value)?) {
                let stored = view
                    .get(key)?
                    .map(|row| decode(entity.name(), &row.value))
                    .transpose()?;
                if stored
                    .and_then(|stored| self.check_stored(entity, stored).err())
                    .as_ref()
                    != Some(&violations)
                {
                    return Err(violations.into());
                }
            }
        }
        Ok(())
    }

    /// Validates the entities that `ops` write, and vouches for them. This is for the upload of a plugin, whose entities
    /// follow other schemas than those of its plan.
    ///
    /// # Errors
    /// Fails in the same cases as [`Catalog::validate_ops`].
    pub fn vouch_for(&self, view: &dyn ReadView, ops: &[Op]) -> Result<Validated, CatalogError> {
        let mut validated = Validated::default();
        self.validate_ops(view, ops, &validated)?;
        validated.note(ops);
        Ok(validated)
    }

    fn check_stored(&self, entity: &Entity, mut record: Record) -> Result<(), ValidationError> {
        if entity.has_ttl() {
            record.retain(|name, _| ![TTL, EXPIRES_AT].contains(&name.as_str()));
        }
        self.registry().check_stored(entity, &record)
    }
}
