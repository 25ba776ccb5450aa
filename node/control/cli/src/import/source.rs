//! The source of an import, which is either a Kong's Admin API or its database.

use crate::error::CommandError;
use troop_schema::{Entity, Record, Registry};
use uuid::Uuid;

/// One page of entities of the same type, in the Admin API's form.
#[derive(Debug, Default)]
pub(super) struct Page {
    pub(super) records: Vec<Record>,
    /// The entities that cannot be imported, each with the reason.
    pub(super) unusable: Vec<(Record, String)>,
}

/// Whether a source has listed all its entities of a type. The greater value wins if a listing has several parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Listing {
    Complete,
    /// The source has no such collection or table, as when the plugin that defines it is turned off. That does not show that
    /// the entities were deleted.
    Missing,
}

pub(super) type Visit<'v> = dyn FnMut(Page) -> Result<(), CommandError> + 'v;

pub(super) trait ImportSource {
    /// Returns the address of the source, for use in messages and in the report.
    fn name(&self) -> String;

    fn version(&self) -> Result<String, CommandError>;

    fn each_page(
        &self,
        registry: &Registry,
        entity: &Entity,
        visit: &mut Visit<'_>,
    ) -> Result<Listing, CommandError>;

    /// Fails if the source has an entity although it did not list it.
    fn check_is_deleted(&self, entity: &Entity, id: Uuid) -> Result<(), CommandError>;

    /// Returns the non-empty collections or tables that troop does not support, each with its number of entities.
    fn unsupported(&self, registry: &Registry) -> Result<Vec<(String, usize)>, CommandError>;
}
