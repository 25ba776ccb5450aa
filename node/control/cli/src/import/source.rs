//! What an import reads from: a Kong's Admin API or its database.

use crate::error::CommandError;
use troop_schema::{Entity, Record, Registry};

/// Some records of one entity, in the form of the Admin API.
#[derive(Debug, Default)]
pub(super) struct Page {
    pub(super) records: Vec<Record>,
    /// Records that cannot be copied, with the reason.
    pub(super) unusable: Vec<(Record, String)>,
}

pub(super) type Visit<'v> = dyn FnMut(Page) -> Result<(), CommandError> + 'v;

pub(super) trait ImportSource {
    /// For people.
    fn name(&self) -> String;

    fn version(&self) -> Result<String, CommandError>;

    fn each_page(
        &self,
        registry: &Registry,
        entity: &Entity,
        visit: &mut Visit<'_>,
    ) -> Result<(), CommandError>;

    /// What troop does not support and has records, with their number.
    fn unsupported(&self, registry: &Registry) -> Result<Vec<(String, usize)>, CommandError>;
}
