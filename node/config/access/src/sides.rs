//! The configuration before and after a change, and what its reader may learn of them.

use crate::{
    caller::Callers,
    change::Change,
    entities::{ChangedEntities, Entities},
    revoked::Revoked,
};
use troop_model::Model;
use troop_schema::Registry;
use uuid::Uuid;

/// A change, with all that is needed to compute its effect on access.
pub struct Proposal<'a> {
    pub registry: &'a Registry,
    pub before: &'a Model,
    /// The model `before` with the changes applied.
    pub after: &'a Model,
    pub changes: &'a [Change],
    /// All entities before the change.
    pub entities: &'a dyn Entities,
    pub revoked: &'a Revoked,
    pub reader: Reader<'a>,
    /// The time from which a `ttl` in a changed entity counts, in milliseconds since 1970.
    pub now_ms: u64,
}

/// What the reader of a result may see.
#[derive(Clone, Copy)]
pub struct Reader<'a> {
    /// Returns whether the entity with this type and id exists and is hidden from the reader.
    pub is_hidden: &'a dyn Fn(&str, Uuid) -> bool,
    /// Whether the reader may see the secrets of all entities.
    pub sees_secrets: bool,
}

impl Reader<'_> {
    pub const OF_EVERYTHING: Reader<'static> = Reader {
        is_hidden: &|_, _| false,
        sees_secrets: true,
    };
}

pub(crate) struct Sides<'a> {
    pub(crate) proposal: &'a Proposal<'a>,
    pub(crate) entities_after: &'a ChangedEntities<'a>,
    pub(crate) callers_before: Callers<'a>,
    pub(crate) callers_after: Callers<'a>,
}

impl Sides<'_> {
    /// Returns the name of an entity, or its id if it has none or the reader may not see it.
    pub(crate) fn name(&self, entity: &str, id: Uuid) -> String {
        let modelled = match entity {
            "routes" => self.proposal.after.name(("routes", id)),
            "services" => self.proposal.after.name(("services", id)),
            _ => None,
        };
        // The model spares parsing the record.
        if let Some(name) = modelled.filter(|_| !(self.proposal.reader.is_hidden)(entity, id)) {
            return name.to_owned();
        }
        let record = self
            .entities_after
            .get(entity, id)
            .or_else(|| self.proposal.entities.get(entity, id));
        let record = record.filter(|_| !(self.proposal.reader.is_hidden)(entity, id));
        let name = |field: &str| Some(record.as_ref()?.get(field)?.as_str()?.to_owned());
        ["username", "custom_id", "prefix", "name", "address"]
            .into_iter()
            .find_map(name)
            .unwrap_or_else(|| id.to_string())
    }
}
