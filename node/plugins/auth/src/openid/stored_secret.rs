//! The schema of the entities in which the plugins keep secrets that all nodes need.

use troop_schema::{Entity, Field, Masking, Shape, typedef};

/// Defines an entity type with a unique string key and a secret string value. It has no Admin API endpoints.
pub(crate) fn entity(name: &'static str, key: (&'static str, Field), value: (&'static str, Field)) -> Entity {
    let shape = Shape::new(vec![
        ("id", typedef::id()),
        (key.0, key.1.required().unique().masked(Masking::Whole)),
        (value.0, value.1.required().secret()),
        ("created_at", typedef::created_at()),
    ]);
    Entity::of_shape(name, shape)
        .without_endpoints()
        .made_at_run_time()
}
