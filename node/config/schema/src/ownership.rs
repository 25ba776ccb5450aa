//! The one rule about whose an entity is: an entity without an owner's tag belongs to the owner of its parents. Roles,
//! declarative files, exports and imports all ask [`parents`].

use crate::{
    entity::{Entity, Foreign},
    field::OnDelete,
    named_services::backend_services,
    record::Record,
};
use uuid::Uuid;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parent<'r> {
    /// The type and id of the entity that a foreign key refers to.
    Foreign(&'static str, Uuid),
    /// The name or id of a service in the `backends` of a route. That service may not exist.
    Backend(&'r str),
}

/// Returns the entities that `record` belongs to. A route that is split between services belongs to those services.
pub fn parents<'r>(entity: &Entity, record: &'r Record) -> Vec<Parent<'r>> {
    let of_key = |foreign: Foreign| {
        let id = record.get(foreign.field)?.get("id")?.as_str()?.parse().ok()?;
        Some(Parent::Foreign(foreign.reference, id))
    };
    let found: Vec<Parent<'r>> = entity.foreigns().filter(is_parent).filter_map(of_key).collect();
    match found.is_empty() && entity.name() == "routes" {
        true => backend_services(record).map(Parent::Backend).collect(),
        false => found,
    }
}

/// Returns whether a foreign key refers to an entity's owner, as opposed to something that the entity merely uses, such
/// as a service's client certificate.
///
/// Kong: deleting a service does not cascade to its routes, but the routes still belong to the service.
pub fn is_parent(foreign: &Foreign) -> bool {
    foreign.on_delete != OnDelete::Restrict || foreign.field == "service"
}
