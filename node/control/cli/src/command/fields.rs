//! Converts the `NAME=VALUE` arguments of a command into an Admin API request body, using the node's schema for the
//! entity.

use serde_json::{Value, json};
use troop_schema::Registry;

use super::schemas;
use crate::args::Target;
use crate::batch::Batch;
use crate::edit::{Edit, Editor, FieldSchema, patch};
use crate::error::CommandError;
use crate::records::{Stored, id_of};

/// Applies `NAME=VALUE` edits according to the schema of one entity type or one plugin.
pub(super) struct Fields<'a> {
    pub(super) entity: &'static str,
    pub(super) schema: FieldSchema,
    pub(super) registry: &'a Registry,
    pub(super) target: &'a Target,
}

impl<'a> Fields<'a> {
    pub(super) fn of(
        entity: &'static str,
        registry: &'a Registry,
        target: &'a Target,
    ) -> Result<Self, CommandError> {
        Ok(Fields {
            entity,
            schema: schemas::of_entity(target, entity)?,
            registry,
            target,
        })
    }

    /// Returns the entity with the edits applied. Notes and hints about the edits are added to `batch`.
    pub(super) fn edited(
        &self,
        stored: &Value,
        edits: &[Edit],
        batch: &mut Batch,
    ) -> Result<Value, CommandError> {
        let editor = Editor {
            schema: &self.schema,
            masked: &|record| schemas::masked(self.registry, self.entity, record),
            find_id: &|entity, name| self.find_id(entity, name),
        };
        let edited = editor.apply(stored, edits)?;
        batch.notes.extend(edited.notes);
        batch.suggestions.extend(edited.suggestions);
        batch
            .typed
            .extend(edited.typed.into_iter().map(|field| (self.entity, field)));
        Ok(edited.entity)
    }

    /// Adds an operation that creates an entity to the batch, and returns the operation's index.
    pub(super) fn create(
        &self,
        collection: &str,
        edits: &[Edit],
        batch: &mut Batch,
    ) -> Result<usize, CommandError> {
        let body = self.edited(&json!({}), edits, batch)?;
        Ok(batch.create(self.entity, collection, body))
    }

    /// Adds an operation that updates an entity to the batch, and returns the operation's index.
    pub(super) fn update(
        &self,
        stored: Stored,
        edits: &[Edit],
        batch: &mut Batch,
    ) -> Result<usize, CommandError> {
        let edited = self.edited(&stored.record, edits, batch)?;
        let body = patch(&self.schema, &stored.record, &edited);
        Ok(batch.update(self.entity, stored, body.into()))
    }

    /// Resolves an entity name to its id. A UUID is returned without a lookup, because a role may keep a reference to
    /// an entity that it cannot read.
    fn find_id(&self, entity: &str, name: &str) -> Result<Option<String>, CommandError> {
        let is_hexadecimal = name.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit());
        if is_hexadecimal && name.split('-').map(str::len).eq([8, 4, 4, 4, 12]) {
            return Ok(Some(name.to_ascii_lowercase()));
        }
        let found = self.target.find(&format!("/{entity}"), name)?;
        Ok(found.map(|record| id_of(&record).to_owned()))
    }
}
