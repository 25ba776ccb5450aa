//! Consumer groups: sets of consumers that plugin instances can be scoped to.

use crate::{entity::Entity, field::Field, typedef};

pub(crate) fn table() -> Entity {
    Entity::table(
        "consumer_groups",
        vec![
            ("id", typedef::id()),
            ("created_at", typedef::created_at()),
            ("updated_at", typedef::updated_at()),
            (
                "name",
                Field::string().required().unique().describe(
                    "Name of the group. If several groups of a consumer have a plugin, the name that sorts first wins.",
                ),
            ),
            ("tags", typedef::tags()),
        ],
    )
    .found_by("name")
}
