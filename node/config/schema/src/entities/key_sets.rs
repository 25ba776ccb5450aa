//! Sets of keys. The keys are deleted with their set.

use crate::{entity::Entity, field::Field, typedef};

pub(crate) fn table() -> Entity {
    Entity::table(
        "key_sets",
        vec![
            ("id", typedef::id()),
            ("name", Field::string().unique().describe("Name of the key set.")),
            ("tags", typedef::tags()),
            ("created_at", typedef::created_at()),
            ("updated_at", typedef::updated_at()),
        ],
    )
    .at("key-sets")
    .found_by("name")
    .cached_by(vec!["name"])
}
